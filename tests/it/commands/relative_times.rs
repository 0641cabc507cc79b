//! A duration in place of a time counts from the node's clock.

use std::process::Command;
use std::time::Duration;

use xcron_client::TestNode;

use crate::commands::TARGET;
use crate::harness::command::{captured, ends};

/// A node whose clock is far from the real one. Its task `t` failed at 01:00, and it is now 04:00.
async fn node_with_failure() -> TestNode {
    let mut xcron = Command::new(env!("CARGO_BIN_EXE_xcron"));
    xcron.stderr(captured());
    let node = TestNode::start_with(xcron, "2100-01-01T00:00:00Z".parse().expect("a time")).expect("it starts");

    run(
        &node,
        &format!("task create --id t --after 1h --retry none --to {TARGET}"),
    );
    node.advance(Duration::from_hours(4)).await.expect("it advances");
    node
}

#[track_caller]
fn run(node: &TestNode, line: &str) -> String {
    ends(&format!("{line} --api {}", node.url()), 0, "")
}

#[tokio::test]
async fn filters_count_back_from_the_test_clock() {
    let node = node_with_failure().await;

    for command in [
        "runs",
        "runs --failed",
        "task retry --dry-run",
        "task resolve --note x --dry-run",
    ] {
        assert_ne!(run(&node, &format!("{command} --since 4h -o id")), "", "{command}");
        assert_eq!(run(&node, &format!("{command} --since 2h -o id")), "", "{command}");
    }
    assert!(run(&node, "stats --since 4h --until 2h").contains("1 failed"));
}

#[tokio::test]
async fn a_pause_counts_forward_from_the_test_clock() {
    let node = node_with_failure().await;
    run(&node, &format!("task create --id daily --every 1d --to {TARGET}"));

    run(&node, "task pause daily --until 2h");
    assert!(run(&node, "task show daily").contains("2100-01-01T06:00:00"));
}
