//! A search for a timer's key shows what became of the timer.

use serde_json::json;
use xcron_types::timers::key_label;

use crate::failures::Setup;

/// Runs the timer with the key `order=7`. Its task has no name, so only the label can lead to it.
async fn finished_timer(path: &str, capture: &str) -> Setup {
    let setup = Setup::new().await;
    let label = key_label("order=7");
    let task = json!({
        "labels": {label.name: label.value},
        "schedule": {"after": "30m"},
        "callback": {"url": setup.sink.url(path), "capture": capture},
    });

    setup.put("tasks/timer-abc-0", task).await;
    setup.advance("1h");
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_finds_a_finished_timer_by_its_whole_key() {
    let setup = finished_timer("/ok/", "failures").await;
    setup.types("task list --timer order=7", 0, "timer-abc-0");
    setup.types("task list --timer order", 0, "a cancelled timer is deleted at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_finds_a_finished_timer_by_its_key() {
    let setup = finished_timer("/ok/", "failures").await;
    let page = setup.get("/search?q=order%3D7").await;
    assert!(page.contains("timer-abc-0"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_that_asks_to_be_kept_is_kept_unless_the_task_forbids_that() {
    for (capture, is_kept) in [("failures", true), ("never", false)] {
        let setup = finished_timer("/remark/", capture).await;
        let history = setup.get("/v1/tasks/timer-abc-0/fires").await;
        assert_eq!(history.contains("nothing to do"), is_kept, "{history}");
    }
}
