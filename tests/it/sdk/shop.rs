//! The examples for orders and prices.

use futures_util::TryStreamExt;
use xcron_client::Client;

use crate::harness::node::Place;
use crate::sdk::examples::order_timeout::{Orders, State, on_order, on_payment, on_timeout};
use crate::sdk::examples::price_change::{Price, on_price};
use crate::sdk::{URL, start};

async fn timers(client: &Client) -> Vec<String> {
    let tasks = client.tasks().list().items().map_ok(|task| task.id);
    tasks.try_collect().await.expect("listed")
}

#[tokio::test]
async fn the_first_of_payment_and_timeout_decides_an_order() {
    let (place, mut orders) = (Place::new(), Orders::new());
    let (_node, client) = start(&place).await;
    for order in [1, 1, 2] {
        on_order(&client, &mut orders, order, URL).await.expect("created");
    }
    assert!(on_payment(&client, &mut orders, 1).await);
    on_timeout(&mut orders, 1);
    on_timeout(&mut orders, 2);
    assert!(!on_payment(&client, &mut orders, 2).await);
    assert_eq!(orders, Orders::from([(1, State::Paid), (2, State::Released)]));
    assert_eq!(timers(&client).await, ["order-2"]);
}

#[tokio::test]
async fn no_order_is_open_without_a_timer_to_come() {
    let (place, mut orders) = (Place::new(), Orders::new());
    let (_node, client) = start(&place).await;
    on_order(&client, &mut orders, 1, "no URL").await.expect_err("refused");
    on_timeout(&mut orders, 2);
    on_order(&client, &mut orders, 2, URL).await.expect("created");
    assert_eq!(orders, Orders::from([(2, State::Released)]));
}

#[test]
fn a_retried_price_does_not_replace_a_later_one() {
    let [mut stored, earlier, later] = [(100, 0), (89, 1), (79, 2)].map(|(price, version)| Price { price, version });
    on_price(&mut stored, later);
    on_price(&mut stored, earlier);
    assert_eq!(stored.price, 79);
}
