//! What the API has for the pages: an order by name, counts, more outcomes, a rule's messages and a test call.

use hyper::Method;
use serde_json::{Value, json};

use super::call;
use crate::harness::client::Client;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

const NOWHERE: &str = "http://127.0.0.1:9/";

async fn get(client: &mut Client, path: &str) -> Value {
    call(client, Method::GET, path, Value::Null).await
}

/// The ids of all pages.
async fn ids(client: &mut Client, query: &str) -> Vec<String> {
    let (mut ids, mut token) = (Vec::new(), String::new());
    loop {
        let page = get(client, &format!("/v1/tasks?{query}&page_token={token}")).await;
        let tasks = page["tasks"].as_array().expect("a list").iter();
        ids.extend(tasks.map(|task| task["id"].as_str().expect("an id").to_owned()));
        match page["next_page_token"].as_str() {
            Some(next) => next.clone_into(&mut token),
            None => return ids,
        }
    }
}

async fn test_call(client: &mut Client, request: &Value) -> Value {
    eventually("a test call is allowed", async || {
        let reply = client.request(Method::POST, "/v1/callbacks:test", request.to_string());
        let reply = reply.await.expect("it responds");
        (reply.status != 429).then(|| serde_json::from_slice(&reply.body).expect("JSON"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn schedules_are_sorted_found_and_counted_among_many_timers() {
    let place = Place::new();
    let node = place.node().start().await;
    let mut client = node.client();
    let timers = vec![json!({"schedule": {"after": "1h"}, "callback": {"url": NOWHERE}}); 600];
    let schedule = |(id, name, year): (&str, Option<&str>, u16)| {
        let schedule = json!({"cron": "@daily", "start_at": format!("{year}-01-01T00:00:00Z")});
        json!({"id": id, "name": name, "schedule": schedule, "callback": {"url": NOWHERE}, "paused": (id == "x").then_some(true)})
    };
    let schedules = [
        ("z", Some("apples"), 2103),
        ("x", Some("Berries"), 2100),
        ("cherries", None, 2102),
        ("a", Some("枣"), 2101),
    ];
    for batch in [timers, schedules.map(schedule).to_vec()] {
        call(&mut client, Method::POST, "/v1/tasks:batch", batch.into()).await;
    }
    assert_eq!(
        ids(&mut client, "kind=periodic&order=name&page_size=1").await,
        ["z", "x", "cherries", "a"]
    );
    assert_eq!(
        ids(&mut client, "kind=periodic&order=name&search=RRIES").await,
        ["x", "cherries"]
    );
    let first = get(&mut client, "/v1/tasks?kind=periodic&order=due&page_size=2").await;
    assert_eq!([&first["tasks"][0]["id"], &first["tasks"][1]["id"]], ["a", "cherries"]);
    assert_eq!(
        ids(&mut client, "kind=periodic&order=due&page_size=2").await,
        ["a", "cherries", "z"]
    );
    assert_eq!(
        get(&mut client, "/v1/tasks:count?kind=periodic").await,
        json!({"total": 4, "health": {"paused": 1, "scheduled": 3}, "more": false})
    );
    assert_eq!(
        get(&mut client, "/v1/tasks:count?due_before=2100-01-01T00:00:00Z").await["total"],
        600
    );
    assert_eq!(get(&mut client, "/v1/tasks:count?limit=10").await["more"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_the_last_ten_outcomes_on_request() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    let task = json!({"schedule": {"cron": "0 1 * * *"}, "callback": {"url": sink.url("/ok")}});
    call(&mut client, Method::PUT, "/v1/tasks/t", task).await;
    let days = json!({"from": "2020-01-01T00:00:00Z", "to": "2020-01-14T00:00:00Z"});
    call(&mut client, Method::POST, "/v1/tasks/t/backfill", days).await;
    let expected: Vec<_> = (4..14)
        .map(|day| json!(format!("2020-01-{day:02}T01:00:00.000Z")))
        .collect();
    let task = eventually("the last ten days are listed", async || {
        let task = get(&mut client, "/v1/tasks?outcomes=10&describe=en").await["tasks"][0].take();
        let dues = task["outcomes"].as_array()?.iter().map(|outcome| &outcome["due_at"]);
        dues.eq(&expected).then_some(task)
    })
    .await;
    assert_eq!(task["schedule_text"], json!(["Runs daily at 01:00 (UTC)."]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_lists_its_sent_and_unsent_messages() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    for name in ["ok", "fail"] {
        let channel = json!({"kind": "webhook", "url": sink.url(&format!("/{name}"))});
        call(&mut client, Method::PUT, &format!("/v1/channels/{name}"), channel).await;
    }
    call(
        &mut client,
        Method::PUT,
        "/v1/alerts/all",
        json!({"channels": ["ok", "fail"]}),
    )
    .await;
    let task = json!({"schedule": {"after": "0s"}, "retry": "none", "callback": {"url": sink.url("/close")}});
    call(&mut client, Method::PUT, "/v1/tasks/t", task).await;
    let sent = eventually("one message is sent, and the other is not", async || {
        let list = get(&mut client, "/v1/alerts/all/messages").await;
        let to = |channel| {
            list["messages"]
                .as_array()?
                .iter()
                .find(|listed| listed["channel"] == channel)
        };
        let (sent, unsent) = (to("ok")?, to("fail")?);
        (sent["sent_at"].is_string() && unsent["sent_at"].is_null() && unsent["error"].is_string())
            .then(|| sent.clone())
    })
    .await;
    let excerpt = sent["message"]["events"][0]["excerpt"].as_str().expect("a text");
    assert!(
        sent["message"]["totals"] == json!({"failed": 1}) && !excerpt.is_empty(),
        "{sent}"
    );
    let token = call(
        &mut client,
        Method::POST,
        "/v1/tokens",
        json!({"name": "r", "scope": "read"}),
    )
    .await;
    let mut reader = node.client().with_token(token["token"].as_str().expect("a token"));
    let masked = get(&mut reader, "/v1/alerts/all/messages").await.to_string();
    assert!(masked.contains("failed") && !masked.contains(excerpt), "{masked}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_call_is_like_a_run_and_leaves_nothing() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    let callback = |url: &str, key| json!({"url": url, "headers": {"x-api-key": key}, "body": ["{{task}}"], "template": true, "sign_with": "s"});
    let task = json!({"schedule": {"manual": true}, "callback": callback(&sink.url("/ok"), "hush")});
    call(&mut client, Method::PUT, "/v1/tasks/t", task).await;
    let result = test_call(
        &mut client,
        &json!({"id": "t", "callback": callback(&sink.url("/fail"), "***")}),
    )
    .await;
    assert_eq!(
        (&result["delivered"], &result["response"]["status"]),
        (&json!(false), &json!(500)),
        "{result}"
    );
    let arrival = &sink.of("t")[0];
    assert_eq!(
        [&arrival.headers["x-api-key"], &arrival.headers["xcron-test"]],
        ["hush", "true"]
    );
    assert!(
        arrival.body == r#"["t"]"# && arrival.headers.contains_key("webhook-signature"),
        "{arrival:?}"
    );

    let job = json!({"callback": {"url": sink.url("/accept"), "completion": {"timeout": "1h"}}});
    assert_eq!(test_call(&mut client, &job).await["delivered"], true);
    let url = sink.of("test")[0].headers["xcron-report-url"]
        .to_str()
        .expect("text")
        .to_owned();
    let path = &url[url.find("/v1/").expect("a path")..];
    assert_eq!(
        call(&mut client, Method::POST, path, json!({"status": "running"})).await["cancel"],
        true
    );
    assert_eq!(
        get(&mut client, "/v1/stats").await["total"],
        json!({"delivered": 0, "failed": 0, "skipped": 0, "cancelled": 0})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_call_obeys_the_rules_for_targets() {
    let (place, sink, denied) = (Place::new(), Sink::start().await, Sink::start().await);
    let address = denied.url("");
    let (_, port) = address.rsplit_once(':').expect("a port");
    let node = place
        .node()
        .set_text("fire.deny_targets", &format!(":{port}"))
        .start()
        .await;
    let mut client = node.client();
    let result = test_call(&mut client, &json!({"callback": {"url": denied.url("/ok")}})).await;
    assert_eq!(result["reason"], "not_allowed", "{result}");

    let task = json!({"schedule": {"manual": true}, "callback": {"url": NOWHERE, "headers": {"x-api-key": "hush"}}});
    call(&mut client, Method::PUT, "/v1/tasks/t", task).await;
    let elsewhere = json!({"id": "t", "callback": {"url": sink.url("/ok"), "headers": {"x-api-key": "***"}}});
    assert_eq!(test_call(&mut client, &elsewhere).await["code"], "malformed");

    call(&mut client, Method::POST, "/v1/flows/bank/pause", json!({})).await;
    let paused = json!({"flow": "bank", "callback": {"url": sink.url("/ok")}});
    assert_eq!(test_call(&mut client, &paused).await["code"], "delivery_paused");
    assert_eq!((sink.count(), denied.count()), (0, 0));
}
