//! A price change at 08:00:00 sharp, corrected before it is due.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example price_change`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use serde_json::json;
use xcron_client::types::json::Timestamp;
use xcron_client::types::v1::{Callback, Schedule, TaskInfo, TaskSpec};
use xcron_client::{BoxError, Client};

/// A row of the shop's database, and the body of a callback.
#[derive(Clone, Copy, Debug, serde::Deserialize)]
pub struct Price {
    pub price: u32,
    /// Orders the price changes: a price that takes effect later has a higher version.
    pub version: u64,
}

/// Handles the callback: stores the new price only if its version is higher. Callbacks are not ordered, so a retry of
/// the change at 08:00 may arrive after the change at 08:05.
pub fn on_price(stored: &mut Price, new: Price) {
    // UPDATE prices SET price = $1, version = $2 WHERE sku = $3 AND version < $2
    if stored.version < new.version {
        *stored = new;
    }
}

pub async fn run(client: &Client, url: &str) -> Result<TaskInfo, BoxError> {
    let from: Timestamp = "2100-01-01T08:00:00+08:00".parse()?;
    let (schedule, version) = (Schedule::at(from), from.as_millis());
    // Each price change has its own task id, so that scheduling another change, say for 08:05, does not replace this
    // one.
    let id = format!("price-4711-{version}");
    let callback = Callback::new(url).with_body(json!({"sku": 4711, "price": 99, "sale": true, "version": version}));
    let change = TaskSpec::new(schedule, callback);
    client.tasks().put(&id, &change).await?;

    // Correct the price by reading the task, changing it and writing it back. If somebody else writes in between,
    // `if_match` makes the write fail as `outdated`.
    let mut task = client.tasks().get(&id).await?;
    // With its higher version, the correction wins even if the first price is already on its way.
    task.definition.callback.body = Some(json!({"sku": 4711, "price": 89, "version": version + 1}).into());
    let correction = client.tasks().put(&task.id, &task.definition);
    correction.if_match(task.revision).await?;

    // Now that the correction is stored, xcron starts no further callback with the old price.
    Ok(client.tasks().get(&id).await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let task = run(&Client::new("127.0.0.1:8000")?, "http://127.0.0.1:9000/price").await?;
    let due = task.next_due_at.ok_or("the task has no next run")?;
    println!("revision {} runs at {due}", task.revision);
    Ok(())
}
