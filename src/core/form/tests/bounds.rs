//! The reader accepts what the schema and the descriptions promise, and rejects what lies just beyond.

use serde_json::{Value, json};

use super::*;
use xcron_types::instant::{duration, duration_ms};
use xcron_types::v1::TaskSpec;

/// Each field of a new task with its schema, under the keys that lead there. An array of objects has its first item, `0`.
pub fn fields() -> Vec<(Vec<String>, Value)> {
    fn collect(above: &[String], schema: &Value, all: &mut Vec<(Vec<String>, Value)>) {
        let below = |key: &str| [above, &[key.to_owned()]].concat();
        for variant in schema["anyOf"].as_array().into_iter().flatten() {
            collect(above, variant, all);
        }
        if let Some(items) = schema.get("items") {
            collect(&below("0"), items, all);
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            all.push((below(name), field.clone()));
            collect(&below(name), field, all);
        }
    }
    let settings = schemars::generate::SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let mut all = Vec::new();
    collect(
        &[],
        settings.into_generator().root_schema_for::<TaskSpec>().as_value(),
        &mut all,
    );
    all
}

/// Values at the bounds of a schema, and values just beyond them.
fn samples(schema: &Value) -> (Vec<Value>, Vec<Value>) {
    let has_type = |name: &str| schema["type"] == name || schema["type"][0] == name;
    if let Some(variants) = schema["anyOf"].as_array() {
        return (
            variants.iter().flat_map(|variant| samples(variant).0).collect(),
            vec![json!(true)],
        );
    }
    if let Some(names) = schema["enum"].as_array() {
        return (names.clone(), vec![json!("other"), json!(7)]);
    }
    if let (Some(min), Some(max)) = (schema["minimum"].as_u64(), schema["maximum"].as_u64()) {
        return (vec![json!(min), json!(max)], vec![json!(min - 1), json!(max + 1)]);
    }
    if let Some(max) = schema["maxProperties"].as_u64() {
        let map = |count| Value::Object((0..count).map(|at| (format!("x{at}"), json!("y"))).collect());
        return (
            vec![map(max)],
            vec![map(max + 1), json!({"x": 1}), json!({"x": null}), json!([])],
        );
    }
    if schema["format"] == "date-time" {
        return (
            vec![json!("2027-01-01T08:00:00+01:00")],
            vec![json!("2027-01-01"), json!(1)],
        );
    }
    if has_type("array") {
        // The values of `success_if` may be any scalar.
        let item = if schema["items"] == json!({}) {
            json!([])
        } else {
            json!(true)
        };
        let (mut good, mut bad) = (samples(&schema["items"]).0, vec![json!("x"), json!([item])]);
        good = good.into_iter().map(|item| json!([item])).collect();
        (if schema["minItems"] == 1 { &mut bad } else { &mut good }).push(json!([]));
        return (good, bad);
    }
    if schema["type"] == "null" {
        return (vec![Value::Null], vec![json!(true), json!({"note": "x"})]);
    }
    let is_typed = has_type("string") || has_type("object");
    (
        Vec::new(),
        if is_typed {
            vec![json!(1), json!([])]
        } else {
            Vec::new()
        },
    )
}

/// Reads a request that has this value in this field, and all that the field needs.
fn read_with(path: &str, value: &Value) -> Result<(), Invalid> {
    let mut task = json!({"schedule": {"every": "1h"}, "callback": {"url": "http://h/"}});
    let keys: Vec<_> = path.split('.').collect();
    match keys[..] {
        ["schedule", "timezone"] => task["schedule"] = json!({"cron": "* * * * *"}),
        ["schedule", "cron" | "at" | "after" | "every" | "any"] => task["schedule"] = json!({}),
        ["schedule", "calendar", ..] => task["schedule"] = json!({"cron": "0 1 * * *", "calendar": {"name": "c"}}),
        ["schedule", "dialect"] => task["schedule"] = json!({"cron": "@daily"}),
        ["callback", "on_result", ..] => task["callback"]["on_result"] = json!({"url": "http://h/"}),
        ["callback", "success_if", _] => task["callback"]["success_if"] = json!({"pointer": "/a", "in": [0]}),
        ["callback", "completion", _] => task["callback"]["completion"] = json!({"timeout": "7d"}),
        ["period" | "needs", _] => {
            task["schedule"] = json!({"cron": "0 1 * * *", "calendar": {"name": "c"}});
            task["period"] = json!({"unit": "day"});
            task["needs"] = json!({"tasks": ["parent"]});
        }
        _ => {}
    }
    *keys.iter().fold(&mut task, |object, key| &mut object[key]) = value.clone();
    new_task(task.to_string().as_bytes(), &Namespace::default(), NOW).map(drop)
}

fn check(path: &str, good: &[Value], bad: &[Value]) {
    for value in good {
        assert_eq!(read_with(path, value), Ok(()), "{path}: {value}");
    }
    for value in bad {
        let error = read_with(path, value).expect_err(&format!("{path}: {value}"));
        let field = error.field().expect("a field");
        let is_member = field
            .strip_prefix(path)
            .is_some_and(|rest| ["", ".x", "[0]"].contains(&rest));
        assert!(is_member, "{path}: {value}: {error}");
    }
}

#[test]
fn the_reader_keeps_to_the_schema() {
    let mut tried = 0;
    // Only exports write `ledger`, whose fields depend on each other. The schema has no bounds for `needs.tasks`.
    let is_plain = |key: &String| !["0", "ledger", "tasks"].contains(&key.as_str());
    for (keys, schema) in fields().iter().filter(|(keys, _)| keys.iter().all(is_plain)) {
        let (good, bad) = samples(schema);
        check(&keys.join("."), &good, &bad);
        tried += good.len() + bad.len();
    }
    assert!(tried > 120, "{tried}");
}

#[test]
fn every_duration_has_its_range() {
    let ranges = [
        ("callback.completion.heartbeat", "1s", "7d"),
        ("callback.completion.timeout", "1s", "7d"),
        ("callback.timeout", "1ms", "10m"),
        ("history.for", "1ms", "365d"),
        ("misfire.grace", "1ms", "365d"),
        ("needs.alert_after", "1s", "365d"),
        ("overdue_after", "1s", "365d"),
        ("retention", "0s", "365d"),
        ("retry.initial_delay", "1ms", "7d"),
        ("retry.max_age", "1ms", "30d"),
        ("retry.max_delay", "1ms", "7d"),
        ("schedule.after", "0s", "2534023007999ms"),
        ("schedule.every", "1s", "2534023007999ms"),
        ("schedule.jitter", "0s", "1d"),
    ];
    for (path, min, max) in ranges {
        let ms = |text| duration_ms(text).expect("a duration");
        let beyond = [ms(min).checked_sub(1), Some(ms(max) + 1)].into_iter().flatten();
        let beyond: Vec<_> = beyond.map(|ms| json!(duration(ms))).collect();
        check(path, &[json!(min), json!(max)], &beyond);
    }
    let durations = fields()
        .into_iter()
        .filter(|(_, schema)| schema["examples"][0] == "90s");
    let mut paths: Vec<_> = durations.map(|(keys, _)| keys.join(".")).collect();
    paths.retain(|path| !path.contains(".0."));
    paths.sort();
    assert_eq!(paths, ranges.map(|(path, ..)| path));
}

#[test]
fn a_retry_factor_has_at_most_two_decimals() {
    let good: Vec<_> = (100..=1_000).map(|percent| json!(f64::from(percent) / 100.0)).collect();
    check(
        "retry.factor",
        &good,
        &[json!(1.005), json!(0.99), json!(10.01), json!("2")],
    );
}
