//! The edit form changes what was typed and nothing else, and a task's month has the runs that will happen.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::{call, page, submit, value_of};
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;

fn unescaped(html: &str) -> String {
    let entities = [
        ("&#34;", "\""),
        ("&#39;", "'"),
        ("&#60;", "<"),
        ("&#62;", ">"),
        ("&#38;", "&"),
    ];
    (entities.iter()).fold(html.to_owned(), |text, (entity, sign)| text.replace(entity, sign))
}

/// What a browser would send of the form `edit`.
fn fields_of(page: &str) -> Vec<(String, String)> {
    let form = page
        .split_once("id=\"edit\"")
        .and_then(|(_, rest)| rest.split("</form>").next());
    let (mut fields, mut select) = (Vec::new(), String::new());
    for element in form.expect("the form").split('<') {
        let (tag, text) = element.split_once('>').unwrap_or_default();
        let attribute = |name: &str| Some(unescaped(tag.split_once(&format!(" {name}=\""))?.1.split('"').next()?));
        let (name, value) = (
            attribute("name").unwrap_or_default(),
            attribute("value").unwrap_or_default(),
        );
        match tag.split(' ').next() {
            Some("input") if !tag.contains("checkbox") || tag.ends_with(" checked") => fields.push((name, value)),
            Some("textarea") => fields.push((name, unescaped(text).replace('\n', "\r\n"))),
            Some("select") => select = name,
            Some("option") if tag.ends_with(" selected") => fields.push((select.clone(), value)),
            _ => {}
        }
    }
    fields
}

