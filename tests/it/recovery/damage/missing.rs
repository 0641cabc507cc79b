//! A directory that has lost its log, its state or its identity. The offline commands say so, and do not hide it from the next start.

use crate::harness::client::one_shot;
use crate::harness::command::xcron;
use crate::harness::node::Place;

const FAR_SECS: u64 = 4_000_000_000;

/// A killed node with one task, without `name`.
async fn without(name: &str) -> Place {
    let place = Place::new();
    let node = place.node().set("groups", 1).start().await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    node.client().create(task).await.done();
    node.kill();
    std::fs::rename(place.data().join(name), place.path("lost")).expect("it was there");
    place
}

#[tokio::test]
async fn offline_commands_name_what_is_missing_and_do_not_create_it() {
    for name in ["log", "state", "identity"] {
        let place = without(name).await;
        for command in ["export", "recover --as-sole-voter --yes"] {
            let (code, _, error) = xcron(&format!("{command} --data {}", place.data().display()), &[]);
            assert!(
                code == 1 && error.contains(&format!("{name} is missing")),
                "{command}: {code} {error}"
            );
            assert!(!place.data().join(name).exists(), "{command} has made {name}");
        }
    }
}

#[tokio::test]
async fn an_export_without_the_state_has_the_tasks_of_the_log() {
    let place = without("state").await;
    let (_, lines, error) = xcron(&format!("export --data {}", place.data().display()), &[]);
    assert!(lines.contains(r#""kept""#), "{lines} {error}");
}
