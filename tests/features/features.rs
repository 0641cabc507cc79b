//! Checks that the demo, the tests and the unit tests of a single crate share their builds of every dependency.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns a line for each package that cargo would build with these arguments: its name, version and features.
fn packages_with_features(arguments: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix=none", "--format={p} {f}"])
        .args(arguments.split(' '))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).expect("cargo prints UTF-8");
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[track_caller]
fn assert_shares_builds(arguments: &str, all_tests: &BTreeSet<String>) {
    let selected = packages_with_features(arguments);
    let built_again: Vec<_> = selected.difference(all_tests).collect();
    assert!(
        built_again.is_empty(),
        "`{arguments}` lacks features of these packages; add them to tests/features/Cargo.toml: {built_again:#?}"
    );
}

#[test]
fn the_tests_reuse_the_build_of_the_demo() {
    let all_tests = packages_with_features("--workspace");
    assert_shares_builds("--workspace --edges=no-dev", &all_tests);
}

/// Features only add up, so a crate that is selected with this package has at least the features that this package has alone.
#[test]
fn the_unit_tests_of_one_crate_reuse_the_build_of_all_tests() {
    let all_tests = packages_with_features("--workspace");
    assert_shares_builds("--package=xcron-features", &all_tests);
    assert_shares_builds("--package=xcron-features --package=xcron-core", &all_tests);
}
