//! What a token of one namespace sees and may do by itself, and what it leaves to the others.

use std::fs;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::limits::{FLOW_NAME_BYTES_MAX, FORECAST_TASKS_MAX};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::{Node, Place};

/// The status and the text of an answer.
async fn ask(client: &mut Client, method: Method, path: &str, body: Value) -> (u16, String) {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let reply = client.request(method, path, body).await.expect("it answers");
    (reply.status.as_u16(), reply.text())
}

async fn get(client: &mut Client, path: &str) -> Value {
    let (status, text) = ask(client, Method::GET, path, Value::Null).await;
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

/// An `admin` token of a namespace, named `NAMESPACE-admin`, and a client with it.
async fn admin(node: &Node, namespace: &str) -> (String, Client) {
    let token =
        json!({"name": format!("{namespace}-admin"), "scope": "admin", "namespace": namespace, "expires_in": "1d"});
    let made = call(&mut node.client(), Method::POST, "/v1/tokens", token).await;
    let token = made["token"].as_str().expect("a text");
    (token.to_owned(), node.client().with_token(token))
}

/// Runs a command that must succeed, and returns its output.
fn run(node: &Node, token: &str, line: &str) -> String {
    let line = format!("{line} --api http://{}", node.address());
    let (code, output, errors) = xcron(&line, &[("XCRON_TOKEN", token)]);
    assert_eq!(code, 0, "{line}: {errors}");
    output
}

fn task(id: &str, host: &str, schedule: &Value) -> Value {
    json!({"id": id, "schedule": schedule, "callback": {"url": format!("http://{host}.invalid/")}})
}

async fn create(client: &mut Client, namespace: &str, count: u64, schedule: Value) {
    let tasks = (0..count).map(|number| task(&format!("{namespace}-{number}"), namespace, &schedule));
    let path = format!("/v1/tasks:batch?namespace={namespace}");
    let done = call(client, Method::POST, &path, tasks.collect()).await;
    assert!(!done.to_string().contains("problem"), "{done}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_of_a_namespace_makes_no_token_that_outlives_its_own() {
    let place = Place::new();
    let node = place.node().start().await;
    let (_, mut a) = admin(&node, "a").await;
    let made = call(
        &mut a,
        Method::POST,
        "/v1/tokens",
        json!({"name": "ci", "scope": "admin"}),
    )
    .await;
    let maker = &get(&mut a, "/v1/tokens").await["tokens"][0];
    assert!(
        made["expires_at"].is_string() && made["expires_at"] == maker["expires_at"],
        "{made}"
    );
    let longer = json!({"name": "x", "scope": "read", "expires_in": "2d"});
    assert_eq!(ask(&mut a, Method::POST, "/v1/tokens", longer).await.0, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_of_a_namespace_makes_no_wider_token_and_sets_no_quota() {
    let place = Place::new();
    let node = place.node().start().await;
    let (_, mut a) = admin(&node, "a").await;
    let made = call(
        &mut a,
        Method::POST,
        "/v1/tokens",
        json!({"name": "ci", "scope": "admin"}),
    )
    .await;
    assert_eq!((&made["name"], &made["namespace"]), (&json!("a:ci"), &json!("a")));
    for (token, status) in [
        (json!({"name": "x", "scope": "read", "namespace": "b"}), 422),
        (json!({"name": "b:x", "scope": "read"}), 400),
        (json!({"name": "ci", "scope": "read"}), 409),
        (json!({"name": "a-admin", "scope": "read"}), 409),
        (
            json!({"name": "x", "scope": "read", "expires_in": "1h", "namespace": "a"}),
            201,
        ),
    ] {
        let (found, text) = ask(&mut a, Method::POST, "/v1/tokens", token.clone()).await;
        assert_eq!(found, status, "{token}: {text}");
    }
    for path in ["/v1/namespaces/a", "/v1/namespaces/a?namespace=a", "/v1/default-quota"] {
        assert_eq!(ask(&mut a, Method::PUT, path, json!({})).await.0, 403, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_an_admin_token_names_the_tokens_that_it_may_have_created() {
    let place = Place::new();
    let node = place.node().start().await;
    run(&node, "", "token create earlier --scope read --namespace a");
    let (token, _) = admin(&node, "a").await;
    run(&node, &token, "token create planted --scope write");
    admin(&node, "b").await;

    let (code, _, errors) = xcron(&format!("token revoke a-admin --api {}", node.address()), &[]);
    assert!(code == 0 && errors.contains("which stay valid: a:planted."), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_leaked_token_ends_the_access_that_it_has_passed_on() {
    let place = Place::new();
    let node = place.node().start().await;
    let earlier = run(&node, "", "token create earlier --scope admin --namespace a");
    let (leaked, _) = admin(&node, "a").await;
    let child = run(&node, &leaked, "token create child --scope admin");
    run(&node, child.trim(), "token create grandchild --scope write");
    run(&node, &leaked, "token revoke child");
    admin(&node, "b").await;

    let planned = run(&node, earlier.trim(), "token revoke a-admin --leaked --dry-run");
    assert_eq!(planned, "dry run: would revoke a:grandchild, a-admin\n");

    run(&node, earlier.trim(), "token revoke a-admin --leaked");
    assert_eq!(run(&node, "", "token list -o id"), "b-admin\nearlier\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tokens_of_others_look_like_those_that_do_not_exist() {
    let place = Place::new();
    let node = place.node().start().await;
    let ((token, mut a), (_, mut b)) = (admin(&node, "a").await, admin(&node, "b").await);
    call(
        &mut b,
        Method::POST,
        "/v1/tokens",
        json!({"name": "ci", "scope": "read"}),
    )
    .await;
    call(
        &mut node.client(),
        Method::POST,
        "/v1/tokens",
        json!({"name": "ops", "scope": "read"}),
    )
    .await;
    for name in ["ci", "b:ci", "b-admin", "ops", "nobody", "b:nobody"] {
        let (status, text) = ask(&mut a, Method::DELETE, &format!("/v1/tokens/{name}"), Value::Null).await;
        assert!(
            status == 404 && text.contains(&format!(r#"token \"{name}\" not found"#)),
            "{name}: {text}"
        );
    }
    for name in ["ci", "b-admin", "ops"] {
        run(&node, &token, &format!("token create {name} --scope read"));
    }
    run(&node, &token, "token revoke ci");
    run(&node, &token, "token revoke a:ops");
    assert_eq!(run(&node, &token, "token list -o id"), "a-admin\na:b-admin\n");
    assert_eq!(
        run(&node, "", "token list -o id"),
        "a-admin\na:b-admin\nb-admin\nb:ci\nops\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_of_a_namespace_fetches_its_signing_secrets_and_no_others() {
    let place = Place::new();
    let node = place.node().start().await;
    let (token, mut a) = admin(&node, "a").await;
    let of_file = xcron(
        &format!("secret hook --namespace a --data {}", place.data().display()),
        &[],
    )
    .1;
    assert!(of_file.starts_with("whsec_"), "{of_file}");
    assert_eq!(run(&node, &token, "secret hook"), of_file);
    assert_eq!(run(&node, "", "secret hook --namespace a"), of_file);
    let page = a
        .request(Method::POST, "/tokens", "sign_with=hook")
        .await
        .expect("it answers");
    assert!(page.text().contains(of_file.trim()), "{}", page.text());
    let mut operates = node
        .client()
        .with_token(run(&node, &token, "token create x --scope operate").trim());
    assert_eq!(
        ask(&mut operates, Method::GET, "/v1/secrets/hook", Value::Null).await.0,
        403
    );
    assert_eq!(
        ask(&mut a, Method::GET, "/v1/secrets/hook?namespace=b", Value::Null)
            .await
            .0,
        403
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_sees_its_own_quota_forecast_and_export_and_nothing_else() {
    let place = Place::new();
    let node = place.node().set("groups", 2).start().await;
    let mut all = node.client();
    let teams = [("shop", 3), ("default", 5), ("shop-b", 7)];
    for (name, count) in teams {
        create(&mut all, name, count, json!({"after": "1h"})).await;
        let path = format!("/v1/flows/{name}-flow/pause?namespace={name}");
        call(&mut all, Method::POST, &path, json!({})).await;
        run(
            &node,
            "",
            &format!("namespace set {name} --pending 100 --attempts-per-second {count}"),
        );
    }
    run(&node, "", "namespace set-default --callbacks-in-flight 4321");
    // What is cached for the cluster must not be shown to a team.
    assert_eq!(get(&mut all, "/v1/forecast?cached=true").await["fires"], 15);
    for (name, count) in &teams[..2] {
        let (token, mut team) = admin(&node, name).await;
        let forecast = get(&mut team, "/v1/forecast?cached=true").await;
        assert_eq!(
            (&forecast["fires"], &forecast["estimated"]),
            (&json!(count), &json!(false))
        );
        let own = &get(&mut team, &format!("/v1/namespaces/{name}")).await;
        assert_eq!(own["effective"]["attempts_per_second"], *count);
        assert_eq!(own["effective"]["callbacks_in_flight"], 4321);
        assert_eq!(
            ask(&mut team, Method::GET, "/v1/namespaces/shop-b", Value::Null)
                .await
                .0,
            403
        );
        let export = run(&node, &token, "export --all");
        assert_eq!(export.lines().count() as u64, count + 2, "{export}");
        assert_eq!(run(&node, "", &format!("export --all --namespace {name}")), export);
        let mut seen = vec![
            export,
            run(&node, &token, "forecast"),
            run(&node, &token, "namespace list"),
        ];
        for path in ["/forecast", "/namespaces", "/tokens"] {
            let (status, page) = ask(&mut team, Method::GET, path, Value::Null).await;
            assert_eq!(status, 200, "{page}");
            seen.push(page);
        }
        for text in seen {
            assert!(text.contains(name) && !text.contains("shop-b"), "{text}");
        }
        // A cursor that points among the ids of another namespace.
        let (_, forged) = ask(&mut team, Method::GET, "/v1/export?cursor=0-7a", Value::Null).await;
        assert!(!forged.contains("shop-b"), "{forged}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_forecast_of_a_large_namespace_is_estimated_from_a_sample() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let (mut all, count) = (node.client(), 10 * FORECAST_TASKS_MAX);
    // Each in a minute of its own, so that only the sample makes it an estimate.
    let tasks = (0..count).map(|number| {
        task(
            &format!("t{number}"),
            "a",
            &json!({"after": format!("{}m", 10 + number % 1_000)}),
        )
    });
    call(&mut all, Method::POST, "/v1/tasks:batch?namespace=a", tasks.collect()).await;
    let forecast = get(&mut all, "/v1/forecast?namespace=a").await;
    assert_eq!(
        (&forecast["fires"], &forecast["estimated"]),
        (&json!(count), &json!(true))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_of_a_namespace_has_its_schedules_and_its_latest_timers() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let mut all = node.client();
    for (namespace, prefix, count, schedule) in [
        ("default", "early", 5_000, json!({"after": "9h"})),
        ("default", "late", 5_000, json!({"after": "48h"})),
        ("default", "minutely", 1, json!({"cron": "* * * * *"})),
        ("small", "early", 750, json!({"after": "9h"})),
        ("small", "minutely", 2, json!({"cron": "* * * * *"})),
    ] {
        let tasks = (0..count).map(|number| task(&format!("{prefix}{number}"), "a", &schedule));
        call(
            &mut all,
            Method::POST,
            &format!("/v1/tasks:batch?namespace={namespace}"),
            tasks.collect(),
        )
        .await;
    }
    for (namespace, schedules, timers) in [("default", 1, 5_000), ("small", 2, 750)] {
        let forecast = get(&mut all, &format!("/v1/forecast?namespace={namespace}")).await;
        let fires = forecast["fires"].as_u64().expect("a count");
        assert_eq!(forecast["minutes"][60], schedules);
        assert!(
            fires.abs_diff(timers + schedules * 1_440) < timers / 5,
            "{namespace}: {fires}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_that_has_its_share_of_flows_leaves_others_able_to_pause_one() {
    let place = Place::new();
    let node = place.node().start().await;
    let ((_, mut a), (_, mut b)) = (admin(&node, "a").await, admin(&node, "b").await);
    for number in 0..250 {
        call(
            &mut a,
            Method::PUT,
            &format!("/v1/flows/f{number}"),
            json!({"rate": "1/s"}),
        )
        .await;
    }
    let (status, text) = ask(&mut a, Method::POST, "/v1/flows/more/pause", Value::Null).await;
    assert!(status == 409 && text.contains("its limit of 250 flows"), "{text}");
    call(&mut a, Method::POST, "/v1/flows/f0/pause", json!({})).await;
    call(&mut b, Method::POST, "/v1/flows/billing/pause", json!({})).await;
    call(
        &mut node.client(),
        Method::POST,
        "/v1/flows/more/pause?namespace=a",
        json!({}),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_of_a_flow_is_limited_unless_it_is_stored_or_imported() {
    let place = Place::new();
    let node = place.node().start().await;
    let (_, mut a) = admin(&node, "a").await;
    let host = |bytes: usize| "x".repeat(bytes - "http://".len());
    let path = |bytes: usize, rest: &str| format!("/v1/flows/http%3A%2F%2F{}{rest}", host(bytes));
    let (most, rate) = (FLOW_NAME_BYTES_MAX, json!({"rate": "1/s"}));
    call(&mut a, Method::PUT, &path(most, ""), rate.clone()).await;
    for path in [
        path(most + 1, ""),
        path(10 * most, ""),
        path(most + 1, "?imported=true"),
    ] {
        let (status, text) = ask(&mut a, Method::PUT, &path, rate.clone()).await;
        assert!(status == 400 && text.contains("at most 2048 bytes"), "{text}");
    }
    let name = format!("http://{}", host(10 * most));
    let line = json!({"v": 1, "flow": {"namespace": "a", "name": name, "rate": "1/s", "paused": {"note": "old"}}});
    fs::write(place.path("export"), line.to_string()).expect("written");
    run(&node, "", &format!("import {}", place.path("export").display()));
    assert_eq!(get(&mut a, &path(10 * most, "")).await["paused"]["note"], "old");
    call(&mut a, Method::POST, &path(10 * most, "/resume"), json!({})).await;
    call(&mut a, Method::PUT, &path(10 * most, ""), json!({})).await;
    assert_eq!(
        get(&mut a, "/v1/flows").await["flows"].as_array().map(Vec::len),
        Some(1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_quotas_are_exported_imported_and_restored() {
    let places = [(); 3].map(|()| Place::new());
    let from = places[0].node().set("groups", 2).start().await;
    run(&from, "", "namespace set a --callbacks-in-flight 3");
    let form = "name=*&pending=7&attempts_per_second=5";
    from.client()
        .request(Method::POST, "/namespaces", form)
        .await
        .expect("it answers");
    let (export, backup) = (places[0].path("export"), places[0].path("backup"));
    fs::write(&export, run(&from, "", "export --all")).expect("written");
    run(&from, "", &format!("backup create {}", backup.display()));
    let imported = places[1].node().set("groups", 2).start().await;
    run(&imported, "", &format!("import {}", export.display()));
    let (code, _, errors) = xcron(
        &format!(
            "backup restore {} --data {}",
            backup.display(),
            places[2].data().display()
        ),
        &[],
    );
    assert_eq!(code, 0, "{errors}");
    let restored = places[2].node().set("groups", 2).start().await;
    let wanted = json!({"pending": 7, "creates_per_second": null, "task_bytes": null, "attempts_per_second": 5, "callbacks_in_flight": 3});
    for node in [imported, restored] {
        let shown = eventually("the directory is read", async || {
            let (status, text) = ask(&mut node.client(), Method::GET, "/v1/namespaces/a", Value::Null).await;
            serde_json::from_str::<Value>(&text).ok().filter(|_| status == 200)
        });
        assert_eq!(shown.await["effective"], wanted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_quota_holds_in_the_whole_cluster() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    let later = json!({"after": "1h"});
    create(&mut client, "full", 30, later.clone()).await;
    call(&mut client, Method::PUT, "/v1/default-quota", json!({"pending": 30})).await;
    call(
        &mut client,
        Method::PUT,
        "/v1/namespaces/own",
        json!({"pending": 1_000}),
    )
    .await;
    let mut number = 0;
    let refused = eventually("a create is refused", async || {
        number += 1;
        let task = task(&format!("t{number}"), "a", &later);
        let (status, text) = ask(&mut client, Method::POST, "/v1/tasks?namespace=full", task).await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        (status == 429).then_some(text)
    });
    assert!(refused.await.contains("quota_exceeded"));
    assert!(number < 30, "the tasks of all nodes count: {number}");
    create(&mut client, "own", 100, later).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_directory_is_out_of_date_says_so() {
    let mut cluster = Cluster::start(3).await;
    cluster.at_rest().await;
    let mut client = cluster.client(0);
    let is_reported = async |client: &mut Client| {
        get(client, "/v1/cluster").await["problems"]
            .to_string()
            .contains("may be stale")
    };
    assert!(!is_reported(&mut client).await);
    cluster.kill(1);
    cluster.kill(2);
    eventually("the status, the metric and the log have it", async || {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let is_logged = cluster.log_of(0).contains("cached directory may be stale");
        (is_logged && is_reported(&mut client).await && client.count("xcron_directory_age_seconds").await >= 30)
            .then_some(())
    })
    .await;
    cluster.restart(1).await;
    eventually("it is confirmed again", async || {
        (!is_reported(&mut client).await).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_changes_nothing_else_than_it_names() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    run(&node, "", "token create ci --scope read");
    for line in [
        "token revoke ci#2",
        "namespace set shop#2 --pending 5",
        "namespace set-default --namespace shop --pending 5",
    ] {
        let (code, _, errors) = xcron(&format!("{line} --api {}", node.address()), &[]);
        assert_eq!(code, 2, "{line}: {errors}");
    }
    assert_eq!(get(&mut node.client(), "/v1/tokens").await["tokens"][0]["name"], "ci");
    assert!(get(&mut node.client(), "/v1/namespaces/shop").await["effective"]["pending"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn explanations_and_the_audit_log_name_the_values_of_limits() {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    run(
        &node,
        "",
        "namespace set shop --attempts-per-second 7 --callbacks-in-flight 3",
    );
    run(&node, "", "flow set billing --rate 9/m --namespace shop");
    let (mut client, later) = (node.client(), task("t", "shop.test", &json!({"after": "9h"})));
    call(&mut client, Method::POST, "/v1/tasks?namespace=shop", later).await;
    let told = get(&mut client, "/v1/tasks/t/explain?namespace=shop").await.to_string();
    assert!(
        told.contains("at most 7/s") && told.contains("at most 3 at a time"),
        "{told}"
    );
    let audit = get(&mut client, "/v1/audit").await.to_string();
    assert!(
        audit.contains(r#"attempts_per_second\":7"#) && audit.contains("9/m"),
        "{audit}"
    );
}
