//! Runs the commands of the three guides through an outage. After the repair, only the clock moves.

use std::process::Command;

use xcron_client::TestNode;

use crate::harness::command::captured;
use crate::long::persistent::shop::Shop;

/// Sets up a guide on a node whose clock shows `start`, and keeps the shop down for `outage`. Returns the task and the
/// body of each request that has succeeded when `patience` has passed after the repair.
async fn recovered_work(guide: &str, start: &str, outage: &str, patience: &str) -> Vec<String> {
    let mut program = Command::new(env!("CARGO_BIN_EXE_xcron"));
    program.stderr(captured());
    let node = TestNode::start_with(program, start.parse().expect("an instant")).expect("the node starts");
    let shop = Shop::start_down().await;
    let run = |line: &str| {
        let script = format!("\"$0\" {}", line.replace("http://127.0.0.1:9000", &shop.origin));
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script, env!("CARGO_BIN_EXE_xcron")])
            .env("XCRON_API", node.url());
        let output = shell.output().expect("a shell");
        assert!(output.status.success(), "{line}: {output:?}");
    };

    for line in guide.lines().filter_map(|line| line.strip_prefix("$ xcron ")) {
        if line.starts_with("calendar set") || line.starts_with("task create") {
            run(line);
        }
    }
    run(&format!("clock advance --by {outage}"));
    shop.repair();
    run(&format!("clock advance --by {patience}"));

    let requests = shop.succeeded().into_iter();
    requests
        .map(|request| format!("{} {}", request.task, request.body))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_days_are_cleared_and_then_the_statement_is_sent() {
    let guide = include_str!("../../../../doc/guides/clearing.md");
    let mut work = recovered_work(guide, "2027-03-31T00:00:00+08:00", "34h", "1m").await;
    assert_eq!(work.pop().as_deref(), Some(r#"statement {"month":"2027-03"}"#));

    work.sort();
    assert_eq!(
        work,
        [r#"clearing {"day":"2027-03-30"}"#, r#"clearing {"day":"2027-03-31"}"#]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_price_changes() {
    let guide = include_str!("../../../../doc/guides/prices.md");
    let work = recovered_work(guide, "2100-01-01T07:00:00+08:00", "4h", "1h").await;
    assert_eq!(work, [r#"price-4711-v7 {"sku":4711,"cents":999,"version":7}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_is_released() {
    let guide = include_str!("../../../../doc/guides/orders.md");
    let work = recovered_work(guide, "2027-03-05T00:00:00Z", "2d", "1h").await;
    assert_eq!(work, [r#"order-1 {"order":1}"#]);
}
