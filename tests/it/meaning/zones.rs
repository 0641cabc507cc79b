//! The command line refuses a fixed hour without a zone, unless the machine is on UTC.

use serde_json::json;

use super::{Node, URL, task};

const SHANGHAI: &str = "Asia/Shanghai";

fn is_refused((code, text): (i32, String)) -> bool {
    let is_refused = code == 2 && text.contains("has a fixed hour but no time zone");
    assert!(is_refused || code == 0, "{code}: {text}");
    is_refused
}

fn create(node: &Node, zone: &str, flags: &[&str]) -> (i32, String) {
    node.run_in(zone, &[&["task", "create", "--to", URL], flags].concat())
}

#[test]
fn only_a_fixed_hour_needs_a_zone() {
    let node = Node::start();
    for (flags, needs_zone) in [
        (&["--cron", "0 1 * * *"][..], true),
        (&["--cron", "*/5 9-17 * * *"], true),
        (&["--cron", "@daily"], true),
        (&["--cron", "at(2100-01-01T08:00:00)"], true),
        (&["--cron", "@hourly", "--cron", "30 1 * * *"], true),
        (&["--every", "5m", "--exclude", "* 0-6 * * *"], true),
        (&["--cron", "0 1 * * *", "--id", "new", "--revive"], true),
        (&["--cron", "0 1 * * *", "--tz", "UTC"], false),
        (&["--cron", "CRON_TZ=Asia/Tokyo 0 1 * * *"], false),
        (&["--cron", "0 */6 * * *"], false),
        (&["--cron", "0 0-23 * * *"], false),
        (&["--cron", "rate(1 day)"], false),
    ] {
        assert_eq!(is_refused(create(&node, SHANGHAI, flags)), needs_zone, "{flags:?}");
    }
}

#[test]
fn a_machine_is_on_utc_only_if_it_is_all_year() {
    let node = Node::start();
    for (zone, needs_zone) in [
        ("UTC", false),
        ("Etc/UTC", false),
        ("Europe/London", true),
        ("CST-8", true),
    ] {
        let result = create(&node, zone, &["--cron", "0 1 * * *"]);
        assert_eq!(is_refused(result), needs_zone, "{zone}");
    }
}

#[test]
fn an_update_needs_a_zone_only_if_the_task_has_none() {
    for (flags, needs_zone) in [(["--every", "1h"], true), (["--cron", "0 1 * * *"], false)] {
        let node = Node::start();
        node.create(&flags);
        let result = node.run_in(SHANGHAI, &["task", "update", "t", "--cron", "0 2 * * *"]);
        assert_eq!(is_refused(result), needs_zone, "{flags:?}");
    }
}

#[test]
fn a_file_needs_a_zone_unless_its_task_is_stored_in_utc() {
    let node = Node::start();
    let file = task(&json!({"cron": "0 2 * * *"}));
    assert!(is_refused(node.apply_in(SHANGHAI, &file)));

    node.create(&["--cron", "0 1 * * *", "--tz", SHANGHAI]);
    assert!(is_refused(node.apply_in(SHANGHAI, &file)));

    node.must(&["task", "update", "t", "--tz", "UTC"]);
    assert!(!is_refused(node.apply_in(SHANGHAI, &file)));
}

#[test]
fn repeating_a_create_needs_no_zone() {
    let node = Node::start();
    node.create(&["--cron", "0 1 * * *"]);
    assert!(!is_refused(create(
        &node,
        SHANGHAI,
        &["--id", "t", "--cron", "0 1 * * *"]
    )));
}
