//! Tests the names and policies that a crontab import gives its tasks, and that a later import keeps them.

use std::fs;

use serde_json::{Value, json};

use crate::harness::command::{ends, xcron};
use crate::harness::node::{Node, Place};
use crate::input::{URL, start};

const PAYOUT: &str = "0 1 * * * cd /srv && ./payout\n";

/// A machine with a crontab, and a node to import it into.
struct Machine {
    _node: Node,
    place: Place,
    api: String,
}

impl Machine {
    async fn start() -> Self {
        let place = Place::new();
        let (node, api) = start(&place).await;
        Self {
            _node: node,
            place,
            api,
        }
    }

    /// Imports `text` with the variable `TZ` set to `zone`. Returns the exit code and all output.
    fn import_in(&self, zone: &str, text: &str, flags: &str) -> (i32, String) {
        let file = self.place.path("crontab");
        fs::write(&file, text).expect("writable");

        let line = format!(
            "import --from crontab {} --to {URL} --yes {flags} {}",
            file.display(),
            self.api
        );
        let zones = self.place.path("zoneinfo");
        let (code, output, errors) = xcron(&line, &[("TZ", zone), ("TZDIR", &zones.to_string_lossy())]);
        (code, output + &errors)
    }

    #[track_caller]
    fn import(&self, text: &str, flags: &str) -> String {
        let (code, output) = self.import_in("UTC", text, flags);
        assert_eq!(code, 0, "{output}");
        output
    }

    fn worker_flag(&self) -> String {
        format!("--worker {}", self.place.path("jobs.toml").display())
    }