/// Types one value, reviews it and saves it. Returns the review.
async fn edit(browser: &mut Client, id: &str, (name, value): (&str, &str)) -> String {
    let path = format!("/tasks/{id}/edit");
    let shown = fields_of(&page(browser, &path).await.text());
    let others = shown.iter().filter(|(other, _)| other != name);
    let mut fields: Vec<_> = others.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    fields.extend([(name, value), ("do", "save")]);
    let review = submit(browser, &path, &fields).await.0.text();
    fields.push(("compared", value_of(&review, "compared")));
    assert_eq!(submit(browser, &path, &fields).await.0.status, StatusCode::SEE_OTHER);
    review
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_is_listed_on_the_tasks_page_and_can_be_rolled_back() {
    let node = crate::test_clock::start();
    let mut browser = crate::test_clock::client_of(&node);
    let task = json!({"schedule": {"cron": "0 1 * * *"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(&mut browser, Method::PUT, "/v1/tasks/t", task).await;
    edit(&mut browser, "t", ("name", "<renamed>")).await;

    let shown = page(&mut browser, "/tasks/t").await.text();
    assert!(
        shown.contains(r#"value="rollback t 1""#) && shown.contains("anybody") && !shown.contains("<renamed>"),
        "{shown}"
    );
    let question = page(&mut browser, "/confirm?what=rollback+t+1").await.text();
    let fields = ["do", "fire_id", "revision"].map(|name| (name, value_of(&question, name)));
    let fields = [&fields[..], &[("note", "a mistake")]].concat();
    assert_eq!(
        submit(&mut browser, "/tasks/t", &fields).await.0.status,
        StatusCode::SEE_OTHER
    );

    let shown = page(&mut browser, "/tasks/t").await.text();
    assert!(
        shown.contains("Rollback to revision 1") && shown.contains("a mistake"),
        "{shown}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_with_another_body_is_listed_with_that_body() {
    let (node, sink) = (crate::test_clock::start(), crate::harness::sink::Sink::start().await);
    let mut browser = crate::test_clock::client_of(&node);
    let task = json!({"schedule": {"cron": "0 1 * * *"}, "callback": {"url": sink.url("/ok"), "body": [7]}});
    call(&mut browser, Method::PUT, "/v1/tasks/t", task).await;

    assert!(
        page(&mut browser, "/confirm?what=run-body+t")
            .await
            .text()
            .contains(">[7]</textarea>")
    );
    submit(
        &mut browser,
        "/tasks/t",
        &[("do", "run-body"), ("body", "[42]"), ("note", "a ticket")],
    )
    .await;
    assert_eq!(sink.wait_for("t", 1).await[0].body, "[42]");

    crate::harness::eventually("the history has the run", async || {
        let shown = page(&mut browser, "/tasks/t").await.text();
        (shown.contains("[42]") && shown.contains("a ticket")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_changes_only_what_was_typed() {
    let cluster = Cluster::start(1).await;
    let mut browser = cluster.client(0).with_cookies("xcron_zone=America/New_York");
    call(&mut browser, Method::PUT, "/v1/calendars/bank", json!({})).await;
    let url = "http://127.0.0.1:9/?a=<b>&token=hush";
    let full = json!({
        "name": "it's \"full\"", "labels": {"a": "b c"}, "overlap": "skip", "flow": "f", "owner": "o", "retention": "2d",
        "misfire": {"grace": "1h"}, "history": {"max_fires": 5}, "retry": {"factor": 1.5},
        "schedule": {
            "cron": "0 0 1 * * ?", "dialect": "quartz", "timezone": "Asia/Shanghai", "calendar": {"name": "bank", "business_day": -1},
            "start_at": "2100-01-01T00:00:00.250Z", "max_runs": 9, "jitter": "5s", "exclude": [{"from": "2101-01-01", "to": "2101-02-01"}],
        },
        "callback": {
            "url": url, "method": "PUT", "headers": {"x-api-key": "hush", "x-own": "a: b"}, "secret_headers": ["x-own"],
            "body": {"z": null, "a": [1]}, "success": ["2xx", 409], "success_if": {"pointer": "", "in": [0, "ok"]}, "capture": "always",
            "completion": {"timeout": "2h"}, "template": true, "sign_with": "s", "on_result": {"url": url, "when": ["failed"]},
        },
    });
    let text = json!({
        "schedule": {"after": "9d"}, "delivery": "at_most_once", "callback": {"url": url, "body_text": "\n a\r\n\u{1b} "},
    });
    let several = json!({"schedule": {"any": [{"every": "9d"}]}, "callback": {"url": url, "batch": {}}});
    let manual = json!({"schedule": {"manual": true}, "callback": {"url": url, "body_base64": "/w=="}});
    for (id, definition, field, typed, pointer, expected) in [
        ("a", &full, "name", "new", "/name", json!("new")),
        ("b", &full, "jitter", "6s", "/schedule/jitter", json!("6s")),
        (
            "c",
            &full,
            "body",
            r#"{"z":null,"n":null}"#,
            "/callback/body",
            json!({"z": null, "n": null}),
        ),
        ("d", &text, "timeout", "3s", "/callback/timeout", json!("3s")),
        ("e", &several, "name", "new", "/name", json!("new")),
        ("f", &manual, "name", "new", "/name", json!("new")),
    ] {
        let path = format!("/v1/tasks/{id}");
        call(&mut browser, Method::PUT, &path, definition.clone()).await;
        let mut wanted = call(&mut browser, Method::GET, &path, Value::Null).await;
        let review = edit(&mut browser, id, (field, typed)).await;
        // The new body gains one member, and loses another.
        let changes = if field == "body" { 2 } else { 1 };
        assert_eq!(review.matches("<ins>").count(), changes, "{id}: {review}");
        let stored = call(&mut browser, Method::GET, &path, Value::Null).await;
        let (parent, name) = pointer.rsplit_once('/').expect("a pointer");
        wanted.pointer_mut(parent).expect("an object")[name] = expected;
        (wanted["revision"], wanted["next_start_at"]) = (2.into(), stored["next_start_at"].clone());
        wanted
            .as_object_mut()
            .expect("a task")
            .retain(|name, _| stored.get(name).is_some());
        assert_eq!(stored, wanted, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_month_says_whether_a_task_runs_on_a_day() {
    let cluster = Cluster::start(1).await;
    let mut browser = cluster.client(0).with_cookies("");
    call(
        &mut browser,
        Method::PUT,
        "/v1/calendars/bank",
        json!({"valid_until": "2199-12-31", "holidays": ["2100-09-30", "2100-10-01"]}),
    )
    .await;
    let by_bank = |cron, on_holiday| json!({"cron": cron, "timezone": "Asia/Shanghai", "calendar": {"name": "bank", "on_holiday": on_holiday}});
    let start = "2100-10-01T00:00:00Z";
    for (schedule, day, answer) in [
        (
            by_bank("0 1 * * *", "skip"),
            "01",
            "a holiday in calendar bank. The next one after that is on Mon 4 Oct 2100 01:00:00.",
        ),
        (
            by_bank("0 1 30 * *", "next"),
            "04",
            "Yes: it runs on Mon 4 Oct 2100 at 01:00 (Asia/Shanghai).",
        ),
        (
            json!({"every": "1s"}),
            "31",
            "Yes: it runs on Sun 31 Oct 2100 at 00:00 (UTC).",
        ),
        (
            json!({"cron": "@daily", "start_at": start, "max_runs": 3}),
            "03",
            "Yes: it runs on Sun 3 Oct",
        ),
        (
            json!({"cron": "@daily", "start_at": start, "max_runs": 3}),
            "04",
            "No run on Mon 4 Oct 2100.",
        ),
        (
            json!({"cron": "@daily", "end_at": "2100-09-30T12:00:00Z"}),
            "01",
            "No run on Fri 1 Oct 2100.",
        ),
    ] {
        let task = json!({"schedule": schedule, "callback": {"url": "http://127.0.0.1:9/"}});
        let id = call(&mut browser, Method::POST, "/v1/tasks", task).await["id"].clone();
        let path = format!("/tasks/{}?day=2100-10-{day}", id.as_str().expect("an id"));
        let shown = page(&mut browser, &path).await.text();
        let (_, said) = shown.split_once("id=\"answer\"").unwrap_or(("", &shown));
        assert!(
            said.contains(answer),
            "{schedule}: {}",
            said.split("<table").next().unwrap_or_default()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_delay_lasts_until_another_type_is_chosen() {
    let cluster = Cluster::start(1).await;
    let mut browser = cluster.client(0).with_cookies("");
    let task = json!({"schedule": {"every": "5h"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(&mut browser, Method::PUT, "/v1/tasks/t", task).await;

    for (typed, command) in [
        (("kind", "fixed_delay"), "--id=t --fixed-delay=5h --to"),
        (("fixed_delay", "6h"), "--id=t --fixed-delay=6h --to"),
        (("body", r#"{"a":null}"#), "--id=t --fixed-delay=6h --to"),
        (("kind", "every"), "--id=t --every=6h --to"),
    ] {
        edit(&mut browser, "t", typed).await;

        let shown = page(&mut browser, "/tasks/t").await.text();
        assert!(shown.contains(command), "{typed:?}: {shown}");
        assert!(!shown.contains("Some runs may be missing"), "{typed:?}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_warns_before_it_saves_a_placeholder_that_will_not_be_filled() {
    let cluster = Cluster::start(1).await;
    let mut browser = cluster.client(0).with_cookies("");
    let task = [
        ("id", "t"),
        ("kind", "after"),
        ("value", "1h"),
        ("url", "http://127.0.0.1:9/"),
        ("do", "create"),
    ];

    for field in [
        ("body", r#"{"day":"{{due}}"}"#),
        ("headers", "x-day: {{due}}"),
        ("body_text", "{{due}}"),
    ] {
        let (reply, _) = submit(&mut browser, "/new", &[&task[..], &[field]].concat()).await;
        assert!(reply.text().contains("{{due}} would be sent as it is"), "{field:?}");
    }
    assert_eq!(page(&mut browser, "/v1/tasks/t").await.status, StatusCode::NOT_FOUND);

    let filled = [("body_text", "{{due}}"), ("template", "true")];
    let (reply, _) = submit(&mut browser, "/new", &[&task[..], &filled].concat()).await;
    assert_eq!(reply.status, StatusCode::SEE_OTHER);

    let review = edit(&mut browser, "t", ("template", "")).await;
    assert!(review.contains("{{due}} would be sent as it is"), "{review}");
}
