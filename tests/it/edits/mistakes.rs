//! A callback that would certainly send the wrong text is refused by every kind of write, except an import.

use hyper::Method;
use serde_json::{Value, json};

use super::Shop;
use crate::test_clock::client_of;

const WRONG_WEEK: &str = "http://127.0.0.1:9/?week={{due:%Y-W%V}}";
const ADVICE: &str = "use %G with %V";

fn weekly(id: &str, url: &str) -> Value {
    json!({"id": id, "schedule": {"every": "7d"}, "callback": {"url": url}})
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_adds_a_year_that_does_not_fit_the_week() {
    let shop = Shop::open().await;
    shop.send(Method::POST, "tasks", weekly("old", "http://127.0.0.1:9/"))
        .await;

    let without_id = json!({"schedule": {"every": "7d"}, "callback": {"url": WRONG_WEEK}});
    for (method, path, body) in [
        (Method::POST, "/v1/tasks", weekly("new", WRONG_WEEK)),
        (Method::POST, "/v1/tasks:batch", json!([weekly("new", WRONG_WEEK)])),
        (Method::PUT, "/v1/tasks/old", without_id),
        (Method::PATCH, "/v1/tasks/old", json!({"callback": {"url": WRONG_WEEK}})),
    ] {
        let reply = client_of(&shop.node).request(method, path, body.to_string()).await;
        let text = String::from_utf8_lossy(&reply.expect("a response").body).into_owned();
        assert!(text.contains("bad_template") && text.contains(ADVICE), "{path}: {text}");
    }
}