    /// Installs a zone file (RFC 8536) whose clocks are always eight hours ahead of UTC.
    fn install_zone(&self, name: &str) {
        // Six counts, of which only the time types and the abbreviations' bytes are not zero, and then the offset.
        let numbers = [0, 0, 0, 0, 1, 4, 8 * 3_600].map(u32::to_be_bytes).concat();
        let bytes = [b"TZif".as_slice(), &[0; 16], &numbers, b"\0\0CST\0"].concat();

        let path = self.place.path("zoneinfo").join(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect("writable");
        fs::write(path, bytes).expect("writable");
    }

    fn tasks(&self) -> Vec<Value> {
        let list = ends(&format!("task list -o json {}", self.api), 0, "");
        list.lines()
            .map(|line| serde_json::from_str(line).expect("a task"))
            .collect()
    }

    #[track_caller]
    fn only_task(&self) -> Value {
        let mut tasks = self.tasks();
        assert_eq!(tasks.len(), 1, "{tasks:?}");
        tasks.remove(0)
    }
}

fn policies(task: &Value) -> Value {
    // A response omits the default policy.
    let overlap = task["overlap"].as_str().unwrap_or("queue_one");
    json!([task["name"], overlap, task["overdue_after"], task["health"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn new_tasks_get_names_and_the_printed_policies() {
    let machine = Machine::start().await;
    let output = machine.import(&format!("{PAYOUT}*/5 9-17 * * * nice poll\n"), &machine.worker_flag());
    for part in [
        " payout-",
        "overlap is queue_one",
        "misfire is latest",
        "overdue_after is 1h",
    ] {
        assert!(output.contains(part), "{output}");
    }

    let tasks: Vec<Value> = machine.tasks().iter().map(policies).collect();
    assert!(
        tasks.contains(&json!(["payout", "queue_one", "1h", "scheduled"])),
        "{tasks:?}"
    );
    assert!(
        tasks.contains(&json!(["poll", "queue_one", "15m", "scheduled"])),
        "{tasks:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn chosen_policies_survive_a_later_import() {
    let machine = Machine::start().await;
    let output = machine.import(PAYOUT, "--paused --overlap allow --misfire skip --overdue-after 3h");
    assert!(output.contains("xcron task resume payout-"), "{output}");

    machine.import(&PAYOUT.replace("0 1", "0 2"), "--overlap skip --misfire all");
    assert_eq!(machine.only_task()["misfire"]["policy"], "skip");
    assert_eq!(
        policies(&machine.only_task()),
        json!(["payout", "allow", "3h", "paused"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_writes_neither_tasks_nor_the_worker_file() {
    let machine = Machine::start().await;
    let output = machine.import(PAYOUT, &format!("--dry-run {}", machine.worker_flag()));

    assert!(output.contains(" payout-"), "{output}");
    assert!(machine.tasks().is_empty());
    assert!(!machine.place.path("jobs.toml").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_keeps_the_zone_of_its_first_import_until_one_is_named() {
    let machine = Machine::start().await;
    machine.install_zone("Asia/Shanghai");
    machine.import_in(":Asia/Shanghai", PAYOUT, "");

    machine.import(PAYOUT, "");
    assert_eq!(machine.only_task()["schedule"]["timezone"], "Asia/Shanghai");

    machine.import(PAYOUT, "--timezone Asia/Tokyo");
    assert_eq!(machine.only_task()["schedule"]["timezone"], "Asia/Tokyo");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_that_is_mislabelled_unnamed_or_not_installed_is_asked_for() {
    let machine = Machine::start().await;
    machine.install_zone("Europe/Berlin");

    for zone in ["Europe/Berlin", "CST-8", "Asia/Tokyo"] {
        let (code, output) = machine.import_in(zone, PAYOUT, "");
        assert!(code == 2 && output.contains("pass --timezone"), "{zone}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_script_with_the_same_schedule_gets_its_own_task() {
    let machine = Machine::start().await;
    machine.import(PAYOUT, "");
    machine.import(&PAYOUT.replace("payout", "sitemap"), "--edited");

    assert_eq!(machine.tasks().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_similar_command_replaces_a_task_only_on_request() {
    let machine = Machine::start().await;
    let first = "@daily cd /shop && ./dump orders --full >a.sql";
    machine.import(first, "");

    for (old, new) in [
        ("shop", "blog"),
        ("orders", "users"),
        ("full", "schema"),
        ("a.sql", "b.sql"),
    ] {
        let (code, output) = machine.import_in("UTC", &first.replace(old, new), "");
        assert!(code == 4 && output.contains("--edited"), "{new}: {output}");
    }

    machine.import("@daily dump users", "--edited");
    assert_eq!(machine.only_task()["callback"]["body"]["command"], "dump users");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_of_an_older_release_keeps_its_id_even_without_the_worker_file() {
    // Release 0.4.0 gave this id to `PAYOUT` in Asia/Tokyo.
    let id = "cd-735487a0";
    let machine = Machine::start().await;
    let definition = format!(r#"--cron @daily --tz Asia/Tokyo --overlap allow --to {URL} --body {{"job":"{id}"}}"#);
    ends(&format!("task create --id {id} {definition} {}", machine.api), 0, "");

    machine.import(PAYOUT, &machine.worker_flag());
    let task = machine.only_task();
    assert_eq!(task["id"], id);
    assert_eq!(policies(&task), json!(["payout", "allow", null, "scheduled"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_fails_if_it_leaves_a_job_behind() {
    let machine = Machine::start().await;
    machine.import("MAILTO=\"\"\n0 1 * * * /opt/backup\n", "");

    let (code, output) = machine.import_in("UTC", "0 1 * * * /opt/backup\n@reboot /opt/warm\n", "");

    assert!(code == 1 && output.contains("jobs not imported: 1"), "{code} {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mailto_is_dropped_only_if_an_alert_takes_its_place() {
    let machine = Machine::start().await;
    let text = format!("MAILTO=ops\n{PAYOUT}");

    let (code, output) = machine.import_in("UTC", &text, "");
    assert!(code == 2 && output.contains("xcron channel set"), "{code} {output}");
    assert!(machine.tasks().is_empty());

    ends(
        &format!("channel set chat --kind webhook --url {URL} {}", machine.api),
        0,
        "",
    );
    machine.import(&text, "");
}

impl Machine {
    /// The `strict` of the only job in the worker's file.
    fn strict(&self) -> Option<bool> {
        let text = fs::read_to_string(self.place.path("jobs.toml")).expect("written");
        text.lines()
            .find_map(|line| line.strip_prefix("strict = ")?.parse().ok())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_with_two_meanings_is_asked_about_once() {
    let machine = Machine::start().await;
    let (line, worker) = ("@daily is-holiday || payout\n", machine.worker_flag());

    let (code, output) = machine.import_in("UTC", line, &worker);
    assert!(
        code == 2 && output.contains("line 1: a command before ||"),
        "{code} {output}"
    );
    assert!(machine.tasks().is_empty());

    machine.import(line, &format!("{worker} --no-strict 1"));
    machine.import(line, &worker);
    assert_eq!(machine.strict(), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_job_keeps_its_meaning_until_the_user_changes_it() {
    let machine = Machine::start().await;
    let (line, worker) = ("@daily dump | gzip\n", machine.worker_flag());
    machine.import(line, &worker);
    let file = machine.place.path("jobs.toml");
    let without_strict = fs::read_to_string(&file)
        .expect("written")
        .replace("strict = true\n", "");
    fs::write(&file, &without_strict).expect("writable");

    machine.import(line, &worker);
    assert_eq!(fs::read_to_string(&file).expect("kept"), without_strict);

    machine.import(line, &format!("{worker} --strict 1"));
    assert_eq!(machine.strict(), Some(true));
}
