//! An order that is released after 30 minutes, unless it is paid. The timer's callback only prompts a check; the
//! order's state in the database decides whether it is released.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example order_timeout`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::collections::HashMap;
use std::time::Duration;

use serde_json::json;
use xcron_client::types::v1::{Callback, Schedule, TaskSpec};
use xcron_client::{Client, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Open,
    Paid,
    Released,
}

/// Stands in for a database table of orders. With a real database, replace each use of this map with the single SQL
/// statement in the comment above that use, so that the change is atomic.
pub type Orders = HashMap<u32, State>;

/// Opens an order with a 30-minute timer. The timer is created first, so that a crash can leave a timer without an
/// order, but never an order without a timer.
pub async fn on_order(client: &Client, orders: &mut Orders, order: u32, url: &str) -> Result<()> {
    let callback = Callback::new(url).with_body(json!({ "order": order }));
    let timeout = TaskSpec::new(Schedule::after(Duration::from_mins(30)), callback);
    // The task's id contains the order number, so a repeated call never creates a second task.
    client
        .tasks()
        .create(&timeout.with_id(format!("order-{order}")))
        .await?;
    // INSERT INTO orders VALUES ($1, 'open') ON CONFLICT DO NOTHING
    orders.entry(order).or_insert(State::Open);
    Ok(())
}

/// Marks the order as paid. Returns `false` if the order is unknown or already released; the caller must then refuse or
/// refund the payment.
pub async fn on_payment(client: &Client, orders: &mut Orders, order: u32) -> bool {
    // UPDATE orders SET state = 'paid' WHERE id = $1 AND state <> 'released'
    match orders.get_mut(&order) {
        None | Some(State::Released) => return false,
        Some(state) => *state = State::Paid,
    }
    // Deleting the timer only avoids a needless callback, because `on_timeout` leaves a paid order alone. So errors can
    // be ignored.
    drop(client.tasks().delete(&format!("order-{order}")).await);
    true
}

/// Handles the timer's callback: releases the order unless it is paid. An unknown order is stored as released too, so
/// that it cannot be opened after its timer has fired.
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
    // Simulate a callback that was already on its way when the order was paid. The order stays paid.
    on_timeout(&mut orders, 1);
    println!("order 1: {:?}", orders[&1]);
    Ok(())
}
