//! Runs strict lines in real shells, and compares them with the same lines as cron runs them.

use std::fs;
use std::process::{Command, Stdio};

use super::*;

const SETUP: &str = r#"
printf '%s\n' '#!/bin/sh' 'echo "ok $1" >> ran; echo "$1"; cat' > ok
printf '%s\n' '#!/bin/sh' 'echo "bad $1" >> ran; echo "$1"; cat; exit 3' > bad
printf '%s\n' 'A=a' '[ -d absent ] && A=b' > profile
printf '%s\n' 'set -e' 'bad a' 'ok a' > careful
chmod +x ok bad
"#;

/// The rows of the table: what the import decides, the exit code, and the line.
fn table() -> impl Iterator<Item = [&'static str; 3]> {
    let rows = include_str!("lines.tsv").lines().filter(|row| !row.starts_with('#'));
    rows.map(|row| row.split('\t').skip(1).collect::<Vec<_>>().try_into().expect(row))
}

/// Returns the exit code of a line, and the sorted lines of its output and of the commands that it has run.
fn run(argv: &[String]) -> (i32, Vec<String>) {
    let directory = tempfile::tempdir().expect("a directory");
    // A program that this process had written could still be open in another test's child, and so be busy.
    let status = Command::new("/bin/sh")
        .args(["-c", SETUP])
        .current_dir(&directory)
        .status();
    assert!(status.expect("a shell").success());

    // The output ends only when any background commands have.
    let output = Command::new(&argv[0])
        .args(&argv[1..])
        .env("PATH", ".:/usr/bin:/bin")
        .current_dir(&directory)
        .stdin(Stdio::null())
        .output()
        .expect("a shell");

    let ran = fs::read_to_string(directory.path().join("ran")).unwrap_or_default();
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut lines: Vec<String> = ran.lines().chain(printed.lines()).map(Into::into).collect();
    lines.sort();
    (output.status.code().expect("it has exited"), lines)
}

fn plain(shell: &str, line: &str) -> [String; 3] {
    [shell, "-c", line].map(str::to_owned)
}

#[test]
fn a_strict_line_runs_the_same_commands_and_fails_with_its_work() {
    for shell in ["/bin/sh", "/bin/bash"] {
        for [_, wanted, line] in table() {
            let (code, effects) = run(&argv(&plain(shell, line), &[]).expect(line));
            assert!(
                code.to_string() == wanted || (wanted == "any" && code != 0),
                "{shell}: {line}: {code}"
            );

            // Nothing can wait for a background command whose output is redirected.
            if !line.contains("&>") && !line.ends_with('&') {
                assert_eq!(effects, run(&plain(shell, line)).1, "{shell}: {line}");
            }
        }
    }
}

#[test]
fn only_a_line_with_two_meanings_is_doubtful() {
    for [wanted, _, line] in table() {
        let strictness = format!("{:?}", Strictness::of(line, "/bin/sh")).to_lowercase();
        assert!(strictness.starts_with(wanted), "{line}: {strictness}");
    }
}

#[test]
fn a_line_whose_failures_may_stay_hidden_cannot_be_strict() {
    for line in [
        "case $DAY in 1) dump;; esac",
        "f(){ dump; }; f",
        "dump & kill $!",
        "curl http://h/?a=1&b=2",
        "echo \"$(dump)\" | mail ops",
        "for db in $(list); do dump $db | gzip; done",
        "upload `dump`",
        "bash -c 'gzip < <(dump)'",
        "sh -c \"dump $DAY | gzip\"",
        "sh -c 'dump | gzip' && upload",
        "dump &> log && upload",
        "(dump) > log; tidy",
        "dump 7> log; tidy",
        "[ $(pgrep -fc dump) -le 2 ] && dump",
    ] {
        assert!(
            matches!(Strictness::of(line, "sh"), Strictness::Impossible(_)),
            "{line}"
        );
    }
    assert!(matches!(
        Strictness::of("dump | gzip", "fish"),
        Strictness::Impossible(_)
    ));
}

#[test]
fn operators_that_are_text_need_nothing() {
    for line in [
        "dump --to \"a|b\" $(date | tr -d ' ') \\; 'a&b$!' >&2;",
        "flock lock psql -c 'vacuum; select now()'",
        "ssh host 'dump | gzip'",
        "awk '{ print $(NF) }' $(dirname $LOG)/a",
        "dump; tidy $(date +",
    ] {
        assert_eq!(Strictness::of(line, "sh"), Strictness::Needless, "{line}");
    }
}

#[test]
fn a_harmless_exit_code_hides_no_later_failure() {
    for (line, wanted) in [("(exit 75); ok a", 0), ("(exit 75); bad a; ok b", 3)] {
        assert_eq!(run(&argv(&plain("/bin/sh", line), &[75]).expect(line)).0, wanted);
    }
}

#[test]
fn a_daemon_that_a_command_starts_does_not_get_the_descriptor_for_reports() {
    let line = "ok a; awk 'BEGIN { exit !system(\"true 2>&- >&7\") }'";
    assert_eq!(run(&argv(&plain("/bin/sh", line), &[]).expect(line)).0, 0);
}
