//! `update` of flows, quotas, channels and alert rules.

use futures_util::future::join_all;

use super::*;
use crate::harness::command::TeamTokens;

async fn shop_with_chat() -> Shop {
    let shop = Shop::open().await;
    shop.send(
        Method::PUT,
        "channels/chat",
        json!({"kind": "webhook", "url": shop.sink.url("/ok")}),
    )
    .await;
    shop
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_changes_one_field_and_a_reset_undoes_it() {
    let shop = shop_with_chat().await;
    let settings = async |path: &str| {
        let mut resource = shop.get(path).await;
        // A namespace's usage appears a moment after its quota.
        resource["pending"].take();
        resource
    };

    for (path, set, flags, option, value) in [
        ("flows/f", "flow set f", "--rate 5/s", "concurrency", "7"),
        (
            "namespaces/n",
            "namespace set n",
            "--creates-per-second 5",
            "task-bytes",
            "7",
        ),
        (
            "default-quota",
            "namespace set-default",
            "--pending 5",
            "task-bytes",
            "7",
        ),
        (
            "channels/chat",
            "channel set chat",
            "--kind webhook",
            "sign-with",
            "shop",
        ),
        (
            "alerts/all",
            "alert set all",
            "--channel chat --digest 5m",
            "no-success-for",
            "26h",
        ),
    ] {
        shop.types(&format!("{set} {flags}"), 0, "");
        let before = settings(path).await;

        let update = set.replace("set", "update");
        let note = format!("{}`", option.replace('-', "_"));
        shop.types(&format!("{update} --{option} {value}"), 0, "");
        shop.types(&format!("{set} {flags} --dry-run"), 0, &note);
        shop.types(&format!("{update} --reset {option}"), 0, &note);

        assert_eq!(settings(path).await, before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_of_different_fields_all_count() {
    let shop = Shop::open().await;
    let limits = ["pending", "creates_per_second", "task_bytes", "attempts_per_second"];

    join_all(limits.map(|limit| shop.send(Method::PATCH, "namespaces/n", json!({limit: 7})))).await;

    let quota = &shop.get("namespaces/n").await["quota"];
    assert!(limits.iter().all(|limit| quota[limit] == 7), "{quota}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_update_does_not_extend_a_teams_rule_to_the_cluster() {
    let shop = shop_with_chat().await;
    let team = TeamTokens::new(shop.node.url()).operate;
    shop.types("alert set operator --channel chat --label a=b", 0, "");
    shop.types_with_token(&team, "alert set wide --channel chat", 0, "");
    shop.types_with_token(&team, "alert set narrow --channel chat --label a=b", 0, "");
    shop.types("alert update wide --cluster", 2, "a team's rule");

    for (rule, covers_cluster) in [("operator", true), ("wide", false), ("narrow", false)] {
        shop.types(&format!("alert update {rule} --late 5m --reset label"), 0, "");

        // Only a rule that covers the cluster can stop doing so.
        let path = format!("alerts/{rule}?dry_run=true");
        let preview = shop
            .send(Method::PATCH, &path, json!({"when": {"cluster": false}}))
            .await;
        assert_eq!(
            preview["notes"].to_string().contains("no longer"),
            covers_cluster,
            "{rule}"
        );
    }
}
