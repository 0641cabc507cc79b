//! A price change at 08:00:00 sharp, corrected before it is due.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example price_change`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use serde_json::json;
use xcron_client::types::task::{Callback, Definition, Schedule};
use xcron_client::types::tasks::Task;
use xcron_client::{BoxError, Client};

pub async fn run(client: &Client, url: &str) -> Result<Task, BoxError> {
    let schedule = Schedule::at("2100-01-01T08:00:00+08:00".parse()?);
    let callback = Callback::new(url).with_body(json!({"sku": 4711, "price": 99, "sale": true}));
    client
        .replace_task("price-4711", &Definition::new(schedule, callback))
        .await?;

    // Read, change, write. If somebody else writes in between, `if_match` makes this fail as `outdated`.
    let mut task = client.get_task("price-4711").await?;
    task.definition.callback.body = Some(json!({"sku": 4711, "price": 89}).into());
    let correction = client.replace_task(&task.id, &task.definition);
    correction.if_match(task.revision).await?;

    // From here on, the old price is never sent.
    Ok(client.get_task("price-4711").await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let task = run(&Client::new("127.0.0.1:8000")?, "http://127.0.0.1:9000/price").await?;
    let due = task.next_due_at.ok_or("the task has no next run")?;
    println!("revision {} runs at {due}", task.revision);
    Ok(())
}
