//! Sets up what the load of `runs.rs` needs in the directory: channels, alert rules, and the flow of long jobs.

use hyper::Method;
use serde_json::{Value, json};

use crate::history::runs::{JOB_FLOW, JOB_FLOW_CONCURRENCY, WATCHED};
use crate::stage::{Client, Stage};

/// Number of its client.
const CLIENT: usize = 61;
/// Name, `digest` and channels of each rule.
const RULES: [(&str, &str, &[&str]); 2] = [("prompt", "1s", &["pager"]), ("summary", "15s", &["pager", "chat"])];
/// Most attempts of one write.
const TRIES_MAX: usize = 30;
/// Time until every node knows the flow's limit, in milliseconds.
const KNOWN_MS: u64 = 2_500;

/// The cluster must have no faults yet.
pub async fn set_up(stage: &Stage) {
    let mut client = stage.client(CLIENT, 0);
    for channel in ["pager", "chat"] {
        let body = json!({ "kind": "webhook", "url": format!("http://{channel}.test/") });
        put(stage, &mut client, &format!("/v1/channels/{channel}"), &body).await;
    }
    for (rule, digest, channels) in RULES {
        let body = json!({
            "match": { "labels": { WATCHED.0: WATCHED.1 } },
            "channels": channels,
            "when": { "failed": {}, "skipped": true, "running_longer_than": "6s" },
            "digest": digest,
        });
        put(stage, &mut client, &format!("/v1/alerts/{rule}"), &body).await;
        let pairs = channels.iter().map(|channel| (rule.to_owned(), (*channel).to_owned()));
        stage.recorder.lock().runs.subscriptions.extend(pairs);
    }
    // A rule that ignores all tasks removes the first channel's fallback rule, and keeps no other rule from reporting.
    put(
        stage,
        &mut client,
        "/v1/alerts/others",
        &json!({ "channels": [], "when": { "ignore": true } }),
    )
    .await;
    let body = json!({ "concurrency": JOB_FLOW_CONCURRENCY });
    put(stage, &mut client, &format!("/v1/flows/{JOB_FLOW}"), &body).await;
    stage.sleep_ms(KNOWN_MS).await;
}

pub(super) async fn put(stage: &Stage, client: &mut Client, path: &str, body: &Value) {
    let mut response = None;
    for _ in 0..TRIES_MAX {
        response = client.ask_for(Method::PUT, path, body.to_string()).await;
        if response.as_ref().is_some_and(|response| response["code"].is_null()) {
            return;
        }
        stage.sleep_ms(500).await;
    }
    stage.demand(false, &format!("{path} can be written: {response:?}"));
}
