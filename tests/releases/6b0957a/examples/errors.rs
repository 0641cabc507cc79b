//! What to do after each kind of error.
//!
//! With or without a node: `cargo run -p xcron-client --example errors`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use xcron_client::types::problem::Code;
use xcron_client::types::v1::{Callback, Schedule, TaskSpec};
use xcron_client::{Client, Error, Result};

pub async fn run(client: &Client, cron: &str) -> String {
    let task = TaskSpec::new(Schedule::cron(cron), Callback::new("http://127.0.0.1:9000/report"));
    match client.tasks().create(&task.with_id("report")).await {
        Ok(task) => format!("created {}", task.id),
        // Match on `problem.code`, which is stable. The wording of `problem.detail` may change.
        Err(Error::Rejected { problem, .. }) => match problem.code {
            Code::IdTaken => "another task has this id".to_owned(),
            code => format!("rejected as {code}: {}", problem.detail),
        },
        Err(Error::NotSent { .. }) => "no node is reachable; nothing was created".to_owned(),
        // The client has used up its retries, and the task may or may not exist. Repeating the request with
        // `.idempotency_key(key)` applies it exactly once.
        Err(Error::Unknown { idempotency_key, .. }) => format!("unknown; repeat with {idempotency_key:?}"),
        Err(error) => error.to_string(),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::new("127.0.0.1:8000")?;
    for cron in ["0 25 * * *", "0 6 * * *", "0 7 * * *"] {
        println!("{}", run(&client, cron).await);
    }
    Ok(())
}
