//! A client's bulk action: the dry run, the confirmation, and the wait for its end. The checks see one call for each task.

use hyper::Method;
use serde_json::{Value, json};

use crate::history::{Call, CallResult};
use crate::stage::client::Client;

/// How often the client looks at the operation, and the pause before each look.
const LOOKS_MAX: usize = 20;
const LOOK_MS: u64 = 50;

impl Client {
    /// Does `action` to the tasks whose ids begin with `prefix`. `calls` has the same as a single call, for each task that there can be.
    pub async fn bulk(&mut self, action: &str, prefix: &str, calls: Vec<Call>) {
        let order = |name: &str, value: Value| {
            json!({"filter": {"id_prefix": prefix}, "action": action, name: value}).to_string()
        };
        let dry_run = self
            .ask_for(Method::POST, "/v1/tasks:bulk", order("dry_run", true.into()))
            .await;
        let Some(dry_run) = dry_run.filter(|answer| answer["count"].as_u64() > Some(0)) else {
            return;
        };
        let from_us = self.stage.now_us();
        let done = self.operate(order("confirm", dry_run["confirm"].clone())).await;
        if done.is_some() {
            self.stage.recorder.lock().answered_bulks.push((self.number, from_us));
        }
        // An operation tells how many tasks it has changed, and not which.
        let result = if done == Some(calls.len() as u64) {
            self.stage.reach("a bulk action was done");
            CallResult::Done
        } else {
            CallResult::Unknown
        };
        for call in calls {
            self.record(call, from_us, result.clone());
        }
    }

    /// The number of changed tasks, if the operation ends soon and has a certain answer for every task that it has found.
    async fn operate(&mut self, order: String) -> Option<u64> {
        let began = self.ask_for(Method::POST, "/v1/tasks:bulk", order).await?;
        let path = format!("/v1/operations/{}", began["id"].as_str()?);
        for _ in 0..LOOKS_MAX {
            self.stage.sleep_ms(LOOK_MS).await;
            let operation = self.ask_for(Method::GET, &path, String::new()).await?;
            if operation["status"] != "running" {
                return operation["done"].as_u64().filter(|_| is_answered(&operation));
            }
        }
        None
    }
}

/// A finished task cannot be changed. Any other refusal counts as no answer.
fn is_answered(operation: &Value) -> bool {
    let errors = operation["errors"].as_array().into_iter().flatten();
    let finished = errors.filter(|error| error["code"] == "finished").count();
    operation["status"] == "done" && operation["refused"] == finished
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_with_an_unserved_task_is_not_answered() {
        let ended = |status: &str, codes: &[&str]| {
            let errors: Vec<Value> = codes.iter().map(|code| json!({"code": code})).collect();
            is_answered(&json!({"status": status, "refused": codes.len(), "errors": errors}))
        };
        assert!(ended("done", &[]) && ended("done", &["finished"]));
        assert!(!ended("done", &["finished", "unavailable"]) && !ended("done", &["unknown"]) && !ended("failed", &[]));
    }
}
