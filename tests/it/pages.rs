//! The dashboard, as a browser without script uses them on three nodes.

use hyper::header::{CONTENT_SECURITY_POLICY, LOCATION, SET_COOKIE};
use hyper::{Method, StatusCode};
use serde_json::json;
use url::form_urlencoded::Serializer;

use crate::flows::call;
use crate::harness::client::{Client, Reply};
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

mod api;
mod counts;
mod edits;
mod forecast;
mod forms;
mod states;

mod long {
    mod targets;
}

/// The value of the first field with this name on a page.
fn value_of<'a>(page: &'a str, name: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("name=\"{name}\" value=\"")).expect(page);
    rest.split('"').next().expect("a first part")
}

async fn page(browser: &mut Client, path: &str) -> Reply {
    browser.request(Method::GET, path, "").await.expect("it answers")
}

/// Sends a form. Returns the answer, and where the browser goes next.
async fn submit(browser: &mut Client, path: &str, fields: &[(&str, &str)]) -> (Reply, String) {
    let form = Serializer::new(String::new()).extend_pairs(fields).finish();
    let reply = browser.request(Method::POST, path, form).await.expect("it answers");
    let location = reply.headers.get(LOCATION).and_then(|path| path.to_str().ok());
    let location = location.unwrap_or_default().to_owned();
    (reply, location)
}

