//! Runs the migration guide's container recipe unchanged, against a real node.
//!
//! The test stands in for Kubernetes: Linux namespaces provide the image's `/srv`, the Services' names and process 1,
//! and the manifest provides the command, the variables and the probes.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::namespace;
use crate::harness::node::Place;
use crate::worker::container::has_pid_namespaces;
use crate::worker::fixture::{AS_PROCESS_1, Worker};

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/doc/guides/migrate/kubernetes.md");
const DATABASE_URL: &str = "postgres://shop:hunter2@db/shop";
/// Creates what the recipe takes for granted: host names, the chart's certificate, and the job's program.
const SURROUNDINGS: &str = r#"
    mount -t tmpfs none /srv
    cd /srv
    echo '127.0.0.1 xcron.xcron.svc report.shop.svc.cluster.local' > hosts
    mount --bind hosts /etc/hosts
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out ca.crt -subj /CN=xcron \
        -addext subjectAltName=DNS:xcron.xcron.svc -addext basicConstraints=CA:FALSE -config /dev/null
    printf '#!/bin/sh\necho "reading $DATABASE_URL"\n' > report
    chmod +x report
"#;

/// Returns each part of `text` that follows `start`, up to `end`.
fn between<'t>(text: &'t str, start: &str, end: &str) -> Vec<&'t str> {
    let parts: Vec<_> = text
        .split(start)
        .skip(1)
        .filter_map(|rest| rest.split(end).next())
        .collect();
    assert!(!parts.is_empty(), "the recipe lacks {start:?}");
    parts
}

fn shell(script: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_xcron")).with_file_name("");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("set"));
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env_clear().env("PATH", path);
    shell
}

fn run_as_operator(script: &str) -> String {
    let variables = [
        ("XCRON_API", "https://xcron.xcron.svc:8000"),
        ("XCRON_CA_FILE", "/srv/ca.crt"),
    ];
    let output = shell(script).envs(variables).output().expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn start_container(place: &Place, manifest: &str) -> Worker {
    let command = between(manifest, "command: [", "]")[0].replace(',', "");
    let mut container = shell(&format!("exec {AS_PROCESS_1} {command}"));

    for variable in manifest.lines().filter(|line| line.contains("secretKeyRef")) {
        let value = match between(variable, "key: ", "}")[0] {
            "webhook" => run_as_operator("xcron secret http://report.shop.svc.cluster.local:8700"),
            "database" => DATABASE_URL.to_owned(),
            key => panic!("the Secret has no key {key}"),
        };
        container.env(between(variable, "name: ", ",")[0], value);
    }
    Worker::spawn(place, &mut container)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_container_recipe_runs_as_written() {
    let test = "worker::recipe::the_container_recipe_runs_as_written";
    let is_hidden_by_mount = Path::new(env!("CARGO_BIN_EXE_xcron")).starts_with("/srv");
    if is_hidden_by_mount || Command::new("openssl").arg("version").output().is_err() {
        return namespace::not_run(test, "needs openssl, and a build directory outside /srv");
    }

    let needs = "needs user, mount and network namespaces (unshare -rmn), and ip";
    if !has_pid_namespaces(test) || !namespace::is_inside(&["--map-root-user", "--mount", "--net"], test, needs) {
        return;
    }

    let guide = fs::read_to_string(GUIDE).expect("readable");
    let recipe = guide.as_str();
    run_as_operator(SURROUNDINGS);
    fs::write("/srv/jobs.toml", between(recipe, "```toml\n", "```")[0]).expect("writable");

    let place = Place::new();
    let launch = place
        .node()
        .listen(([127, 0, 0, 1], 8_000).into())
        .set_text("tls_cert_file", "/srv/ca.crt")
        .set_text("tls_key_file", "/srv/tls.key")
        .set_text("allowed_hosts", "xcron.xcron.svc")
        .set_text("fire.allow_targets", between(recipe, "allowTargets: [", "]")[0]);
    let _node = launch.start().await;

    let manifest = between(recipe, "```yaml\n", "```")[0];
    let worker = start_container(&place, manifest);
    for port in between(manifest, " port: ", "}")
        .into_iter()
        .chain(between(manifest, "{port: ", "}"))
    {
        assert_eq!(port, worker.address.port().to_string());
    }
    for path in between(manifest, "httpGet: {path: ", ",") {
        assert_eq!(worker.probe(path).await, 200);
    }

    let output = run_as_operator(between(recipe, "```sh\n", "```")[0]);
    let line = "reading postgres://shop:***@db/shop";
    assert!(output.contains(line), "{output}");
    worker.logs(line).await;
}
