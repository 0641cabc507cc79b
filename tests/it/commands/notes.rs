//! Notes on standard error about something that a command's output does not show.

use crate::commands::TARGET;
use crate::commands::fixture::Fixture;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_failures_mentions_matching_runs_that_are_being_retried() {
    let xcron = Fixture::start().await;
    xcron.ok(&format!(
        "task create --id clearing --after 1s --retry patient --to {TARGET}"
    ));

    eventually("a note on the retrying run", async || {
        let (code, output, errors) = xcron.user.types("runs --failed");
        assert_eq!((code, output.as_str()), (0, "no failed runs\n"));
        errors
            .contains("runs of clearing are still being retried")
            .then_some(())
    })
    .await;
    assert_eq!(xcron.user.types("runs --failed --label team=other").2, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_a_flow_names_the_limit_that_it_removes() {
    let xcron = Fixture::start().await;
    let notes = |flags: &str| xcron.user.types(&format!("flow set billing {flags}")).2;

    assert!(!notes("--rate 5/s").contains("removes"));
    assert!(notes("--concurrency 2").contains("`rate` (was 5/s)"));
    assert!(!notes("--concurrency 3").contains("removes"));
    assert!(notes("--rate 5/s").contains("`concurrency` (was 3)"));
}

#[test]
fn a_backfill_of_dates_warns_of_a_run_that_is_still_retried() {
    let node = crate::test_clock::start();
    let run = |line: &str| ends(&format!("{line} --api {}", node.url()), 0, "");
    run(&format!(
        "task create --id t --cron @daily --timezone Asia/Tokyo --retry persistent --to {TARGET}"
    ));
    // The first run is due on 2 January in Tokyo, while it is still 1 January in UTC.
    run("clock advance --by 16h");

    let warns = |from: &str, to: &str| {
        let line = format!("task backfill t --from {from} --to {to} --dry-run --api {}", node.url());
        xcron(&line, &[]).2.contains("is still in progress")
    };
    assert!(warns("2027-01-02", "2027-01-03"));
    assert!(!warns("2027-01-01", "2027-01-02"));
}
