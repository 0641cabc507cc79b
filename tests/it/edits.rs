//! An edit changes only what was meant, and says what else it has changed. On the test clock.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_client::TestNode;
use xcron_types::clock::{AdvanceRequest, ClockAttempt};

use crate::flows::call;
use crate::harness::command::xcron;
use crate::harness::sink::Sink;
use crate::test_clock::{client_of, start};

mod mistakes;
mod named_fields;
mod past_runs;
mod random_edits;
mod resources;
mod tasks;

mod long {
    mod bulk;
    pub mod every_state;
    mod random_moves;
    mod revisions;
    mod run_body;
}

struct Shop {
    node: TestNode,
    sink: Sink,
}

impl Shop {
    async fn open() -> Self {
        Self {
            node: start(),
            sink: Sink::start().await,
        }
    }

    async fn send(&self, method: Method, path: &str, body: Value) -> Value {
        call(&mut client_of(&self.node), method, &format!("/v1/{path}"), body).await
    }

    /// Sends a request that may be refused, and returns the code of its problem, or `None`.
    async fn refusal(&self, method: Method, path: &str, body: Value) -> Option<String> {
        let mut client = client_of(&self.node);
        let reply = client.request(method, &format!("/v1/{path}"), body.to_string()).await;
        let response: Value = serde_json::from_slice(&reply.expect("a response").body).expect("JSON");
        response["code"].as_str().map(str::to_owned)
    }

    async fn get(&self, path: &str) -> Value {
        self.send(Method::GET, path, Value::Null).await
    }

    /// Puts a fresh definition of a timer for 30 minutes, with `fields` in place of its own.
    async fn put(&self, id: &str, fields: Value) -> Value {
        let mut task = json!({"schedule": {"after": "30m"}, "callback": {"url": self.sink.url("/ok")}});
        for (name, value) in fields.as_object().expect("an object") {
            task[name] = value.clone();
        }
        self.send(Method::PUT, &format!("tasks/{id}"), task).await
    }

    async fn advance(&self, minutes: u64) -> Vec<ClockAttempt> {
        // The sink never reports the end of a job.
        let advance = AdvanceRequest {
            by: Some(Duration::from_mins(minutes).into()),
            to: None,
            wait: Some(Duration::ZERO.into()),
        };
        self.node.advance_with(&advance).await.expect("the clock moves")
    }

    /// Runs a command that must exit with `code`, and print `part` on either stream.
    #[track_caller]
    fn types(&self, line: &str, code: i32, part: &str) {
        self.types_with_token("", line, code, part);
    }

    #[track_caller]
    fn types_with_token(&self, token: &str, line: &str, code: i32, part: &str) {
        let (exit, output, errors) = xcron(line, &[("XCRON_API", self.node.url()), ("XCRON_TOKEN", token)]);
        let text = output + &errors;
        assert!(exit == code && text.contains(part), "{line}: {exit} {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_definition_restarts_a_countdown_and_says_so() {
    let shop = Shop::open().await;
    shop.put("t", json!({"delivery": "at_least_once"})).await;

    shop.advance(20).await;
    let moved = shop.put("t", json!({"delivery": "at_least_once", "name": "a"})).await;
    assert_eq!(
        moved["notes"],
        json!(["This write moves the next run from 2027-01-01 00:30:00 UTC to 2027-01-01 00:50:00 UTC."])
    );

    shop.advance(40).await;
    assert_eq!(
        shop.put("t", json!({})).await["notes"],
        json!([
            "This write removes `name`.",
            "This write schedules the finished task again, for 2027-01-01 01:30:00 UTC."
        ])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_patch_sets_an_anchor_only_where_one_is_allowed() {
    let shop = Shop::open().await;
    for is_fixed_delay in [false, true] {
        shop.put("t", json!({"schedule": {"every": "1h", "fixed_delay": is_fixed_delay}}))
            .await;

        let patch = json!({"schedule": {"every": "2h", "start_at": "2100-01-01T00:00:00Z"}});
        shop.send(Method::PATCH, "tasks/t", patch).await;
        let task = shop.send(Method::GET, "tasks/t", Value::Null).await;
        assert_eq!(task["schedule"]["anchor"].is_null(), is_fixed_delay, "{task}");
    }
}
