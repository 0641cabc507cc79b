//! The task commands as a script runs them: with their output in a pipe.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Command;

use crate::commands::fixture::Fixture;
use crate::commands::{TARGET, told};
use crate::harness::command::{ends, xcron};

#[test]
fn ls_is_an_alias_of_every_list() {
    for command in ["task", "flow", "namespace", "token", "profile"] {
        let help = |name: &str| xcron(&format!("{command} {name} --help"), &[]);
        assert_eq!(help("ls"), (0, help("list").1, String::new()), "{command}");
    }
}

#[test]
fn tz_and_timezone_are_the_same_flag() {
    for flag in ["--tz", "--timezone"] {
        let next = format!("cron next @daily -n 1 --from 0 {flag} Asia/Tokyo");
        assert_eq!(ends(&next, 0, ""), "54000\n");
        let create = format!("task create --curl --api 127.0.0.1:1 --cron @daily --to {TARGET} {flag} Asia/Tokyo");
        ends(&create, 0, r#""timezone":"Asia/Tokyo""#);
        ends(&format!("task update a {flag} Asia/Tokyo --help"), 0, "Usage");
        ends(&format!("import {flag} Asia/Tokyo --help"), 0, "Usage");
    }
}

#[test]
fn global_flags_have_their_own_heading() {
    let help = ends("task list --help", 0, "");
    let (own, global) = help.split_once("\nGlobal options:\n").expect(&help);
    assert!(own.contains("--limit <") && !global.contains("--limit <"), "{help}");
    for flag in ["--api <", "--output <", "--utc"] {
        assert!(global.contains(flag) && !own.contains(flag), "{flag}: {help}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_piped_table_has_every_column_and_utc_times() {
    let mut xcron = Fixture::start().await;
    xcron.user.variables.push(("COLUMNS", "40".to_owned()));
    xcron.create("a", "");
    let expected = "\
┌────┬─────────┬──────────────────────────┬──────────────────────────┬───────────┬────────┬─────────┬─────────────────────┐
│ id ┆ status  ┆ schedule                 ┆ next due                 ┆ delivered ┆ failed ┆ skipped ┆ callback            │
╞════╪═════════╪══════════════════════════╪══════════════════════════╪═══════════╪════════╪═════════╪═════════════════════╡
│ a  ┆ pending ┆ 2200-01-01T00:00:00.000Z ┆ 2200-01-01T00:00:00.000Z ┆ 0         ┆ 0      ┆ 0       ┆ http://127.0.0.1:9/ │
└────┴─────────┴──────────────────────────┴──────────────────────────┴───────────┴────────┴─────────┴─────────────────────┘
";
    assert_eq!(xcron.ok("task list"), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn list_failed_shows_only_tasks_with_failed_runs() {
    let xcron = Fixture::start().await;
    xcron.create("fine", "");
    xcron.create_in_tokyo("broken");
    xcron.fail("broken").await;
    assert_eq!(xcron.ok("task ls --failed -o id"), "broken\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn show_prints_outcomes_as_text() {
    let xcron = Fixture::start().await;
    xcron.create_in_tokyo("broken");
    xcron.fail("broken").await;
    let shown = xcron.ok("task show broken");
    assert!(
        shown.contains("verdict failed") && shown.contains("T15:00:00.000Z"),
        "{shown}"
    );
    assert!(!shown.contains(['{', '[', '"']), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_create_succeeds_and_says_that_the_task_exists() {
    let xcron = Fixture::start().await;
    let create = format!("task create --id a --every 1h --to {TARGET}");
    let printed = |output: &str| (0, output.to_owned(), String::new());
    assert_eq!(xcron.user.types(&create), printed("created a\n"));
    assert_eq!(xcron.user.types(&create), printed("a already exists\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_is_read_from_a_file_or_standard_input() {
    let xcron = Fixture::start().await;
    let path = xcron.place.path("body.json");
    std::fs::write(&path, "\u{feff}{\"z\": 1.10, \"a\": null}\r\n").expect("a new file");
    xcron.create("file", &format!("--body @{}", path.display()));
    let mut piped = xcron.user.program();
    piped.args([
        "task", "create", "--id", "piped", "--after", "1h", "--to", TARGET, "--body", "@-",
    ]);
    let output = piped.stdin(File::open(&path).expect("the file")).output();
    assert_eq!(told(&output.expect("the program is built")).0, 0);
    for id in ["file", "piped"] {
        let task = xcron.json(id);
        assert!(task.contains(r#""body":{"z": 1.10, "a": null}"#), "{task}");
    }
}

#[test]
fn a_missing_body_file_is_a_usage_error() {
    let create = format!("task create --api 127.0.0.1:1 --after 1h --to {TARGET} --body @missing.json");
    ends(&create, 2, "cannot read missing.json");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_id_is_tried_even_after_a_failure() {
    let xcron = Fixture::start().await;
    xcron.create("a", "");
    xcron.create("b", "");
    for command in [
        "show",
        "pause",
        "resume",
        "touch --after 9h",
        "skip-next",
        "run",
        "delete",
    ] {
        let (code, output, errors) = xcron.user.types(&format!("task {command} a missing b -o id"));
        assert_eq!((code, output.as_str()), (3, "a\nb\n"), "{command}: {errors}");
        assert!(errors.starts_with("xcron: missing: "), "{command}: {errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_ids_exit_with_the_worst_code() {
    let xcron = Fixture::start().await;
    xcron.create("over", "");
    xcron.ok("task skip-next over");
    for ids in ["over missing", "missing over"] {
        assert_eq!(xcron.user.types(&format!("task skip-next {ids}")).0, 4, "{ids}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_idempotency_key_covers_several_ids() {
    let xcron = Fixture::start().await;
    xcron.create("a", "");
    xcron.create("b", "");
    xcron.ok("task pause a b --idempotency-key k");
    assert_eq!(xcron.ok("task list --status paused -o id").lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_would_keep_old_fields_must_be_merged_on_purpose() {
    let xcron = Fixture::start().await;
    xcron.create("a", r#"--body {"day":1,"to":{"x":1,"y":2}}"#);
    let (code, _, errors) = xcron.user.types(r#"task update a --body {"to":{"x":9}}"#);
    assert!(code == 2 && errors.contains("also has day, to.y:"), "{errors}");

    xcron.ok(r#"task update a --merge-body {"to":{"x":9}}"#);
    assert!(xcron.json("a").contains(r#""body":{"day":1,"to":{"x":9,"y":2}}"#));

    xcron.ok(r#"task update a --body {"day":2,"to":null}"#);
    assert!(xcron.json("a").contains(r#""body":{"day":2,"to":null}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_body_drops_the_old_fields_and_keeps_the_countdown() {
    let xcron = Fixture::start().await;
    xcron.ok(&format!(
        r#"task create --id a --after 9h --to {TARGET} --body {{"day":1,"to":{{"x":1}}}}"#
    ));
    let due = |task: &str| serde_json::from_str::<serde_json::Value>(task).expect("JSON")["next_due_at"].take();
    let before = due(&xcron.json("a"));
    xcron.ok(r#"task update a --replace-body {"to":{"y":2}}"#);
    let task = xcron.json("a");
    assert!(task.contains(r#""body":{"to":{"y":2}}"#), "{task}");
    assert_eq!(due(&task), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_body_does_not_overwrite_a_concurrent_update() {
    let xcron = Fixture::start().await;
    xcron.create("a", r#"--body {"old":1}"#);
    // `--curl` separates the command's read from its write.
    let write = xcron.ok(r#"task update a --replace-body {"mine":1} --curl"#);
    xcron.ok(r#"task update a --merge-body {"theirs":1}"#);
    let (_, response, _) = told(&Command::new("sh").args(["-c", &write]).output().expect("sh runs"));
    assert!(response.contains(r#""status":412"#), "{write}: {response}");
    assert!(xcron.json("a").contains(r#""body":{"old":1,"theirs":1}"#));
}

#[test]
fn the_short_help_of_create_fits_one_screen() {
    let help = xcron("task create -h", &[("COLUMNS", "80")]).1;
    assert!(help.lines().count() < 24 && help.contains("--cron <"), "{help}");
    ends("task create --help", 0, "--job-heartbeat");
}

#[test]
fn only_unix_time_that_looks_like_a_date_gets_a_warning() {
    let warns = |at| {
        xcron(&format!("task create --curl --at {at} --to {TARGET}"), &[])
            .2
            .contains("Unix time")
    };
    assert_eq!(["2027040108", "1799107200"].map(warns), [true, false]);
}

#[test]
fn a_period_may_be_spelled_like_any_date() {
    ends(
        "task resolve a --period 2027/3/2 --note x --curl",
        0,
        "/periods/2027-03-02/",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_time_is_in_the_zone_of_the_task() {
    let xcron = Fixture::start().await;
    xcron.create_in_tokyo("a");
    for command in ["pause a --until", "backfill a --from 2026/1/1 --to"] {
        let request = xcron.ok(&format!("task {command} 2100-01-01T09:30 --curl"));
        assert!(request.contains("2100-01-01T00:30:00"), "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_and_retry_select_the_same_failures() {
    let xcron = Fixture::start().await;
    for id in ["first", "second"] {
        xcron.create_in_tokyo(id);
        xcron.fail(id).await;
    }
    xcron.ok("task retry first --dry-run");
    assert_eq!(xcron.ok("runs --failed --task first -o id").lines().count(), 1);
    let selected = xcron.ok("runs --failed --since 1h -o id");
    assert_eq!(selected.lines().count(), 2);
    let retried = xcron.ok("task retry --since 1h -o id");
    assert_eq!(
        retried.lines().collect::<BTreeSet<_>>(),
        selected.lines().collect::<BTreeSet<_>>()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calendar_import_prints_the_dates_that_it_adds_and_removes() {
    let xcron = Fixture::start().await;
    let file = xcron.place.path("holidays.csv");
    std::fs::write(&file, "2100-05-03,May Day").expect("writable");
    xcron.ok("calendar set c --holiday 2099-01-01,2-Jan-2099 --valid-until 2199-12-31");
    let output = xcron.ok(&format!("calendar import c {} --replace", file.display()));
    assert!(
        output.starts_with("+ 2100-05-03 holiday May Day\n- 2099-01-01\n- 2099-01-02\n"),
        "{output}"
    );
}

#[test]
fn secret_asks_the_default_node_if_there_is_no_data_directory() {
    let empty = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
    command
        .env_clear()
        .env("HOME", empty.path())
        .current_dir(&empty)
        .args(["secret", "shop", "--curl"]);
    let (code, request, errors) = told(&command.output().expect("it is built"));
    assert!(
        code == 0 && request.contains("127.0.0.1:8000/v1/secrets/shop"),
        "{request}{errors}"
    );
}
