//! Tests the warnings of `xcron worker --check` about the machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;

/// Writes a file whose only job has these settings, and returns the command that starts its worker.
fn worker_with(place: &Place, job: &str) -> String {
    let file = place.path("jobs.toml");
    let head = "listen = '127.0.0.1:0'\norigins = ['http://127.0.0.1:9']\nsecret = 'whsec_c2VjcmV0'";
    fs::write(&file, format!("{head}\n[jobs.a]\n{job}\n")).expect("writable");
    format!("worker --config {}", file.display())
}

#[test]
fn a_missing_program_is_a_warning() {
    let place = Place::new();
    let mut foreign = fs::read("/bin/sh").expect("readable");
    let loader = foreign.windows(4).position(|bytes| bytes == b"/lib").expect("a loader");
    foreign[loader + 1] = b'x';
    for (name, content) in [
        ("windows", b"#!/bin/sh\r\n".as_slice()),
        ("script", b"#!/usr/bin/env absent\n"),
        ("foreign", &foreign),
    ] {
        fs::write(place.path(name), content).expect("writable");
        fs::set_permissions(place.path(name), Permissions::from_mode(0o755)).expect("ours");
    }

    for (job, warning) in [
        ("command = ['absent']", "absent is not in the job's PATH"),
        ("command = ['ls']\nenvironment.PATH = '/absent'", "ls is not in"),
        ("command = ['./jobs.toml']", "./jobs.toml is not an executable file"),
        (
            "command = ['./windows']",
            r#"./windows needs the interpreter "/bin/sh\r""#,
        ),
        ("command = ['./script']", r#"./script needs the interpreter "absent""#),
        ("command = ['./foreign']", "./foreign needs the loader /xib"),
        ("shell = 'ls'\nenvironment.SHELL = '/absent'", "/absent cannot be found"),
        ("shell = 'cd / && A=b ./windows \"$A\"'", "./windows cannot be found"),
        (
            "shell = 'cd absent && ./program'",
            "the directory absent does not exist",
        ),
        ("shell = 'ls 2>&1 | absent'", "absent is not in"),
        ("shell = 'nice -n 5 flock -n -E 75 lock absent'", "absent is not in"),
    ] {
        ends(
            &format!("{} --check", worker_with(&place, job)),
            0,
            &format!("warning: job a: {warning}"),
        );
    }
}

#[test]
fn a_script_that_may_work_gets_no_warning_and_is_not_run() {
    let place = Place::new();
    for script in [
        "touch ran > log 2>&1",
        "cd /bin && ./ls",
        "mkdir -p new && cd new && ./program",
        "cd ~root && ls",
        ". venv/activate; absent",
        "PATH=/opt absent",
        "test -x absent && absent",
        "echo 'a; absent'",
        "/opt/$APP/run",
        "own () { ls; }; own",
        "timeout -s KILL 5 ls",
    ] {
        let worker = worker_with(&place, &format!("shell = {script:?}"));
        let (code, _, warnings) = xcron(&format!("{worker} --check"), &[]);
        assert_eq!((code, warnings.as_str()), (0, ""), "{script}");
    }
    assert!(!place.path("ran").exists());
}

#[test]
fn an_unset_variable_is_a_warning_in_a_check_and_an_error_at_the_start() {
    let place = Place::new();
    let worker = worker_with(&place, "shell = 'true'\npass_environment = ['NEVER_SET']");
    ends(&format!("{worker} --check"), 0, "NEVER_SET");
    ends(&worker, 2, "NEVER_SET");
}
