//! `--fixed-delay` in `xcron task create` and `xcron task update`.

use serde_json::{Value, json};

use crate::commands::TARGET;
use crate::commands::fixture::Fixture;

fn schedule_of(fixture: &Fixture) -> Value {
    let task: Value = serde_json::from_str(&fixture.json("t")).expect("JSON");
    task["schedule"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_delay_lasts_until_another_kind_of_schedule_is_given() {
    let fixture = Fixture::start().await;
    fixture.ok(&format!("task create --id t --fixed-delay 5h --to {TARGET}"));
    assert!(fixture.ok("task list").contains("fixed delay 5h"));

    fixture.ok("task update t --times 9");
    assert_eq!(
        schedule_of(&fixture),
        json!({"every": "5h", "fixed_delay": true, "max_runs": 9})
    );

    fixture.ok("task update t --every 5h");
    assert_eq!(schedule_of(&fixture), json!({"every": "5h", "max_runs": 9}));
}

#[tokio::test(flavor = "multi_thread")]
async fn options_that_a_fixed_delay_refuses_can_be_reset_in_the_same_update() {
    let fixture = Fixture::start().await;
    let options = "--jitter 1m --exclude @yearly --until 2200-01-01T00:00:00Z";
    fixture.ok(&format!("task create --id t --every 1d {options} --to {TARGET}"));

    fixture.ok("task update t --fixed-delay 5h --reset jitter --reset exclude --reset until");
    assert_eq!(schedule_of(&fixture), json!({"every": "5h", "fixed_delay": true}));
}
