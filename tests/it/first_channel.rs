//! A namespace's first channel hears of its failures without a rule, and hears of each only once. On the test clock.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::failures::Setup;
use crate::harness::eventually;

async fn with_channels(names: &[&str]) -> Setup {
    let setup = Setup::new().await;
    for name in names {
        let url = setup.sink.url(&format!("/ok/{name}"));
        setup.types(&format!("channel set {name} --kind webhook --url {url}"), 0, "");
    }
    setup
}

/// Lets these tasks fail, and returns the task and rule of each event that `channel` gets, once it has `count`.
async fn heard_after_failures(setup: &Setup, tasks: &[&str], channel: &str, count: usize) -> Vec<String> {
    for id in tasks {
        let url = setup.sink.url("/fail/");
        setup.types(
            &format!("task create --id {id} --after 1m --retry none --to {url}"),
            0,
            "",
        );
        setup.advance("2m");
    }

    eventually("the messages", async || {
        setup.advance("1m");
        let mut heard = BTreeSet::new();
        for arrival in setup.sink.arrivals() {
            if arrival.path != format!("/ok/{channel}") {
                continue;
            }
            let message: Value = serde_json::from_slice(&arrival.body).expect("JSON");
            for event in message["events"].as_array().expect("a list") {
                heard.insert(format!("{} by {}", event["task"], message["alert"]).replace('"', ""));
            }
        }
        (heard.len() >= count).then(|| Vec::from_iter(heard))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_channel_hears_of_the_failures_that_no_rule_sends_there_or_ignores() {
    let setup = with_channels(&["chat", "other"]).await;
    setup.types("alert set quiet --task ignored --ignore", 0, "");
    setup.types("alert set narrow --task named --channel chat", 0, "");
    setup.types("alert set feed --channel other", 0, "");

    let heard = heard_after_failures(&setup, &["ignored", "named", "rest"], "chat", 2).await;

    assert_eq!(heard, ["named by narrow", "rest by fallback"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_channel_says_that_it_needs_a_rule() {
    let setup = with_channels(&["chat"]).await;
    let line = format!("channel set pager --kind webhook --url {}", setup.sink.url("/ok/"));
    setup.types(&line, 0, "xcron alert set pager --channel pager");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_for_all_tasks_replaces_the_fallback_rule() {
    let setup = with_channels(&["chat"]).await;
    setup.types("alert show fallback", 0, "chat");

    setup.types("alert set all --channel chat", 0, "");

    setup.types("alert show fallback", 3, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fallback_rule_outlives_its_channel_until_none_is_left() {
    let setup = with_channels(&["old", "new"]).await;

    setup.types("channel delete old", 0, "");
    assert_eq!(heard_after_failures(&setup, &["t"], "new", 1).await, ["t by fallback"]);

    setup.types("channel delete new", 0, "");
    setup.types("alert show fallback", 3, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_the_channel_of_the_fallback_rule() {
    let old = with_channels(&["ops", "billing"]).await;
    old.task("t", crate::failures::daily(), "/ok/").await;
    let new = Setup::new().await;

    old.import_into(&new);

    new.types("alert show fallback", 0, "ops");
}
