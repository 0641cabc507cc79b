//! The lines that get a note, and what real shells make of their corrections.

use std::process::Command;

use super::*;

fn correction(command: &str) -> Option<String> {
    examine(command, "/bin/sh").expect(command).correction
}

/// Runs a script in which `./bad` fails with code 3. Returns the exit code and the sorted output.
fn run(script: &str) -> (Option<i32>, Vec<String>) {
    let script = script
        .replace("./bad", "awk BEGIN{exit\\ 3}")
        .replace("./good", "awk BEGIN{}");
    let output = Command::new("/bin/sh").args(["-c", &script]).output().expect("a shell");
    let mut lines: Vec<String> = String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(Into::into)
        .collect();
    lines.sort();
    (output.status.code(), lines)
}

const HIDDEN_FAILURES: [&str; 19] = [
    "./bad | cat",
    "./bad 2>&1 | grep -v noise | cat",
    "./bad; echo tidied",
    "./good; ./bad; ./good",
    "./bad; exit 0",
    "./bad || true",
    "./bad && echo done || echo failed",
    "./bad &",
    "./bad & ./good",
    "./good & ./bad &",
    "./bad || echo failed & ./good",
    "./good & ./bad & wait; echo 'both done'",
    "(cd / && ./bad; echo tidied) 2>&1",
    "{ ./bad; ./good; } | cat",
    "if [ -d / ]; then ./bad | cat; fi",
    "for day in 1 2; do if [ $day = 1 ]; then ./bad; fi; done",
    "[ -d / ] && ./bad; echo tidied",
    "sh -c './bad | cat'",
    "env bash -c './bad; echo tidied'",
];

#[test]
fn a_corrected_line_fails_with_its_work_and_runs_the_same_commands() {
    for command in HIDDEN_FAILURES {
        let corrected = correction(command).expect(command);
        let (old_code, old_output) = run(command);
        assert_eq!(old_code, Some(0), "{command}");
        assert_eq!(run(&corrected), (Some(3), old_output), "{corrected}");
    }
}

#[test]
fn a_corrected_line_succeeds_with_its_work() {
    let false_failures = ["[ -d /absent ] && ./bad", "./good | grep -v noise"];
    for command in HIDDEN_FAILURES.into_iter().chain(false_failures) {
        let corrected = correction(command).expect(command).replace("./bad", "./good");
        assert_eq!(run(&corrected).0, Some(0), "{corrected}");
    }
}

#[test]
fn a_corrected_line_gets_no_further_note() {
    for command in HIDDEN_FAILURES {
        let corrected = correction(command).expect(command);
        assert!(examine(&corrected, "sh").is_none(), "{corrected}");
    }
}

#[test]
fn a_correction_changes_no_more_than_it_must() {
    for (command, wanted) in [
        ("dump | gzip > a.gz", "bash -o pipefail -c 'dump | gzip > a.gz'"),
        ("dump; tidy", "dump || rc=$?; tidy && exit ${rc:-0}"),
        ("dump --all & # nightly", "dump --all"),
        ("[ -x dump ] && dump", "if [ -x dump ]; then dump; fi"),
        ("flock -w 5 a -c 'dump &'", "flock -w 5 a -c 'dump'"),
        ("dump &> log", "bash -c 'dump &> log'"),
        ("source env && dump 'a b'", "bash -c \"source env && dump 'a b'\""),
        ("curl http://h/?a=1&b=2", "curl \"http://h/?a=1&b=2\""),
    ] {
        assert_eq!(correction(command).as_deref(), Some(wanted));
    }
}

#[test]
fn bash_needs_only_its_option_for_pipes() {
    let finding = examine("dump |& gzip &> log", "/bin/bash").expect("a pipe");
    assert_eq!(
        finding.correction.as_deref(),
        Some("set -o pipefail; dump |& gzip &> log")
    );
}

#[test]
fn a_line_without_a_certain_correction_is_only_named() {
    for command in [
        "dump | head -1",
        "dump | grep ERROR && mail ops",
        "yes | dump | gzip",
        "dump; echo $? > status",
        "[ -e a ] && dump || echo skipped",
        "sh -c \"dump $DAY | gzip\"",
        "case $DAY in 1) dump;; esac",
    ] {
        assert_eq!(correction(command), None, "{command}");
    }
}

#[test]
fn a_line_that_ends_with_the_code_of_its_work_gets_no_note() {
    for command in [
        "cd /srv && dump >> log 2>&1",
        "cd /srv; . ./env; export A=b; sleep 5; dump;",
        "echo 'select 1; select 2' | psql",
        "dump --to \"a|b\" $(date | tr -d ' ') \\; 'a&b' >&2",
        "test -x /usr/sbin/anacron || { cd / && run-parts /etc/cron.daily; }",
        "ps ax | grep -q dump || dump",
        "dump || { echo failed; exit 1; }",
        "dump || exit; tidy",
        "set -e; dump; tidy",
        "dump; code=$?; tidy; exit $code",
        "flock lock psql -c 'vacuum; analyze'",
        "dump $(date +",
    ] {
        assert!(examine(command, "sh").is_none(), "{command}");
    }
}

#[test]
fn deep_nesting_is_only_named() {
    let command = "{ ".repeat(500) + "dump" + &"; }".repeat(500);
    assert_eq!(correction(&command), None);
}
