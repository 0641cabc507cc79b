//! Tokens are made and revoked while one node is cut off. The others follow within seconds. The one that is cut off accepts what it
//! knows for some minutes, and then no token at all.

use hyper::Method;
use serde_json::Value;
use xcron_types::limits::DIRECTORY_STALE_MS_MAX;

use crate::stage::{Client, Stage, once};

/// The time in which a node that is not cut off learns of a change.
const KNOWN_MS: u64 = 3_000;
const TASK: &str = r#"{"schedule":{"after":"9h"},"callback":{"url":"http://ok.test/"}}"#;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 0);
    let far = stage.now_secs() + 50_000;
    client.create_surely(once("common", far, "http://ok.test/")).await;
    let reader = make(&mut client, r#"{"name":"reader","scope":"read"}"#).await;
    let biller = make(&mut client, r#"{"name":"biller","scope":"write","namespace":"billing"}"#).await;
    stage.sleep_ms(KNOWN_MS).await;
    for node in 0..3 {
        client.turn_to(node);
        client.token = Some(reader.clone());
        stage.demand(code(&mut client, Method::GET, "/v1/tasks", "").await.is_null(), "a reader reads");
        let refused = code(&mut client, Method::PUT, "/v1/tasks/a", TASK).await;
        stage.demand(refused == "not_allowed", "a reader does not write");
        client.token = Some(biller.clone());
        let foreign = code(&mut client, Method::PUT, "/v1/tasks/a?namespace=default", TASK).await;
        stage.demand(foreign == "not_allowed", "a token of one namespace does not write into another");
        // `common` is a task of the namespace `default`.
        let own = code(&mut client, Method::DELETE, "/v1/tasks/common", "").await;
        stage.demand(own == "task_not_found", "it may write into its own, which has other tasks");
    }
    client.token = None;
    let cut_off = stage.dice("cut off").index(3);
    stage.isolate(&[cut_off]);
    stage.sleep_ms(KNOWN_MS).await;
    client.turn_to(stage.others(cut_off)[0]);
    let mut tries = 0;
    // The directory may need a new leader, and the first try may have been done.
    loop {
        let told = code(&mut client, Method::DELETE, "/v1/tokens/reader", "").await;
        if told.is_null() || told == "token_not_found" {
            break;
        }
        tries += 1;
        stage.demand(tries < 5, "the token is revoked without the third node");
        stage.sleep_ms(1_000).await;
    }
    stage.sleep_ms(KNOWN_MS).await;
    client.token = Some(reader);
    for node in stage.others(cut_off) {
        client.turn_to(node);
        let refused = code(&mut client, Method::GET, "/v1/whoami", "").await;
        stage.demand(refused == "unauthorised", "a revoked token is refused");
    }
    client.turn_to(cut_off);
    stage.sleep_ms(DIRECTORY_STALE_MS_MAX).await;
    let refused = code(&mut client, Method::GET, "/v1/whoami", "").await;
    stage.demand(refused == "unavailable", "a node that is cut off accepts no token for ever");
    client.token = None;
    stage.recover(15_000).await;
    client.token = Some(biller);
    client.turn_to(cut_off);
    stage.demand(code(&mut client, Method::GET, "/v1/whoami", "").await.is_null(), "it accepts tokens again");
}

/// Makes a token.
async fn make(client: &mut Client, body: &str) -> String {
    let made = client.send(Method::POST, "/v1/tokens", body.to_owned()).await;
    let made = made.expect("a cluster at rest answers");
    made["token"].as_str().expect("it has the token").to_owned()
}

/// The `code` of a problem; null after a success.
async fn code(client: &mut Client, method: Method, path: &str, body: &str) -> Value {
    let answer = client.send(method, path, body.to_owned()).await;
    answer.map_or(Value::Bool(false), |answer| answer["code"].clone())
}
