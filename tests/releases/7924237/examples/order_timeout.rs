//! An order that is released after 30 minutes, unless it is paid.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example order_timeout`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::time::Duration;

use serde_json::json;
use xcron_client::types::problem::Code;
use xcron_client::types::task::{Callback, NewTask, Schedule};
use xcron_client::{Client, Result};

/// The id names the order, so a repeated call never creates a second task.
pub async fn on_order(client: &Client, order: u32, url: &str) -> Result<()> {
    let callback = Callback::new(url).with_body(json!({ "order": order }));
    let timeout = NewTask::new(Schedule::after(Duration::from_mins(30)), callback);
    client.create_task(&timeout.with_id(format!("order-{order}"))).await?;
    Ok(())
}

/// No callback starts after this returns. One that has started may still arrive, so the receiver must check the order's state.
pub async fn on_payment(client: &Client, order: u32) -> Result<()> {
    match client.delete_task(&format!("order-{order}")).await {
        Err(error) if error.code() != Some(&Code::TaskNotFound) => Err(error),
        _ => Ok(()),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::new("127.0.0.1:8000")?;
    on_order(&client, 1, "http://127.0.0.1:9000/release").await?;
    on_payment(&client, 1).await?;
    println!("order 1 is paid, and its timeout is deleted");
    Ok(())
}
