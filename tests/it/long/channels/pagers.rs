//! What pagers get of an outage, and how channels share a rate limit.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::services::Services;
use crate::clock::WrongClock;
use crate::failures::Setup;
use crate::flows::call;
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms, wall_secs};
use xcron_core::features::alerts::rules::home_of;
use xcron_types::id::GroupCount;

/// What each event has done in the pager: `opened`, `repeated`, `resolved` or `dropped`.
async fn effects(services: &Services) -> Vec<String> {
    let events = services.received().await;
    let effects = events.iter().map(|event| event["text"].as_str().expect("a text"));
    effects.map(str::to_owned).collect()
}

fn failing_task(url: &str) -> Value {
    json!({"schedule": {"after": "0s"}, "retry": "none", "callback": {"url": url}})
}

/// Lets minutes pass until the pager has had this many events.
async fn advance_until(setup: &Setup, services: &Services, events: usize) -> Vec<String> {
    eventually("the pager's events", async || {
        setup.advance("1m");
        Some(effects(services).await).filter(|effects| effects.len() >= events)
    })
    .await
}

/// The node that sends the alerts of the namespace `default`.
async fn sender(cluster: &Cluster) -> usize {
    let view = cluster.view(0).await.expect("a view");
    let groups = GroupCount::new(view.groups.len().try_into().expect("few")).expect("valid");
    let home = groups.group_of(home_of("default").shard());
    let group = view.groups.iter().find(|group| group.group == home.0);
    let leader = group.and_then(|group| group.leader.as_ref()).expect("a leader");

    let is_leader = |api| view.node_at(api).is_some_and(|node| node.id == *leader);
    cluster.apis().into_iter().position(is_leader).expect("a member")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_is_one_alert_that_is_resolved_once_although_its_sender_dies() {
    let place = Place::new();
    let Some(services) = Services::chats() else { return };
    let Some(clock) = WrongClock::new(&place, "an_outage_is_one_alert") else {
        return;
    };
    let shop = Sink::start().await;
    let mut cluster = Cluster::start(3).await;
    for index in 0..3 {
        cluster.stop(index).await;
        cluster.spawn_as(index, &clock.before(cluster.launch_again(index)));
        cluster.ready(index).await;
    }
    cluster.at_rest().await;

    // The pager takes the first event, but never replies to it.
    let mut pager = services.chat("pagerduty");
    pager["url"] = format!("{}?silent=first", pager["url"].as_str().expect("a text")).into();
    let mut client = cluster.client(0);
    call(&mut client, Method::PUT, "/v1/channels/pager", pager).await;
    call(
        &mut client,
        Method::PUT,
        "/v1/alerts/all",
        json!({"channels": ["pager"]}),
    )
    .await;
    for order in 0..5 {
        let task = failing_task(&shop.url("/withdrawn/"));
        call(&mut client, Method::PUT, &format!("/v1/tasks/order{order}"), task).await;
    }
    shop.wait_for_count(5).await;
    eventually("the alert", async || effects(&services).await.pop()).await;

    let dead = sender(&cluster).await;
    cluster.kill(dead);
    eventually("the next leader repeats the event", async || {
        (effects(&services).await.len() > 1).then_some(())
    })
    .await;
    cluster.spawn_as(dead, &clock.before(cluster.launch_again(dead)));
    cluster.ready(dead).await;
    cluster.at_rest().await;

    shop.release();
    ends(&format!("task retry --all --api {}", cluster.apis()[0]), 0, "");
    // A recovery must last five minutes, so the clocks of all nodes jump ahead, with pauses for the reviews.
    let began_secs = wall_secs();
    eventually("the alert is resolved", async || {
        clock.set(((wall_secs() - began_secs) / 20 * 240).cast_signed());
        effects(&services).await.contains(&"resolved".to_owned()).then_some(())
    })
    .await;

    let mut effects = effects(&services).await;
    effects.dedup_by(|later, earlier| later == earlier && later == "repeated");
    assert_eq!(effects, ["opened", "repeated", "resolved"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_target_has_an_alert_of_its_own_even_if_the_rule_asks_for_no_incidents() {
    let Some(services) = Services::chats() else { return };
    let setup = Setup::new().await;
    let ledger = Sink::start().await;
    setup.put("channels/pager", services.chat("pagerduty")).await;
    setup.types("alert set all --channel pager --incidents=false", 0, "");
    setup.put("tasks/order", failing_task(&setup.sink.url("/fail/"))).await;
    setup.put("tasks/clearing", failing_task(&ledger.url("/fail/"))).await;
    assert_eq!(advance_until(&setup, &services, 2).await, ["opened", "opened"]);

    setup.types("task delete clearing", 0, "");
    assert_eq!(advance_until(&setup, &services, 3).await[2..], ["resolved"]);

    let events = services.received().await;
    let is_about_clearing = |event: &&Value| event["body"]["payload"]["summary"].to_string().contains("clearing");
    let opened = &events.iter().find(is_about_clearing).expect("an alert")["body"];
    assert_eq!(events[2]["body"]["dedup_key"], opened["dedup_key"]);
    let details = opened["payload"]["custom_details"]["details"].to_string();
    assert!(details.contains("xcron task retry clearing"), "{details}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_gets_the_key_and_the_state_of_each_incident() {
    let setup = Setup::new().await;
    setup.alert(json!({"incidents": true})).await;
    setup.put("tasks/order", failing_task(&setup.sink.url("/fail/"))).await;
    let hears = async |state: &str| {
        eventually(state, async || {
            setup.advance("1m");
            let arrivals = setup.sink.arrivals();
            let bodies = arrivals
                .iter()
                .flat_map(|arrival| serde_json::from_slice::<Value>(&arrival.body));
            let mut incidents = bodies.map(|body| body["incidents"][0].clone());
            incidents.find(|incident| incident["state"] == state)
        })
        .await
    };

    let open = hears("open").await;
    assert!(open["summary"].to_string().contains("order"), "{open}");
    setup.types("task delete order", 0, "");
    assert_eq!(hears("resolved").await["key"], open["key"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_channels_of_all_namespaces_and_nodes_share_the_limit_of_their_robot() {
    const TEAMS: u32 = 20;
    let sink = Sink::start().await;
    let cluster = Cluster::start(3).await;
    let put = async |team: u32, path: &str, body: Value| {
        let path = format!("{path}?namespace=team{team}");
        call(&mut cluster.client(0), Method::PUT, &path, body).await;
    };
    for team in 0..TEAMS {
        put(
            team,
            "/v1/channels/chat",
            json!({"kind": "slack", "url": sink.url("/ok/robot")}),
        )
        .await;
        put(
            team,
            "/v1/alerts/all",
            json!({"channels": ["chat"], "when": {"incidents": false}}),
        )
        .await;
    }

    let began_ms = wall_ms();
    for team in 0..TEAMS {
        put(team, "/v1/tasks/t", failing_task(&sink.url("/fail/"))).await;
    }
    sink.wait_for_count(2 * TEAMS as usize).await;

    // A busy machine can only make this take longer.
    let elapsed = Duration::from_millis(wall_ms() - began_ms);
    assert!(elapsed >= (TEAMS - 1) * Duration::from_secs(1), "{elapsed:?}");
}
