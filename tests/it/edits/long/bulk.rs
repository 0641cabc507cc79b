//! `xcron task move` and `xcron task update-many`.

use crate::edits::*;
use crate::harness::command::TeamTokens;

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_runs_reach_the_new_host_under_their_old_ids() {
    let shop = Shop::open().await;
    let new = Sink::start().await;
    let cases = [
        ("waiting", "/fail", "persistent"),
        ("delayed", "/closed", "persistent"),
        ("failed", "/fail", "none"),
    ];
    for (id, path, retry) in cases {
        shop.put(id, json!({"retry": retry, "callback": {"url": shop.sink.url(path)}}))
            .await;
    }
    shop.advance(34).await;

    shop.types(
        &format!("task move {} {} --yes", shop.sink.url(""), new.url("/ok")),
        0,
        "1 task (failed): Failed and waiting runs",
    );
    shop.types("task retry failed", 0, "");
    shop.advance(1).await;

    for (id, ..) in cases {
        let ids: Vec<_> = new.of(id).into_iter().map(|arrival| arrival.fire).collect();
        assert_eq!(ids, [shop.sink.of(id).remove(0).fire], "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_headers_move_only_with_the_consent_of_an_admin() {
    let shop = Shop::open().await;
    let new = Sink::start().await;
    let team = TeamTokens::new(shop.node.url());
    for id in ["kept", "renewed"] {
        shop.put(
            id,
            json!({"callback": {"url": shop.sink.url("/ok"), "headers": {"x-api-key": "old"}}}),
        )
        .await;
    }

    let command = format!("task move {} {} --yes", shop.sink.url(""), new.url(""));
    let renewal = r#"--prefix renewed --patch {"callback":{"headers":{"x-api-key":"new"}}}"#;
    shop.types(&command, 1, "0 tasks done, 2 refused");
    shop.types_with_token(
        &team.operate,
        &format!("{command} --send-secrets"),
        6,
        "scope \"admin\"",
    );
    shop.types_with_token(&team.write, &format!("{command} {renewal}"), 0, "1 task done");
    shop.types(&format!("{command} --send-secrets"), 0, "1 task done");

    shop.advance(31).await;
    assert_eq!(new.of("kept")[0].headers["x-api-key"], "old");
    assert_eq!(new.of("renewed")[0].headers["x-api-key"], "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_names_what_it_leaves_behind() {
    let shop = Shop::open().await;
    let old = shop.sink.url("");
    shop.put("clearing", json!({"owner": "repo"})).await;
    shop.types(&format!("flow set {old} --rate 5/s"), 0, "");

    let command = format!("task move {old} {}", Sink::start().await.url(""));
    shop.types(&format!("{command} --owner repo --dry-run"), 0, " --rate 5/s`");
    shop.types(&format!("{command} --yes"), 1, "1 task (clearing): Not changed");
    shop.types(&format!("{command} --owner repo --yes"), 0, "1 task done");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_patch_reaches_only_the_selected_tasks() {
    let shop = Shop::open().await;
    shop.put("a", json!({"name": "n", "labels": {"team": "a"}})).await;
    shop.put("b", json!({"name": "n"})).await;

    shop.types(
        r#"task update-many --label team=a --patch {"name":null} --yes"#,
        0,
        "1 task (a): This write removes `name`.",
    );

    assert_eq!(shop.get("tasks/a").await["name"], Value::Null);
    assert_eq!(shop.get("tasks/b").await["name"], "n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_update_is_refused_before_it_starts() {
    let shop = Shop::open().await;
    let mut client = client_of(&shop.node);
    let old = shop.sink.url("");
    let reviewed =
        json!({"filter": {}, "action": "update", "update": {"from": old, "to": shop.sink.url("/a")}, "dry_run": true});
    let preview = shop.send(Method::POST, "tasks:bulk", reviewed).await;

    for (update, reason) in [
        (json!({"patch": {"name": "n"}}), "must select"),
        (json!({"patch": {"schedule": {"after": "1s"}}}), "keeps due times"),
        (json!({"patch": {"callback": {"url": "shop"}}}), "bad_url"),
        (json!({"from": old}), "needs both"),
        (json!({"from": old, "to": "shop"}), "bad_url"),
        (json!({"from": old, "to": shop.sink.url("/?a=1")}), "no query"),
        (json!({"from": old, "to": shop.sink.url("/b")}), "repeat the dry run"),
    ] {
        let body = json!({"filter": {}, "action": "update", "update": update, "confirm": preview["confirm"]});
        let reply = client
            .request(Method::POST, "/v1/tasks:bulk", body.to_string())
            .await
            .expect("a response");
        assert!(
            reply.status.is_client_error() && reply.text().contains(reason),
            "{}",
            reply.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_command_fails_if_a_task_is_refused() {
    let shop = Shop::open().await;
    shop.put("job-plain", json!({})).await;
    let daily = json!({"cron": "0 1 * * *", "timezone": "UTC"});
    shop.put("job-clearing", json!({"schedule": daily, "period": {"unit": "day"}}))
        .await;

    shop.types("task run --prefix job- --yes", 1, "1 task done, 1 refused");
}
