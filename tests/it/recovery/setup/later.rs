//! Machines that join after the cluster's settings, keys or members have changed.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Machine, host};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

impl Machine {
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect("there")
    }

    fn edit(&self, name: &str, change: impl FnOnce(String) -> String) {
        fs::write(self.file(name), change(self.read(name))).expect("writable");
    }

    async fn until_it_says(&self, line: &str, part: &str) -> (i32, String) {
        eventually(&format!("'{line}' says {part:?}"), async || {
            tokio::time::sleep(Duration::from_millis(300)).await;
            Some(self.run(line)).filter(|(_, said)| said.contains(part))
        })
        .await
    }

    /// Saves a current join file, and returns its path and content.
    async fn print_join_file(&self) -> (String, Value) {
        let line = format!("setup --print-join-file --directory {}", self.file(""));
        let (_, said) = self.until_it_says(&line, "authority_key").await;
        let file: Value = serde_json::Deserializer::from_str(&said)
            .into_iter()
            .next()
            .expect("printed")
            .expect("JSON");
        fs::write(self.file("current.json"), file.to_string()).expect("writable");
        (self.file("current.json"), file)
    }
}

fn machines<const COUNT: usize>() -> [Machine; COUNT] {
    [(); COUNT].map(|()| Machine(Place::new()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_machine_gets_the_current_settings_and_becomes_a_report_origin() {
    let ([first, later, spare], sink) = (machines(), Sink::start().await);
    first.install(
        &format!("setup --backup none {} --allow-targets 127.0.8.0/24", host(10)),
        0,
    );
    first.edit("node.toml", |text| {
        text.replace("127.0.8.0/24", "127.0.0.1") + "fire.timeout_ms = \"2s\"\n"
    });
    let _first = first.serve();
    first.until_it_says("check --ready", "OK").await;
    let join = |number| format!("join {} --host {}", first.file("join.json"), host(number));
    assert!(later.install(&join(11), 0).contains("took the current settings"));
    let settings = later.read("node.toml");
    assert!(
        settings.contains("127.0.0.1/32") && settings.contains("fire.timeout_ms = 2000"),
        "{settings}"
    );

    later.edit("node.toml", |text| text + "fire.deny_targets = \":25\"\n");
    let mut node = later.serve();
    // Just after a start, the difference is only a note, so the exit code says nothing about it.
    let (_, said) = first.until_it_says("check", "disagree on fire.deny_targets").await;
    assert!(said.contains(&format!("on {}", host(11))), "{said}");

    let origins = format!("https://{}:8000,https://{}:8000", host(10), host(11));
    eventually("a job may report to both nodes", async || {
        first.run(&format!(
            "task create --after 1s --job-timeout 1h --to {}",
            sink.url("/ok/job")
        ));
        tokio::time::sleep(Duration::from_secs(1)).await;
        sink.arrivals()
            .into_iter()
            .find(|arrival| arrival.headers["xcron-report-origins"] == origins)
    })
    .await;
    assert_eq!(later.print_join_file().await.1["hosts"], json!([host(10), host(11)]));

    node.kill().await.expect("it runs");
    assert!(
        spare
            .install(&format!("{} --replace {}", join(12), host(10)), 4)
            .contains("is running")
    );
    spare.install(&format!("{} --replace unknown", join(12)), 3);
    spare.install(&format!("{} --replace {}", join(12), host(11)), 0);
    assert!(spare.read("node.toml").contains(&format!("name = \"{}\"", host(11))));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_current_join_file_works_after_the_keys_have_changed() {
    let [first, later] = machines();
    first.install(&format!("setup --backup none {}", host(13)), 0);
    for name in ["secret", "header-keys", "backup.key"] {
        fs::write(first.file(name), first.run("key generate").1).expect("writable");
    }
    let watchdog = "watchdog_url = \"http://127.0.0.1:9/hidden\"\n";
    first.edit("node.toml", |text| {
        format!("{text}{watchdog}header_key_file = {:?}\n", first.file("header-keys"))
    });
    let _node = first.serve();
    first.until_it_says("token whoami", "admin").await;
    let join = |file: &str| format!("join {file} --host {}", host(14));
    assert!(
        later
            .install(&join(&first.file("join.json")), 6)
            .contains("--print-join-file")
    );

    // Remove the user's home directory, with any saved login: the cluster secret alone must be enough to print a join
    // file.
    fs::remove_dir_all(first.0.path("home")).expect("there");
    let (path, mut file) = first.print_join_file().await;
    later.install(&join(&path), 0);
    for name in ["secret", "header-keys", "backup.key"] {
        assert_eq!(later.read(name), first.read(name), "{name}");
    }
    assert!(later.read("node.toml").contains(watchdog));

    file["header_keys"] = Value::Null;
    fs::write(&path, file.to_string()).expect("writable");
    assert!(later.install(&join(&path), 2).contains("header_key_file"));
}

#[tokio::test(flavor = "multi_thread")]
async fn join_can_be_repeated_until_the_node_is_in_a_cluster() {
    let [lost, new] = machines();
    lost.install(&format!("setup --backup none {}", host(15)), 0);
    let join = |number| format!("join {} --host {}", lost.file("join.json"), host(number));
    let said = new.install(&join(16), 0);
    assert!(
        said.contains("using the settings in the join file") && said.contains("--hosts"),
        "{said}"
    );
    let mut node = new.serve();
    new.until_it_says("check --ready", "waiting for a cluster").await;
    assert!(new.install(&join(17), 4).contains("stop it first"));
    node.kill().await.expect("it runs");

    let (before, taken) = (
        new.read("node.toml"),
        std::net::TcpListener::bind((host(17), 8000)).expect("free"),
    );
    new.install(&join(17), 1);
    assert_eq!(new.read("node.toml"), before);
    drop(taken);

    new.install(&format!("{} --hosts {},{}", join(19), host(18), host(19)), 0);
    assert!(new.read("node.toml").contains(&format!("join = \"{}:8100\"", host(18))));
    let _node = new.serve();
    new.until_it_says("cluster init --no-wait", "initialized cluster").await;
    assert!(new.install(&join(16), 4).contains("has the data of a node"));
}
