//! Reading files, and comparing runs. `tests/it/apply.rs` has the rest.

use super::manifest::{Body, Item, parse_files};
use super::runs::compare;
use super::schema::file_schema;
use xcron_types::json::Timestamp;

fn items(file: &str, text: &str) -> Result<Vec<Item>, Vec<String>> {
    parse_files(&[(text.to_owned(), file.to_owned())], &|name| {
        (name == "KEY").then(|| "a\"b".to_owned())
    })
    .map(|(items, _)| items)
}

fn task(file: &str, text: &str) -> String {
    let Body::Task(task) = items(file, text).expect("valid").remove(0).body else {
        panic!("no task")
    };
    xcron_types::json::merge::canonical(&serde_json::to_string(&task).expect("JSON"))
}

#[test]
fn the_three_formats_mean_the_same() {
    let json = r#"{"tasks": [{"id": "a", "schedule": {"at": "2030-01-01T08:00:00+08:00"},
        "callback": {"url": "http://h/", "body": {"price": 19.90, "country": "no", "key": "${KEY} $${KEY}"}}}]}"#;
    let yaml = "x-call: &call {url: 'http://h/', body: 1}\ntasks:\n- id: a\n  schedule: {at: 2030-01-01T08:00:00+08:00}\n  callback:\n    <<: *call\n    body:\n      price: 19.90\n      country: no\n      key: ${KEY} $${KEY}\n";
    let toml = "[[tasks]]\nid = 'a'\nschedule.at = 2030-01-01T08:00:00+08:00\ncallback = {url = 'http://h/', body = {price = 19.90, country = 'no', key = '${KEY} $${KEY}'}}";
    let wanted = task("a.json", json);
    assert!(wanted.contains(r#""key":"a\"b ${KEY}""#), "{wanted}");
    assert_eq!([task("a.yaml", yaml), task("a.TOML", toml)], [wanted.clone(), wanted]);
}

#[test]
fn a_number_keeps_its_digits() {
    let text = "tasks: [{id: a, schedule: {every: 1h}, callback: {url: 'http://h/', body: [19.90, 12345678901234567890123, 007]}}]";
    let Body::Task(task) = items("a.yaml", text).expect("valid").remove(0).body else {
        panic!("no task")
    };
    assert_eq!(
        task.callback.body.expect("a body").as_str(),
        r#"[19.90,12345678901234567890123,"007"]"#
    );
}

#[test]
fn an_error_names_the_file_the_line_and_the_field() {
    let head = "tasks:\n- id: a\n  callback: {url: 'http://h/'}\n  schedule:\n";
    let bomb = (1..40).fold("x-0: &a0 [x]\n".to_owned(), |text, n| {
        format!("{text}x-{n}: &a{n} [*a{0}, *a{0}, \"{1}\"]\n", n - 1, "x".repeat(9_999))
    });
    for (file, text, wanted) in [
        (
            "f.yaml",
            format!("{head}    corn: x"),
            "f.yaml, line 5: task a: `schedule.corn`",
        ),
        (
            "f.yaml",
            format!("{head}    after: 5m"),
            "f.yaml, line 5: task a: `schedule.after` would run again",
        ),
        (
            "f.yaml",
            format!("{head}    cron: ${{NONE}}"),
            "f.yaml, line 5: `schedule.cron`: the variable NONE",
        ),
        ("f.yaml", format!("{head}    cron: */5 * * * *"), "f.yaml, line 5: "),
        (
            "f.yaml",
            format!("{head}    every: 1h\n    every: 2h"),
            "f.yaml, line 6: `every` is already set in line 5",
        ),
        (
            "f.yaml",
            "flows:\n- name: a\n- name: a".to_owned(),
            "f.yaml, line 3: flow a: it is also in f.yaml, line 2",
        ),
        ("f.yaml", "# nothing\n".to_owned(), "the file is empty"),
        ("f.yaml", bomb, "the aliases stand for more"),
        (
            "f.yaml",
            format!("tasks: {}", "[".repeat(200) + &"]".repeat(200)),
            "nested deeper",
        ),
        (
            "f.json",
            "{\n\"task\": []}".to_owned(),
            "f.json, line 2: `task` is unknown",
        ),
        (
            "f.toml",
            "[[flows]]\nname = 'a'\n\nconcurrency = 'x'".to_owned(),
            "f.toml, line 4: flow a: `concurrency`",
        ),
    ] {
        let errors = items(file, &text).expect_err(wanted).concat();
        assert!(errors.contains(wanted), "{errors}");
    }
}

#[test]
fn runs_on_the_same_date_move_and_others_appear_or_vanish() {
    let runs = |times: &[&str]| -> Vec<Timestamp> {
        times
            .iter()
            .map(|time| format!("1970-{time}:00Z").parse().expect("an instant"))
            .collect()
    };
    let old = runs(&[
        "01-02T01:00",
        "01-03T01:00",
        "01-04T01:00",
        "01-31T00:00",
        "03-01T01:00",
    ]);
    let changes = compare(
        &old,
        &runs(&["01-02T02:00", "01-03T01:00", "01-05T01:00", "01-31T01:00"]),
        None,
        None,
        0,
    )
    .changes;
    let days = changes.iter().map(|run| {
        [run.from, run.to].map(|time| time.map_or(String::new(), |time| time.to_string()[8..13].to_owned()))
    });
    assert_eq!(
        days.collect::<Vec<_>>(),
        [["02T01", "02T02"], ["04T01", ""], ["", "05T01"], ["31T00", "31T01"]]
    );
}

#[test]
fn the_schema_in_the_manual_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../doc/xcron.schema.json");
    let stored: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(path).expect("it is there")).expect("JSON");
    assert!(stored == file_schema(), "run scripts/renew.sh");
}
