//! What a release has stored opens, whole: its data directories, its backups and its exports.
//!
//! `tests/releases` has them, with the answers that the release gave. A new release adds a folder there, and its lines here.

/// Declares a module of tests for each release. A test calls the function of its own name with the named [`Fixture`].
macro_rules! for_each_release {
    ([] $($tests:tt)*) => {};
    ([$module:ident $(, $later:ident)*] $($test:ident: $fixture:literal,)*) => {
        mod $module {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                let test = concat!(module_path!(), "::", stringify!($test)).trim_start_matches("it::releases::");
                let name = concat!(stringify!($module), "/", $fixture).trim_start_matches("of_");
                if let Some(fixture) = super::Fixture::new(test, name) {
                    super::$test(fixture).await;
                }
            }
        )*}
        for_each_release!([$($later),*] $($test: $fixture,)*);
    };
}

/// Declares a module of tests for each fixture. A test calls the function of its own name with its module's `Upgraded` cluster,
/// which the named constructor has started.
macro_rules! for_each_fixture {
    ($($module:ident: $constructor:ident($fixture:literal) { $($test:ident,)* })*) => {$(
        mod $module {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                let test = concat!(module_path!(), "::", stringify!($test)).trim_start_matches("it::releases::");
                if let Some(fixture) = super::Fixture::new(test, $fixture) {
                    super::$test(super::Upgraded::$constructor(fixture).await).await;
                }
            }
        )*}
    )*};
}

mod added;
mod crontab;
mod digests;
mod fixture;
mod histories;
mod installed;
mod ledgers;
mod marks;
mod offline;
mod ongoing;
mod overdue;
mod owed;
mod paged;
mod receiver;
mod rows;
mod timers;
mod usage;
mod worker;

use std::fs;
use std::os::unix::process::ExitStatusExt;

use hyper::Method;
use serde_json::{Value, json};

use crate::harness::client::{CallResult, one_shot};
use crate::harness::command::ends;
use crate::harness::node::Launch;
use crate::harness::{eventually, shim};
use fixture::{Fixture, differences, text_of};

/// Seconds since the Unix epoch, long after every fixture was written.
const FAR_SECS: u64 = 4_000_000_000;

/// Every node gives the saved answers, also after a crash; the cluster takes a write; and its replicas are equal.
async fn opens(test: &str, name: &str) {
    let Some(fixture) = Fixture::new(test, name) else {
        return;
    };
    fixture.unpack(name.split_once('/').expect("a release and a name").1);
    let mut nodes = Vec::new();
    for _ in 0..2 {
        nodes.clear();
        nodes = fixture.start().await;
        for node in &nodes {
            fixture.is_answered_by(node).await;
        }
    }
    if let Some(secret) = fixture.saved["signing_secret_billing"].as_str() {
        ends(&format!("secret billing --secret-file {}", fixture.secret()), 0, secret);
    }
    if fixture.saved["use"].is_object() {
        usage::goes_on(&fixture, &nodes[0], ledgers::Source::Directory).await;
    }
    let mut client = nodes[0].client();
    eventually("a create is acknowledged", async || {
        let task = one_shot("after-the-upgrade", FAR_SECS, "http://127.0.0.1:9/", "{}");
        matches!(client.create(task).await, CallResult::Done(_)).then_some(())
    })
    .await;
    let verify = format!("cluster verify --api {}", nodes[0].address());
    eventually("every replica is intact", async || {
        let (code, report, _) = crate::harness::command::xcron(&verify, &[]);
        assert_ne!(code, 1, "{report}");
        (code == 0).then_some(())
    })
    .await;
}

macro_rules! directories {
    ($($test:ident: $name:literal,)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            let test = concat!(module_path!(), "::", stringify!($test)).trim_start_matches("it::releases::");
            opens(test, $name).await;
        }
    )*};
}

directories! {
    a_stopped_node_of_d25d430_opens: "d25d430/one-clean",
    a_node_of_d25d430_with_a_purged_log_opens: "d25d430/one-purged",
    a_stopped_cluster_of_d25d430_opens: "d25d430/three-clean",
    a_killed_cluster_of_d25d430_opens: "d25d430/three-kill9",
    a_stopped_node_of_0742030_opens: "0742030/one-clean",
    a_stopped_cluster_of_0742030_opens: "0742030/three-clean",
    a_stopped_node_of_7924237_opens: "7924237/one-clean",
    a_killed_cluster_of_7924237_opens: "7924237/three-kill9",
    a_stopped_node_of_359c0a0_opens: "359c0a0/one-clean",
    a_killed_cluster_of_359c0a0_opens: "359c0a0/three-kill9",
    a_stopped_node_of_3fa4523_opens: "3fa4523/one-clean",
    a_killed_cluster_of_3fa4523_opens: "3fa4523/three-kill9",
    a_stopped_node_of_4d078a7_opens: "4d078a7/one-clean",
    a_killed_cluster_of_4d078a7_opens: "4d078a7/three-kill9",
    a_stopped_node_of_b9174d4_opens: "b9174d4/one-clean",
    a_killed_cluster_of_b9174d4_opens: "b9174d4/three-kill9",
}

mod smoke {
    use super::opens;

    directories! {
        a_killed_node_of_d25d430_opens: "d25d430/one-kill9",
        a_killed_node_of_0742030_opens: "0742030/one-kill9",
        a_killed_node_of_7924237_opens: "7924237/one-kill9",
        a_killed_node_of_359c0a0_opens: "359c0a0/one-kill9",
        a_killed_node_of_3fa4523_opens: "3fa4523/one-kill9",
        a_killed_node_of_4d078a7_opens: "4d078a7/one-kill9",
        a_killed_node_of_b9174d4_opens: "b9174d4/one-kill9",
    }
}

