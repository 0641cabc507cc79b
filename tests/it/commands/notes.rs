//! Notes on standard error about something that a command's output does not show.

use crate::commands::TARGET;
use crate::commands::fixture::Fixture;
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
