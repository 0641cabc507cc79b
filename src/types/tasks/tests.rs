//! A client reads what this release and later ones send.

use crate::events::Event;
use crate::v1::{TaskInfo, TaskStatus};

const TASK: &str = concat!(
    r#"{"id":"t","namespace":"default","revision":1,"status":"pending","health":"scheduled","consecutive_failures":0,"#,
    r#""schedule":{"every":"1h"},"#,
    r#""callback":{"url":"http://h/","body":{ "b": 12345678901234567890.10, "a":1 }},"delivery":"at_least_once","#,
    r#""created_at":"2026-03-01T00:00:00.000Z","next_due_at":null,"counts":{"delivered":0,"failed":0,"skipped":0,"cancelled":0},"#,
    r#""paused":null,"queued":[],"retrying":[],"claimed":null,"outcomes":[]}"#,
);

#[test]
fn a_task_keeps_its_field_order_and_the_bytes_of_its_body() {
    let task: TaskInfo = serde_json::from_str(TASK).expect("a task");
    assert_eq!(serde_json::to_string(&task).expect("encoded"), TASK);
}

#[test]
fn a_task_from_a_later_release_is_read() {
    let later = TASK.replace(r#""status":"pending""#, r#""status":"archived","archive":{"name":"x"}"#);
    let task: TaskInfo = serde_json::from_str(&later).expect("a task");
    assert_eq!((task.status, task.status.name()), (TaskStatus::Unknown, "unknown"));
}

#[test]
fn an_event_is_parsed_by_its_name() {
    for (name, data) in [
        ("leader", r#"{"generation":null,"group":3,"leads":false}"#),
        ("node", r#"{"change":"back","node":"0000000000000007"}"#),
        ("tick", r#"{"at":"2026-03-01T00:00:00.000Z"}"#),
        ("lost", r#"{"count":2}"#),
    ] {
        let event = Event::parse(name, data).expect(name).expect("known");
        assert_eq!(event.name(), name);
        assert_eq!(serde_json::to_string(&event).expect("encoded"), data);
    }
}

#[test]
fn an_event_from_a_later_release_is_skipped() {
    assert_eq!(Event::parse("rumour", "{}").expect("no error"), None);
}
