//! Tests what a release's `xcron setup` has written: a node's settings, keys and certificates, and join files.

use std::fs;

use tokio::net::TcpStream;

use super::fixture::{Fixture, text_of};
use super::usage::RECEIVER;
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::{Launch, Node};
use crate::harness::sink::Sink;

const HOST: &str = "127.0.24.1";

for_each_release! {
    [of_3fa4523, of_4d078a7, of_b9174d4]
    an_installed_node_starts_with_its_settings_and_keys: "join",
    a_join_file_and_a_backup_bring_back_the_cluster: "join",
}

/// Replaces `ROOT` by the fixture's directory.
fn with_root(fixture: &Fixture, text: &str) -> String {
    text.replace("ROOT/", &fixture.place.path("").display().to_string())
}

/// Runs a command on the fixture's clock, and returns its output, or its errors if it fails.
fn run(fixture: &Fixture, line: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let home = with_root(fixture, "ROOT/home");
    let variables = [variables, &fixture.clock.variables(), &[("XDG_CONFIG_HOME", &home)]].concat();

    let (code, output, errors) = xcron(&with_root(fixture, line), &variables);
    assert!(!errors.contains("damaged"), "{line}: {errors}");
    if code == 0 {
        Ok(output.trim().to_owned())
    } else {
        Err(errors)
    }
}

fn ask(fixture: &Fixture, line: &str, token: &str) -> Result<String, String> {
    let line = format!("{line} --api https://{HOST}:8000 --ca-file ROOT/etc/ca.pem");
    run(fixture, &line, &[("XCRON_TOKEN", token)])
}

async fn serve(fixture: &Fixture) -> Node {
    let address = format!("{HOST}:8000").parse().expect("an address");
    let launch = Launch::new(&fixture.place.path("n1"), &fixture.place.path("n1.log"))
        .listen(address)
        .argument(&with_root(fixture, "--config=ROOT/etc/node.toml"));

    let node = fixture.clock.before(launch).spawn();
    eventually("the node listens", async || TcpStream::connect(address).await.ok()).await;
    node
}

/// Checks that the release's token is valid, and that the node has the same header key and signing secret.
async fn has_the_same_keys(fixture: &Fixture) {
    let token = text_of(&fixture.saved["token"]);
    let wanted = &fixture.saved["use"];
    let sink = Sink::start_on(RECEIVER).await;

    eventually("a run starts", async || ask(fixture, "task run kept", token).ok()).await;
    let sent = sink.wait_for("kept", 1).await;
    assert_eq!(sent[0].headers["authorization"], text_of(&wanted["header"][0]));
    assert_eq!(
        ask(fixture, "secret shop", token).expect("a secret"),
        wanted["signing_secret"]
    );
}

async fn an_installed_node_starts_with_its_settings_and_keys(fixture: Fixture) {
    fixture.unpack("installed");
    let config = fixture.place.path("etc/node.toml");
    let settings = fs::read_to_string(&config).expect("a fixture");
    fs::write(config, with_root(&fixture, &settings)).expect("writable");

    let _node = serve(&fixture).await;
    has_the_same_keys(&fixture).await;
}

async fn a_join_file_and_a_backup_bring_back_the_cluster(fixture: Fixture) {
    fixture.unpack("join");
    for (file, root) in [("first", "ROOT/first"), ("current", "ROOT")] {
        let join = format!("join ROOT/{file}.json --host {HOST} --zone a --directory {root}/etc --data {root}/n1");
        run(&fixture, &join, &[]).expect("the join file is accepted");
    }
    let settings = fs::read_to_string(fixture.place.path("etc/node.toml")).expect("written");
    let retention = format!("retention_secs = {}", fixture.saved["use"]["retention_secs"]);
    assert!(settings.contains(&retention), "{settings}");

    let _node = serve(&fixture).await;
    let operator = run(&fixture, "token operator --secret-file ROOT/etc/secret", &[]).expect("a token");
    let restore = "cluster init --from-backup ROOT/location --key-file ROOT/etc/backup.key --until latest --groups 4";
    ask(&fixture, restore, &operator).expect("the backup is restored");
    eventually("runs resume", async || {
        ask(&fixture, "cluster resume-runs", &operator).ok()
    })
    .await;

    has_the_same_keys(&fixture).await;
}
