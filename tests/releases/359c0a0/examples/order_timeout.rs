//! An order that is released after 30 minutes, unless it is paid. The database decides which; the timer only asks.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example order_timeout`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::collections::HashMap;
use std::time::Duration;

use serde_json::json;
use xcron_client::types::task::{Callback, NewTask, RetryPreset, Schedule};
use xcron_client::{Client, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Open,
    Paid,
    Released,
}

/// Stands in for a table. In your database, each use of it must be the one statement in its comment.
pub type Orders = HashMap<u32, State>;

/// The timer comes first: a crash then leaves a timer without an order, and never an order without a timer.
pub async fn on_order(client: &Client, orders: &mut Orders, order: u32, url: &str) -> Result<()> {
    let callback = Callback::new(url).with_body(json!({ "order": order }));
    let timeout = NewTask {
        retry: Some(RetryPreset::Patient.into()),
        ..NewTask::new(Schedule::after(Duration::from_mins(30)), callback)
    };
    // The id names the order, so a repeated call never creates a second task.
    client.create_task(&timeout.with_id(format!("order-{order}"))).await?;
    // INSERT INTO orders VALUES ($1, 'open') ON CONFLICT DO NOTHING
    orders.entry(order).or_insert(State::Open);
    Ok(())
}

/// Returns whether the order is paid. If not, refuse or refund the payment.
pub async fn on_payment(client: &Client, orders: &mut Orders, order: u32) -> bool {
    // UPDATE orders SET state = 'paid' WHERE id = $1 AND state <> 'released'
    match orders.get_mut(&order) {
        None | Some(State::Released) => return false,
        Some(state) => *state = State::Paid,
    }
    // This only saves a callback, so it may fail.
    drop(client.delete_task(&format!("order-{order}")).await);
    true
}

/// The handler of the callback. It records an unknown order too, so that none can be opened after its timer has fired.
pub fn on_timeout(orders: &mut Orders, order: u32) {
    // INSERT INTO orders VALUES ($1, 'released') ON CONFLICT (id) DO UPDATE SET state = 'released' WHERE orders.state = 'open'
    if orders.get(&order) != Some(&State::Paid) {
        orders.insert(order, State::Released);
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let (client, mut orders) = (Client::new("127.0.0.1:8000")?, Orders::new());
    on_order(&client, &mut orders, 1, "http://127.0.0.1:9000/release").await?;
    on_payment(&client, &mut orders, 1).await;
    // A callback that was already on its way changes nothing.
    on_timeout(&mut orders, 1);
    println!("order 1: {:?}", orders[&1]);
    Ok(())
}
