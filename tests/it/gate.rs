//! How `scripts/steps.sh` judges and reports the steps of the gate.

mod platforms;

use std::process::Command;

/// Whether these steps pass, and their output. It is in lower case, so that the real gate does not count it.
fn run(steps: &str, requires_all: bool) -> (bool, String) {
    let output = Command::new("bash")
        .args([
            "-euo",
            "pipefail",
            "-c",
            &format!("source scripts/steps.sh; {steps}; finish"),
        ])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("REQUIRE_ALL_CHECKS", if requires_all { "1" } else { "" })
        .output()
        .expect("bash runs");
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).to_lowercase(),
    )
}

#[test]
fn a_failed_step_keeps_the_log_of_the_background() {
    let (passes, output) = run(
        "in_background step a echo seed 7; required_step b false; step c true",
        false,
    );
    assert!(!passes && output.contains("seed 7"), "{output}");
    assert!(
        output.contains("failed: b\nfailed: 1 steps passed, 1 failed; 0 checks not run"),
        "{output}"
    );
}

#[test]
fn a_failure_in_the_background_fails_the_gate() {
    for steps in ["in_background step a false", "in_background exit 1"] {
        assert!(!run(steps, false).0, "{steps}");
    }
}

#[test]
fn what_was_not_run_is_counted_and_fails_only_if_all_is_required() {
    for requires_all in [false, true] {
        let (passes, output) = run(
            "step a echo 'test t ... NOT RUN: t'; in_background step b echo 'NOT RUN: u'",
            requires_all,
        );
        assert_eq!(passes, !requires_all);
        assert!(
            output.contains("2 steps passed, 0 failed; 2 checks not run"),
            "{output}"
        );
    }
}

#[test]
fn the_advisories_are_never_required() {
    assert!(run("step a echo 'NOT RUN: the advisories cannot be fetched'", true).0);
}

/// Runs a step of Rust tests in an empty folder. `cargo` is the body of a shell function that replaces cargo.
fn run_rust_tests(cargo: &str) -> (bool, String) {
    run(
        &format!("cd $logs; cargo() {{ {cargo}; }}; step a rust_tests 1 --lib -- --skip=slow"),
        true,
    )
}

#[test]
fn without_nextest_the_gate_uses_cargo_test() {
    let (passes, output) = run_rust_tests("echo $*; [ $1 != nextest ]");
    assert!(
        passes && output.contains("test --no-fail-fast --lib -- --skip=slow"),
        "{output}"
    );
}

#[test]
fn a_test_that_did_not_run_is_counted_under_nextest() {
    let (passes, output) =
        run_rust_tests("mkdir -p target/nextest/gate; echo '<system-err>NOT RUN: t' >target/nextest/gate/junit.xml");
    assert!(
        !passes && output.contains("1 steps passed, 0 failed; 1 checks not run"),
        "{output}"
    );
}
