//! How `scripts/steps.sh` judges and reports the steps of the gate.

mod platforms;

use std::process::Command;

/// Whether these steps pass, and their output. It is in lower case, so that the real gate does not count it.
fn run(steps: &str, requires_all: bool) -> (bool, String) {
    // A failed run leaves its logs behind.
    let logs = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new("bash")
        .args([
            "-euo",
            "pipefail",
            "-c",
            &format!("source scripts/steps.sh; {steps}; finish"),
        ])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("REQUIRE_ALL_CHECKS", if requires_all { "1" } else { "" })
        .env("TMPDIR", logs.path())
        .output()
        .expect("bash runs");
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).to_lowercase(),
    )
}

#[test]
fn a_passed_step_prints_its_time_and_its_count_of_tests_instead_of_its_output() {
    let (passes, output) = run(
        "step a printf 'noise\\ntest result: ok. %d passed\\n' 3 4; step b echo ' Summary [ 1.0s] 12 tests run'",
        false,
    );

    let steps: Vec<&str> = output.lines().filter(|line| line.starts_with("passed")).collect();
    assert!(passes && !output.contains("noise"), "{output}");
    assert!(steps[0].ends_with(" s), 7 tests"), "{output}");
    assert!(steps[1].ends_with(" s), 12 tests"), "{output}");
}

#[test]
fn a_failed_step_shows_its_output_also_from_the_background() {
    let (passes, output) = run("in_background step a sh -c 'echo seed 7; false'", false);
    assert!(!passes && output.contains("== a\nseed 7\n"), "{output}");
}

#[test]
fn no_step_follows_a_required_step_that_failed() {
    let (passes, output) = run("step a true; required_step b false; step c true", false);
    assert!(
        !passes && output.contains("failed: b\nfailed: 1 steps passed, 1 failed; 0 checks not run"),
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
fn a_low_limit_of_open_files_is_raised() {
    let script = "ulimit -Sn 256; source scripts/steps.sh; [ $(ulimit -Sn) -gt 256 ]";
    let status = Command::new("bash")
        .args(["-c", script])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .status();
    assert!(status.expect("bash runs").success());
}

#[test]
fn the_advisories_are_never_required() {
    assert!(run("step a echo 'NOT RUN: the advisories cannot be fetched'", true).0);
}

/// Runs a step of Rust tests. `cargo` is the body of a shell function that replaces cargo, and can print to descriptor 3.
fn run_rust_tests(cargo: &str) -> (bool, String) {
    run(
        &format!("exec 3>&1; cargo() {{ {cargo}; }}; step a rust_tests 1 --lib -- --skip=slow"),
        true,
    )
}

#[test]
fn without_nextest_the_gate_uses_cargo_test() {
    let (passes, output) = run_rust_tests("echo $* >&3; [ $1 != nextest ]");
    assert!(
        passes && output.contains("test --no-fail-fast --lib -- --skip=slow"),
        "{output}"
    );
}

#[test]
fn a_test_that_did_not_run_is_counted_under_nextest() {
    let (passes, output) = run_rust_tests("[[ $* != *'--success-output final'* ]] || echo '    NOT RUN: t'");
    assert!(
        !passes && output.contains("1 steps passed, 0 failed; 1 checks not run"),
        "{output}"
    );
}

/// Whether `cargo test` runs the test with this path, given these arguments.
fn selects(filters: &[String], path: &str) -> bool {
    let mut skipped = filters.iter().filter_map(|filter| filter.strip_prefix("--skip="));
    let mut wanted = filters
        .iter()
        .filter(|filter| !filter.starts_with("--skip="))
        .peekable();

    let is_wanted = wanted.peek().is_none() || wanted.any(|filter| path.contains(filter));
    is_wanted && !skipped.any(|filter| path.contains(filter))
}

fn filters_of(profile: &str) -> Vec<String> {
    let script = format!("source scripts/profiles.sh; read_filters {profile}; echo \"${{filters[@]}}\"");
    let output = Command::new("bash")
        .args(["-euc", &script])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("bash runs");
    assert!(output.status.success(), "{output:?}");

    let words = String::from_utf8_lossy(&output.stdout);
    words.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn each_test_is_in_exactly_one_profile_whatever_its_modules() {
    let config: toml::Table = toml::from_str(include_str!("../../.config/nextest.toml")).expect("TOML");

    for kind in ["kind(test)", "not kind(test)"] {
        let mut profiles = Vec::new();
        for (name, profile) in config["profile"].as_table().expect("a table") {
            let filter = profile.get("default-filter").and_then(toml::Value::as_str);
            if filter.is_some_and(|filter| filter.starts_with(kind)) {
                profiles.push(filters_of(name));
            }
        }

        // A path for each combination of the modules that select a profile.
        let mut paths = vec!["a_test".to_owned()];
        for module in profiles
            .iter()
            .flatten()
            .filter(|filter| !filter.starts_with("--skip="))
        {
            let inside: Vec<String> = paths.iter().map(|path| format!("{module}{path}")).collect();
            paths.extend(inside);
        }

        for path in paths {
            let count = profiles.iter().filter(|filters| selects(filters, &path)).count();
            assert_eq!(count, 1, "{kind}: {path}");
        }
    }
}
