//! `xcron setup` and `xcron join`, without systemd. scripts/deployed.sh runs them from the package.

mod later;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use tokio::process::{Child, Command};

use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

struct Machine(Place);

impl Machine {
    fn file(&self, name: &str) -> String {
        self.0.path("etc").join(name).display().to_string()
    }

    fn run(&self, line: &str) -> (i32, String) {
        let (code, out, errors) = xcron(line, &[("XDG_CONFIG_HOME", &self.0.path("home").to_string_lossy())]);
        (code, out + &errors)
    }

    fn install(&self, line: &str, wanted: i32) -> String {
        let (code, said) = self.run(&format!(
            "{line} --directory {} --data {}",
            self.file(""),
            self.0.data().display()
        ));
        assert_eq!(code, wanted, "{said}");
        said
    }

    fn serve(&self) -> Child {
        Command::new(env!("CARGO_BIN_EXE_xcron"))
            .args(["serve", "--config", &self.file("node.toml")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts")
    }
}

/// An address that no other test uses, because the peers' port is not chosen freely.
fn host(number: u8) -> String {
    format!("127.77.{}.{number}", std::process::id() % 250)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_machines_become_a_cluster_with_tls_and_tokens() {
    let [first, second] = [(); 2].map(|()| Machine(Place::new()));
    first.install(&format!("setup --backup none {0} {1} --host {0}", host(1), host(2)), 0);
    second.install(&format!("join {} --host {}", first.file("join.json"), host(2)), 0);
    let certificate = fs::read(second.file("node.pem")).expect("there");
    second.install("setup --renew", 0);
    assert_ne!(fs::read(second.file("node.pem")).expect("there"), certificate);
    let _nodes = [first.serve(), second.serve()];
    let job = "task create --id clearing --after 1h --to https://192.0.1.1/ --job-timeout 2h";
    eventually("the second node takes a job", async || {
        (second.run(job).0 == 0).then_some(())
    })
    .await;
    eventually("the first node has it", async || {
        (first.run("task show clearing").0 == 0).then_some(())
    })
    .await;
    assert_eq!(
        first
            .run(&format!(
                "task list --api https://{}:8000 --ca-file {}",
                host(2),
                first.file("ca.pem")
            ))
            .0,
        6
    );
    for name in ["secret", "node.key", "authority.key", "join.json"] {
        assert_eq!(
            fs::metadata(first.file(name)).expect("there").permissions().mode() & 0o077,
            0,
            "{name}"
        );
    }
}

#[test]
fn nothing_is_overwritten_and_a_failure_leaves_nothing_behind() {
    for name in ["secret", "join.json"] {
        let machine = Machine(Place::new());
        fs::create_dir(machine.file("")).expect("writable");
        fs::write(machine.file(name), "mine").expect("writable");
        assert!(
            machine
                .install(&format!("setup --backup none {}", host(3)), 4)
                .contains(name)
        );
        assert_eq!(fs::read_to_string(machine.file(name)).expect("there"), "mine");
        assert_eq!(
            [machine.0.path("etc"), machine.0.data()].map(|path| fs::read_dir(path).expect("there").count()),
            [1, 0]
        );
    }
}

#[test]
fn setup_and_join_say_whether_their_build_is_unoptimised() {
    let [first, second] = [(); 2].map(|()| Machine(Place::new()));

    let setup = first.install(&format!("setup --backup none {}", host(20)), 0);
    let join = second.install(&format!("join {} --host {}", first.file("join.json"), host(21)), 0);

    for said in [setup, join] {
        assert_eq!(said.contains("unoptimised build"), cfg!(debug_assertions), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn join_warns_of_a_missing_zone_and_of_one_that_differs_only_in_case() {
    let first = Machine(Place::new());
    first.install(&format!("setup --backup none {} --zone east", host(4)), 0);
    let join = |flag: &str| {
        Machine(Place::new()).install(&format!("join {} --host {}{flag}", first.file("join.json"), host(5)), 0)
    };
    assert!(join("").contains("has no --zone"));
    assert!(join(" --zone East").contains("only in letter case"));
    let is_about_the_node = |line: &str| line.contains("warning") && !line.contains("unoptimised build");
    assert!(!join(" --zone east").lines().any(is_about_the_node));

    // A running cluster knows better than the join file.
    let settings = fs::read_to_string(first.file("node.toml")).expect("there");
    fs::write(first.file("node.toml"), settings.replace(r#""east""#, r#""west""#)).expect("writable");
    let _node = first.serve();
    eventually("join compares with the running node", async || {
        join(" --zone West").contains("only in letter case").then_some(())
    })
    .await;
}

#[test]
fn a_damaged_join_file_is_named_as_such() {
    let first = Machine(Place::new());
    first.install(&format!("setup --backup none {}", host(8)), 0);
    let path = first.file("join.json");
    let whole = fs::read_to_string(&path).expect("there");
    for (damaged, code) in [
        (whole[..whole.len() / 2].to_owned(), 2),
        (whole.replace("CERTIFICATE-----\\nMI", "CERTIFICATE-----\\nAA"), 2),
        (whole.replace("KEY-----\\nMI", "KEY-----\\n"), 2),
        // A changed secret may also be a rotated one, so it only gets a warning.
        (whole.replace(r#""secret": ""#, r#""secret": "x"#), 0),
    ] {
        fs::write(&path, damaged).expect("writable");
        let said = Machine(Place::new()).install(&format!("join {path} --host {}", host(9)), code);
        assert!(said.contains("join file") && said.contains("is damaged"), "{said}");
    }
}

#[test]
fn setup_says_that_it_changes_the_current_profile() {
    let said = Machine(Place::new()).install(&format!("setup --backup none {}", host(22)), 0);

    let notice = format!("your commands now go to https://{}:8000", host(22));
    assert!(said.contains(&notice), "{said}");
}

#[test]
fn setup_needs_a_choice_of_backup_and_of_its_key() {
    for (flags, advice) in [
        ("", "--backup none"),
        (" --backup s3://bucket/xcron", "--backup-key-file"),
    ] {
        let machine = Machine(Place::new());

        let said = machine.install(&format!("setup {}{flags}", host(23)), 2);

        assert!(said.contains(advice), "{said}");
        assert!(!machine.0.path("etc").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_checks_the_key_of_a_pager_first_and_sends_it_a_test_alert() {
    let (machine, pager) = (Machine(Place::new()), Sink::start().await);
    let line = format!(
        "setup {} --backup none --allow-targets 127.0.0.1 --chat pagerduty --chat-url-env URL --chat-secret-env KEY \
         --directory {} --data {}",
        host(40),
        machine.file(""),
        machine.0.data().display()
    );
    let (home, url) = (machine.0.path("home").display().to_string(), pager.url("/accept/"));
    let set_up = |key: &str| xcron(&line, &[("XDG_CONFIG_HOME", &home), ("URL", &url), ("KEY", key)]);

    let (code, _, errors) = set_up("short");
    assert!(code == 2 && errors.contains("--chat-secret-env"), "{errors}");
    assert!(!machine.0.path("etc").exists());

    let (code, _, errors) = set_up(&"k".repeat(32));
    assert_eq!(code, 0, "{errors}");
    let event: serde_json::Value = serde_json::from_slice(&pager.arrivals()[0].body).expect("JSON");
    assert_eq!(event["payload"]["summary"], "xcron: test message");
}

#[test]
fn every_machine_gets_the_operators_backup_key() {
    let [first, second] = [(); 2].map(|()| Machine(Place::new()));
    let (backup, key_file) = (first.0.path("backup"), first.0.path("my.key"));
    let key = xcron("key generate", &[]).1;
    fs::write(&key_file, &key).expect("writable");

    let flags = format!("--backup {} --backup-key-file {}", backup.display(), key_file.display());
    first.install(&format!("setup {} {flags}", host(24)), 0);
    second.install(&format!("join {} --host {}", first.file("join.json"), host(25)), 0);

    for machine in [first, second] {
        assert_eq!(fs::read_to_string(machine.file("backup.key")).expect("there"), key);
    }
}

#[test]
fn every_machine_learns_that_the_backup_has_no_key() {
    let [first, second] = [(); 2].map(|()| Machine(Place::new()));
    let flags = format!("--backup {} --backup-key-file none", first.0.path("backup").display());

    first.install(&format!("setup {} {flags}", host(26)), 0);
    second.install(&format!("join {} --host {}", first.file("join.json"), host(27)), 0);

    for machine in [first, second] {
        let variables = fs::read_to_string(machine.file("follow.env")).expect("there");
        let is_choice = |line: &str| line.starts_with("XCRON_BACKUP_KEY_FILE=") && line.contains("none");
        assert!(variables.lines().any(is_choice), "{variables}");
        assert!(!machine.0.path("etc/backup.key").exists());
    }
}
