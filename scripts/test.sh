#!/usr/bin/env bash
# Runs the core's unit tests, the tests with real processes and a seed of the simulation, except the long ones. It is the first part
# of the gate, and scripts/check.sh has the others. It never changes the working tree; scripts/fix.sh does. Runs from any directory.
# It reuses the build of scripts/demo.sh. With XCRON_TEST_OPTIMIZE=1, it uses the optimised build of scripts/check.sh instead,
# which saves time if you run both.
#   scripts/test.sh quick   format, lints, the short unit tests and a few seeds: for each commit
#   scripts/test.sh full    all parts of scripts/full.sh: before a release
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

mode=${1:-gate}
case $#:$mode in
[01]:gate) export XCRON_TEST_KILL_ROUNDS=${XCRON_TEST_KILL_ROUNDS:-8} ;;
1:quick | 1:full) ;;
*) echo 'usage: scripts/test.sh [quick|full]' >&2 && exit 2 ;;
esac
[ "$(uname -s)" != Darwin ] || exec scripts/test-macos.sh "$mode"
[ "$mode" != full ] || exec scripts/full.sh
source scripts/steps.sh

sim=${CARGO_TARGET_DIR:-target}/debug/xcron-sim
build=(--locked)
if [ "${XCRON_TEST_OPTIMIZE:-}" = 1 ]; then build+=(--config scripts/fast-engine.toml); fi
options=("${build[@]}" --workspace)
unit_options=("${build[@]}" --package xcron-features "${core_crates[@]/#/--package=}" --lib)

# The steps that only keep the processor busy, and never wait for a clock.
compute() {
    # Any lower, and a busy machine would starve them.
    renice -n 5 -p $BASHPID >/dev/null
    # The simulation goes first. Otherwise the build may take cargo's lock, and the integration tests could not start until it ends.
    step 'simulation: one seed' "$sim" --seeds 7..7
    step 'unit tests: build' cargo test "${unit_options[@]}" --no-run
}

if [ "$mode" = quick ]; then
    step 'format' cargo fmt --all -- --check
    step 'scripts: lint' scripts/lint.sh
    required_step 'lint' cargo clippy --locked --workspace --all-targets --all-features -- -D warnings
    step 'unit tests' profile_tests unit 1 --locked --workspace --lib
    step 'rules of the repository' rust_tests 1 --locked --workspace --test tidy
    # For a few seeds, a build without optimisation is done much sooner.
    required_step 'simulation: build' cargo build --locked --workspace --bin xcron-sim
    step 'simulation: a few seeds' "$sim" --seeds 1..4
    finish
fi
source scripts/dev-build.sh
required_step 'build' cargo build "${options[@]}" --bin xcron-sim --test '*'

# Most tests of whole nodes wait more than they work: several run on each core, and `compute` gets the time that they leave.
in_background compute
in_background step 'a cluster with kills, and past releases' profile_tests smoke 1 "${options[@]}" --test '*'
step 'integration tests' profile_tests integration 4 "${options[@]}" --test '*'
wait_for_all
step 'unit tests' profile_tests unit 4 "${unit_options[@]}"
finish
