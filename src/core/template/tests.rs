//! The values, the escaping and the refusals of placeholders.

use serde_json::{Value, json};

use super::*;
use crate::form::read::whole;
use crate::task::testing::{task, view};
use xcron_schedule::{BusinessDays, Calendar};
use xcron_types::instant::instant_ms;

/// Monday, 01:00 in Berlin. The clocks went forward the day before.
const DUE: &str = "2027-03-28T23:00:00Z";

fn read(mut callback: Value, more: &Value) -> Result<Definition, Invalid> {
    callback["template"] = json!(true);
    callback["url"] = callback.get("url").cloned().unwrap_or(json!("http://h/"));
    let schedule = json!({"cron": "0 1 * * *", "timezone": "Europe/Berlin", "calendar": {"name": "c"}});
    let mut task = json!({"schedule": schedule, "callback": callback});
    task.as_object_mut()
        .expect("an object")
        .extend(more.as_object().cloned().unwrap_or_default());
    whole(task.to_string().as_bytes(), "default", 1)
}

fn rendered(callback: Value) -> Callback {
    let mut task = task("a:1", read(callback, &json!({})).expect("valid"));
    let days = BusinessDays {
        weekend: 0b100_0001,
        holidays: Vec::new(),
        workdays: Vec::new(),
        valid_until: None,
    };
    task.definition.bounds.calendar.as_mut().expect("it has one").attached = Some(Calendar::new(1, 1, days).into());
    let due_ms = instant_ms(DUE).expect("an instant");
    let mut state = view(task.clone(), due_ms).state;
    state.templated.note_success(instant_ms("2027-03-24T00:00:00Z"));
    render(&task, &state, FireKey::scheduled(due_ms))
}

fn body(callback: Value) -> String {
    String::from_utf8(rendered(callback).body).expect("UTF-8")
}

#[test]
fn values_are_those_of_the_due_time_in_the_zone_of_the_schedule() {
    for (text, wanted) in [
        ("{{task}}", "a:1"),
        ("{{due}}", "2027-03-29T01:00:00+02:00"),
        ("{{ due-1d:%Y%m%d %H }}", "20270328 01"),
        ("{{due-24h:%d %H}}", "28 00"),
        ("{{due-1mo:%F}}", "2027-02-28"),
        ("{{due-1bd:%F}}", "2027-03-26"),
        ("{{due+1w-1s:%F %T}}", "2027-04-05 00:59:59"),
        ("{{last_success}}", "2027-03-24T01:00:00+01:00"),
        ("{{{{due}} {{{task}}}", "{{due}} {a:1}"),
    ] {
        assert_eq!(body(json!({"body_text": text})), wanted, "{text}");
    }
}

#[test]
fn each_value_is_escaped_for_its_place() {
    let callback = rendered(json!({"url": "http://h/{{due:%D}}?to={{due}}", "headers": {"x-day": "{{due:%D}}"}}));
    assert_eq!(
        callback.url,
        "http://h/03%2F29%2F27?to=2027-03-29T01%3A00%3A00%2B02%3A00"
    );
    assert_eq!(callback.headers[0].1, "03/29/27");
    let text = r#"{{due:"%d"&}}"#;
    assert_eq!(
        body(json!({"body": {"{{task}}": [text, 1.5]}})),
        r#"{"{{task}}":["\"29\"&",1.5]}"#
    );
    for (media_type, wanted) in [
        ("application/json", r#"\"29\"&"#),
        ("text/xml; charset=utf-8", "&#34;29&#34;&#38;"),
        ("application/x-www-form-urlencoded", "%2229%22%26"),
    ] {
        assert_eq!(body(json!({"body_text": text, "content_type": media_type})), wanted);
    }
}

#[test]
fn a_placeholder_that_cannot_work_is_refused_with_its_cause() {
    let text = |text: &str| json!({"body_text": text});
    for (callback, more, cause) in [
        (text("{{date}}"), json!({}), "is unknown"),
        (text("{{due"), json!({}), "no closing"),
        (text("{{due:yyyy-MM-dd}}"), json!({}), "strftime"),
        (text("{{due-1x}}"), json!({}), "invalid offset"),
        (text(&"{{task}}".repeat(65)), json!({}), "one too many"),
        (
            text("{{due-1bd}}"),
            json!({"schedule": {"every": "1h"}}),
            "schedule.calendar",
        ),
        (text("{{last_success}}"), json!({"overlap": "allow"}), "overlap"),
        (
            json!({"headers": {"x-a": "{{due:%n}}"}}),
            json!({}),
            "control character",
        ),
        (json!({"url": "http://{{task}}.example/"}), json!({}), "path and query"),
    ] {
        let refusal = read(callback, &more).expect_err(cause);
        assert!(
            refusal.fault == Fault::BadTemplate && refusal.to_string().contains(cause),
            "{refusal:?}"
        );
    }
}

#[test]
fn a_run_keeps_the_values_of_its_first_attempt() {
    let task = task(
        "a",
        read(json!({"body_text": "{{last_success:%s}}"}), &json!({})).expect("valid"),
    );
    let (mut state, fire) = (view(task.clone(), 9_000).state, FireKey::scheduled(9_000));
    state.definition_summary.is_template = true;
    state.templated.note_success(Some(3_000));
    state.pin_template_inputs(fire, 1);
    state.templated.note_success(Some(5_000));
    let bodies = [fire, FireKey::scheduled(10_000)].map(|fire| render(&task, &state, fire).body);
    assert_eq!(bodies, [b"3", b"5"]);
}