/// Loads the page until it has this text.
async fn shows(browser: &mut Client, path: &str, text: &str) -> String {
    eventually(&format!("{path} shows {text:?}"), async || {
        let shown = page(browser, path).await.text();
        shown.contains(text).then_some(shown)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_made_watched_and_deleted_on_the_pages() {
    let (cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    let token = crate::harness::command::TeamTokens::new(&cluster.apis()[0].to_string()).write;
    let mut browsers = [0, 1, 2].map(|node| cluster.client(node).with_cookies(&format!("xcron_token={token}")));
    let url = sink.url("/ok");
    let mut fields = vec![
        ("do", "preview"),
        ("kind", "cron"),
        ("value", "0 1 * * *"),
        ("url", &url),
    ];
    fields.extend([
        ("timezone", "Europe/Berlin"),
        ("id", "clearing"),
        ("name", "<b>bold</b>\u{202e}"),
        ("body", r#"{"a":1}"#),
    ]);
    let (preview, _) = submit(&mut browsers[0], "/new", &fields).await;
    assert!(
        preview.text().contains("Runs daily at 01:00 (Europe/Berlin)"),
        "{}",
        preview.text()
    );
    fields[0].1 = "create";
    let (_, made) = submit(&mut browsers[0], "/new", &fields).await;
    assert_eq!(made, "/tasks/clearing?done=create");
    let shown = shows(&mut browsers[1], &made, "daily at 01:00 (Europe/Berlin)").await;
    assert!(
        !shown.contains("<b>bold") && !shown.contains('\u{202e}') && shown.contains("bold"),
        "{shown}"
    );

    let (_, run) = submit(&mut browsers[1], &made, &[("do", "run")]).await;
    shows(&mut browsers[2], &run, "</svg>Succeeded</span>").await;
    assert_eq!(sink.of("clearing")[0].body, r#"{"a":1}"#);
    submit(
        &mut browsers[2],
        &made,
        &[("do", "pause"), ("note", "the bank is closed")],
    )
    .await;
    shows(&mut browsers[0], &made, "the bank is closed").await;
    shows(&mut browsers[1], "/tasks?status=paused", "clearing").await;
    submit(&mut browsers[0], &made, &[("do", "resume")]).await;
    assert!(
        !page(&mut browsers[1], &made)
            .await
            .text()
            .contains("the bank is closed")
    );
    submit(&mut browsers[1], &made, &[("do", "delete")]).await;
    assert_eq!(page(&mut browsers[2], &made).await.status, StatusCode::NOT_FOUND);

    // What a person got wrong stands in the form again, with the reason.
    fields[2].1 = "0 25 * * *";
    let (wrong, _) = submit(&mut browsers[0], "/new", &fields).await;
    assert!(wrong.status.is_client_error());
    assert!(
        wrong.text().contains("0 25 * * *") && wrong.text().contains("hour"),
        "{}",
        wrong.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_fires_are_sent_again_and_each_page_keeps_to_its_policy() {
    let (cluster, sink) = (Cluster::start(1).await, Sink::start().await);
    let mut browser = cluster.client(0).with_cookies("");
    let task =
        json!({"id": "fails", "schedule": {"after": "1s"}, "retry": "none", "callback": {"url": sink.url("/fail")}});
    browser
        .request(Method::POST, "/v1/tasks", task.to_string())
        .await
        .expect("it answers");
    // A list of the API can begin with an empty part, if the first entries belong to others.
    let others = |after: &str, path: &str| {
        let task = json!({"schedule": {"after": after}, "retry": "none", "callback": {"url": sink.url(path)}});
        serde_json::Value::from(vec![task; 60]).to_string()
    };
    for batch in [others("1h", "/ok"), others("0s", "/fail")] {
        let path = "/v1/tasks:batch?namespace=other";
        browser.request(Method::POST, path, batch).await.expect("it answers");
    }
    let soon = json!({"id": "soon", "schedule": {"after": "2h"}, "callback": {"url": sink.url("/ok")}});
    browser
        .request(Method::POST, "/v1/tasks", soon.to_string())
        .await
        .expect("it answers");
    shows(&mut browser, "/failed?namespace=other", "name=\"fire\"").await;
    shows(&mut browser, "/", "/tasks/soon").await;
    shows(&mut browser, "/", "A run of fails failed: HTTP 500").await;
    let shown = shows(&mut browser, "/failed", "name=\"fire\"").await;
    let (_, done) = submit(&mut browser, "/failed", &[("fire", value_of(&shown, "fire"))]).await;
    assert!(page(&mut browser, &done).await.text().contains("Retries started: 1"));
    sink.wait_for("fails", 2).await;

    for path in [
        "/",
        "/tasks",
        "/schedules",
        "/timers",
        "/runs",
        "/calendars",
        "/alerts",
        "/alerts/rule",
        "/search?q=fai",
        "/confirm?what=run+fails",
        "/tasks/fails",
        "/new",
        "/failed",
        "/cluster",
        "/login",
        "/tasks/fails/edit",
        "/forecast",
        "/flows",
        "/tokens",
        "/namespaces",
        "/audit",
        "/tasks/none",
    ] {
        let shown = page(&mut browser, path).await;
        assert_eq!(shown.status.is_success(), path != "/tasks/none", "{path}");
        let policy = shown.headers[CONTENT_SECURITY_POLICY].to_str().expect("text");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
        let text = shown.text();
        for forbidden in ["<script>", "style=\"", "onclick", "javascript:"] {
            assert!(!text.contains(forbidden), "{path} has {forbidden}: {text}");
        }
        for link in text.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(link.starts_with(['/', '#']), "{path}: {link} is on another host");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_has_the_rights_of_its_token() {
    let cluster = Cluster::start(1).await;
    let mut anybody = cluster.client(0);
    let body = r#"{"schedule":{"every":"1h"},"callback":{"url":"http://127.0.0.1:9/"}}"#;
    anybody
        .request(Method::PUT, "/v1/tasks/t", body)
        .await
        .expect("it answers");
    let made = json!({"name": "reader", "scope": "read"}).to_string();
    let made = anybody
        .request(Method::POST, "/v1/tokens", made)
        .await
        .expect("it answers");
    let made: serde_json::Value = serde_json::from_slice(&made.body).expect("JSON");
    let token = made["token"].as_str().expect("a text");
    let (entered, _) = submit(&mut cluster.client(0).with_cookies(""), "/login", &[("token", token)]).await;
    let cookie = entered.headers[SET_COOKIE].to_str().expect("text");
    assert!(cookie.contains("HttpOnly; SameSite=Lax"), "{cookie}");
    let cookie = cookie.split(';').next().expect("a first part");
    let mut reader = cluster.client(0).with_cookies(cookie);
    shows(&mut reader, "/login", "<strong>reader</strong>").await;
    assert_eq!(page(&mut reader, "/tasks/t").await.status, StatusCode::OK);
    let (refused, _) = submit(&mut reader, "/tasks/t", &[("do", "delete")]).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(refused.text().contains("this request needs"), "{}", refused.text());
    let mut old = cluster.client(0).with_cookies("xcron_token=xcron_old");
    assert_eq!(
        page(&mut old, "/").await.status,
        StatusCode::OK,
        "this node needs no token"
    );

    let place = Place::new();
    let node = place.node().argument("--require-token").start().await;
    let mut stranger = node.client().with_cookies("xcron_token=xcron_forged");
    // Just after its start, the node does not know the tokens yet.
    let refused = eventually("the node needs a token", async || {
        let shown = page(&mut stranger, "/").await;
        (shown.status == StatusCode::UNAUTHORIZED).then_some(shown)
    })
    .await;
    assert!(refused.text().contains("action=\"/login\""), "{}", refused.text());
}
