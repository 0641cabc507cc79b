//! The reader accepts what the tables of fields promise, and refuses what lies just beyond.

use serde_json::{Value, json};

use super::*;
use crate::form::table::{FieldKind, Form, FormField};
use crate::form::task::TASK;
use xcron_types::instant::duration;

/// Values at the bounds of a kind, and values just beyond them. Empty for kinds without such bounds.
fn samples(kind: &FieldKind) -> (Vec<Value>, Vec<Value>) {
    match kind {
        FieldKind::Choice(names) => (
            names().into_iter().map(Value::from).collect(),
            vec![json!("other"), json!(7)],
        ),
        FieldKind::Integer(least, most) | FieldKind::Decimal(least, most) => {
            (vec![json!(least), json!(most)], vec![json!(least - 1), json!(most + 1)])
        }
        FieldKind::Duration(least, most) => {
            let beyond = Some(json!(duration(most + 1)));
            let below = least.checked_sub(1).map(|ms| json!(duration(ms)));
            (
                vec![json!(duration(*least)), json!(duration(*most))],
                beyond.into_iter().chain(below).collect(),
            )
        }
        FieldKind::Instant => (
            vec![json!("2027-01-01T08:00:00+01:00")],
            vec![json!("2027-01-01"), json!(1)],
        ),
        FieldKind::Texts(most) => {
            let texts = |count: usize| {
                (0..count)
                    .map(|at| (format!("x{at}"), json!("y")))
                    .collect::<serde_json::Map<_, _>>()
            };
            (
                vec![json!(texts(*most))],
                vec![json!(texts(most + 1)), json!({"x": 1}), json!([])],
            )
        }
        FieldKind::List(FieldKind::Object(_)) => (Vec::new(), vec![json!([]), json!("x")]),
        FieldKind::List(FieldKind::Choice(names)) => (
            vec![json!(names())],
            vec![json!([]), json!(["other"]), json!(names()[0])],
        ),
        FieldKind::List(FieldKind::Text(_)) => (vec![json!([])], vec![json!([1]), json!("x")]),
        FieldKind::List(_) => (
            vec![json!(["2xx", 409, "410"])],
            vec![json!([]), json!([199]), json!("2xx")],
        ),
        FieldKind::Any(kinds) => {
            let good = kinds.iter().flat_map(|kind| samples(kind).0);
            (good.collect(), vec![json!(true)])
        }
        FieldKind::Text(_) | FieldKind::Pattern(_) => (Vec::new(), vec![json!(1), json!([])]),
        FieldKind::Null => (vec![Value::Null], vec![json!(true), json!({"note": "x"})]),
        FieldKind::Json | FieldKind::Boolean | FieldKind::Object(_) => (Vec::new(), Vec::new()),
    }
}

/// A request that has this value in this field, and all that the field needs.
fn with(path: &[&str], value: Value) -> String {
    let mut task = json!({"schedule": {"every": "1h"}, "callback": {"url": "http://h/"}});
    match path {
        ["schedule", "timezone"] => task["schedule"] = json!({"cron": "* * * * *"}),
        ["schedule", name] if TASK_SCHEDULES.contains(name) => task["schedule"] = json!({}),
        ["callback", "on_result", ..] => task["callback"]["on_result"] = json!({"url": "http://h/"}),
        _ => {}
    }
    let mut at = &mut task;
    for part in path {
        at = &mut at[*part];
    }
    *at = value;
    task.to_string()
}

const TASK_SCHEDULES: &[&str] = crate::form::task::SCHEDULE.one_of;

/// Checks every field of the form and of the forms below it. Returns how many values were tried.
fn check(path: &[&'static str], form: &Form) -> usize {
    let mut tried = 0;
    for FormField { name, kind, .. } in form.fields {
        let path = &[path, &[*name]].concat()[..];
        let (good, bad) = samples(kind);
        tried += good.len() + bad.len();
        for value in good {
            let request = with(path, value);
            let read = new_task(request.as_bytes(), &Namespace::default(), NOW);
            assert!(read.is_ok(), "{request}: {read:?}");
        }
        for value in bad {
            let request = with(path, value);
            let refused = new_task(request.as_bytes(), &Namespace::default(), NOW).expect_err(&request);
            assert_eq!(refused.field(), Some(&*path.join(".")), "{request}: {refused}");
        }
        let below = match kind {
            FieldKind::Any(kinds) => *kinds,
            kind => std::slice::from_ref(kind),
        };
        for kind in below {
            if let FieldKind::Object(form) = kind {
                tried += check(path, form);
            }
        }
    }
    tried
}

#[test]
fn the_reader_keeps_to_the_tables() {
    let tried = check(&[], &TASK);
    assert!(tried > 80, "{tried}");
}
