//! The task commands on a terminal, which `script` of util-linux provides.

use std::process::{Command, Stdio};

use crate::commands::fixture::Fixture;
use crate::commands::{TARGET, told};
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use xcron_types::text::shell_word;

const LONG_ID: &str = "invoice-reminder-for-customer-7000";

/// A fixture, or `None` if this machine cannot provide a terminal.
async fn start() -> Option<Fixture> {
    let version = Command::new("script").arg("--version").output();
    if !version.is_ok_and(|version| told(&version).1.contains("util-linux")) {
        not_run("a test in a terminal", "needs `script` of util-linux");
        return None;
    }
    Some(Fixture::start().await)
}

/// What a terminal of this width shows of a successful command.
fn screen(xcron: &Fixture, columns: usize, arguments: &str) -> String {
    let program = shell_word(env!("CARGO_BIN_EXE_xcron"));
    let mut script = Command::new("script");
    script.args([
        "-qec",
        &format!("stty cols {columns} rows 24; {program} {arguments}"),
        "/dev/null",
    ]);
    script.env_clear().env("PATH", std::env::var("PATH").expect("set"));
    script.envs(xcron.user.variables.clone()).stdin(Stdio::null());
    let (code, screen, errors) = told(&script.output().expect("script runs"));
    assert_eq!(code, 0, "{arguments}: {screen} {errors}");
    screen.replace("\r\n", "\n")
}

/// The width of a table, without the note on hidden columns after it.
fn width(screen: &str) -> usize {
    let table = screen.lines().filter(|line| !line.starts_with("hidden columns: "));
    table.map(|line| line.chars().count()).max().expect("a line")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_fits_the_terminal_without_cutting_ids() {
    let Some(xcron) = start().await else { return };
    xcron.create_in_tokyo(LONG_ID);
    for columns in [40, 80, 120, 200] {
        let screen = screen(&xcron, columns, "task ls");
        assert!(width(&screen) <= columns && screen.contains(LONG_ID), "{screen}");
        assert_eq!(screen.contains("hidden columns: "), columns < 200, "{screen}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_columns_variable_overrides_the_terminal() {
    let Some(mut xcron) = start().await else { return };
    xcron.create_in_tokyo(LONG_ID);
    xcron.user.variables.push(("COLUMNS", "60".to_owned()));
    let screen = screen(&xcron, 200, "task list");
    assert!(width(&screen) <= 60, "{screen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn times_are_in_the_zone_of_the_task_unless_utc_is_requested() {
    let Some(xcron) = start().await else { return };
    xcron.create_in_tokyo("broken");
    xcron.fail("broken").await;
    assert!(screen(&xcron, 200, "task list").contains("-01-01 00:00:00 +09:00"));
    assert!(screen(&xcron, 200, "task list --utc").contains("-12-31 15:00:00 UTC"));
    for command in [
        "task show broken",
        "task explain broken",
        "task history broken",
        "runs --failed",
    ] {
        let local = screen(&xcron, 200, command);
        assert!(local.contains(" +09:00") && !local.contains(" UTC"), "{local}");
        let utc = screen(&xcron, 200, &format!("{command} --utc"));
        assert!(utc.contains(" UTC") && !utc.contains(" +09:00"), "{utc}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_the_same_on_a_terminal() {
    let Some(xcron) = start().await else { return };
    xcron.create_in_tokyo("a");
    assert_eq!(screen(&xcron, 40, "task show a -o json"), xcron.json("a"));
}

#[tokio::test(flavor = "multi_thread")]
async fn show_prints_the_latest_runs_as_a_table() {
    let Some(xcron) = start().await else { return };
    xcron.create_in_tokyo("broken");
    xcron.fail("broken").await;
    let screen = screen(&xcron, 80, "task show broken");
    assert!(
        screen.contains("STATUS") && !screen.contains(['{', '[', '"']),
        "{screen}"
    );
    assert!(width(&screen) <= 80, "{screen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_create_says_that_the_task_already_exists() {
    let Some(xcron) = start().await else { return };
    let create = format!("task create --id a --every 1h --to {TARGET}");
    assert!(screen(&xcron, 80, &create).starts_with("created a\n"));
    assert_eq!(screen(&xcron, 80, &create), "a already exists\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_attempt_of_a_period_is_in_the_zone_of_the_task() {
    let Some(xcron) = start().await else { return };
    let now = xcron.ok("clock now");
    let today = &now[..10];
    xcron.ok(&format!(
        "task create --id p --cron @daily --tz Asia/Tokyo --period day --first-period {today} --retry patient --to {TARGET}"
    ));
    xcron.ok(&format!("task run p --period {today} --early"));

    let periods = eventually("a failed attempt", async || {
        let periods = screen(&xcron, 200, "task periods p --state running");
        periods.contains("next attempt at").then_some(periods)
    })
    .await;
    assert!(periods.contains(" +09:00"), "{periods}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_and_an_update_show_the_next_run_and_its_zone() {
    let Some(xcron) = start().await else { return };

    let created = screen(&xcron, 100, &format!("task create --id t --cron @yearly --to {TARGET}"));
    assert!(
        created.contains("next run: ") && created.contains("-01-01 00:00:00 UTC"),
        "{created}"
    );

    let updated = screen(&xcron, 100, "task update t --cron @yearly --tz Asia/Tokyo");
    assert!(updated.contains("-01-01 00:00:00 +09:00 (Asia/Tokyo)\n"), "{updated}");
}