for_each_release! {
    [of_359c0a0, of_3fa4523, of_4d078a7, of_b9174d4]
    compressed_tables_are_read: "compressed",
}

/// The release created 1,500 orders, deleted every tenth, and merged its tables into compressed ones.
async fn compressed_tables_are_read(fixture: Fixture) {
    fixture.unpack("compressed");
    let node = &fixture.start().await[0];
    let exported = usage::by_name(&usage::command(&fixture, node, "export --tasks-only"));
    assert_eq!(exported.len(), 1_350);
    for order in (0..1_500).filter(|order| order % 10 != 0) {
        let name = format!(r#"task null "order-{order}""#);
        let body = json!({"order": order, "lines": vec!["one widget, blue"; 60]});
        let due = format!("2036-01-01T00:{:02}:{:02}.000Z", order / 60, order % 60);
        usage::assert_kept(
            &name,
            &json!([{"callback": {"body": body}}, due, true]),
            &exported[&name],
        );
    }
    for (path, status) in [("/v1/tasks/order-700", 404), ("/v1/tasks/order-701", 200)] {
        assert_eq!(usage::call(node.client(), Method::GET, path, "").await[0], status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0742030_is_restored() {
    let Some(mut fixture) = Fixture::new("a_backup_of_0742030_is_restored", "0742030/one-clean") else {
        return;
    };
    fixture.restore("backup");
    let node = fixture.start_restored().await;
    fixture.is_answered_by(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_0742030_is_imported() {
    let Some(fixture) = Fixture::new("an_export_of_0742030_is_imported", "0742030/one-clean") else {
        return;
    };
    let (nodes, file) = (fixture.start().await, fixture.file("export.ndjson"));
    let api = nodes[0].address();
    ends(&format!("import {} --api {api}", file.display()), 0, "");
    let lines = |text: &str| -> Vec<Value> { text.lines().map(|line| line.parse().expect("JSON")).collect() };
    let found = lines(&ends(&format!("export --api {api}"), 0, ""));
    let saved = lines(&fs::read_to_string(file).expect("a fixture"));
    let name = |line: &Value| [&line["namespace"], &line["task"]["namespace"], &line["task"]["id"]].map(Value::clone);
    let mut wrong = Vec::new();
    assert_eq!(found.len(), saved.len());
    // That task is due at an instant that is relative to its import.
    for saved in saved.iter().filter(|line| line["task"]["id"] != "mid-retry") {
        let id = text_of(&saved["task"]["id"]);
        let found = found.iter().find(|line| name(line) == name(saved)).expect(id);
        differences(id, &saved["task"], &found["task"], &mut wrong);
        let [saved, found] = [saved, found].map(|line| {
            let state = &line["state"];
            (&state["next_due_at"], state["paused"].is_null())
        });
        assert_eq!(saved, found, "{id}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

mod campaign {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_crash_at_any_step_of_a_migration_is_harmless() {
        let name = "d25d430/one-kill9";
        let Some(fixture) = Fixture::new("campaign::a_crash_at_any_step_of_a_migration_is_harmless", name) else {
            return;
        };
        let (data, log) = (fixture.place.path("n1"), fixture.place.path("crash.log"));
        let shim =
            shim::build("releases/crash.c", &fixture.place.path("")).expect("the clock has needed a compiler too");
        let mut versions = Vec::new();
        // Up to the first crash after the migration has ended.
        while versions.last() != Some(&(4, false)) {
            fixture.unpack("one-kill9");
            let step = versions.len() + 1;
            let preload = format!("export LD_PRELOAD={} CRASH_AT={step}", shim.display());
            let ended = Launch::new(&data, &log).before(&preload).spawn().ended().await;
            assert_eq!(ended.status.signal(), Some(9), "step {step}: {ended}");
            let (identity, work) = (data.join("identity"), data.join("format1-migration"));
            versions.push((fs::read(identity).expect("there")[0], work.exists()));
            fixture.is_answered_by(&fixture.start().await[0]).await;
            assert!(!work.exists());
            fs::remove_dir_all(&data).expect("removable");
        }
        println!("{versions:?}");
        versions.dedup();
        let phases = [(1, true), (0x81, true), (4, true), (4, false)];
        assert!(versions.ends_with(&phases), "each phase has had a crash");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_say_how_a_directory_of_d25d430_becomes_readable() {
    let name = "d25d430/three-clean";
    let Some(fixture) = Fixture::new("commands_say_how_a_directory_of_d25d430_becomes_readable", name) else {
        return;
    };
    fixture.unpack("three-clean");
    let data = format!("--data {}", fixture.place.path("n2").display());
    let (export, recover) = (
        format!("export {data}"),
        format!("recover --as-sole-voter --yes {data}"),
    );
    let advice = "`xcron serve` migrates it";
    ends(&export, 1, advice);
    ends(&recover, 1, advice);
    ends(&format!("doctor {data}"), 0, advice);
    let rejoining = fixture.launches().remove(1).argument("--rejoin");
    let refused = rejoining.spawn().ended().await;
    assert!(refused.stderr.contains("not set aside"), "{refused}");
    let alone = fixture.launches()[1].spawn();
    let is_migrated = async || alone.stderr().contains("migration finished").then_some(());
    eventually("a node migrates without the others", is_migrated).await;
    alone.kill();
    ends(&export, 0, "last-write");
    ends(&recover, 0, "its only node");
    fixture.is_answered_by(&fixture.launches()[1].start().await).await;
}
