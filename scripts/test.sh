#!/usr/bin/env bash
# Runs the unit tests, the tests with real processes and a sample of the simulation, except the tests in scripts/long-tests.sh. With
# scripts/check.sh, it is the gate that a change must pass. It never changes the working tree; scripts/fix.sh does. Runs from any directory.
# With XCRON_TEST_OPTIMIZE=1, it uses the optimised build of scripts/check.sh, which saves time if you run both.
#   scripts/test.sh quick   format, lints, unit tests and a few seeds: for each commit
#   scripts/test.sh full    the gate with more rounds, all campaigns, rustdoc, the Rust API, 1,000 seeds and all mutations: before a release
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

mode=${1:-gate}
case $#:$mode in
[01]:gate) export XCRON_TEST_KILL_ROUNDS=${XCRON_TEST_KILL_ROUNDS:-8} ;;
1:quick | 1:full) ;;
*) echo 'usage: scripts/test.sh [quick|full]' >&2 && exit 2 ;;
esac
[ "$(uname -s)" != Darwin ] || exec scripts/test-macos.sh "$mode"
source scripts/steps.sh
source scripts/long-tests.sh

sim=${CARGO_TARGET_DIR:-target}/debug/xcron-sim
options=(--locked --workspace)
if [ "$mode" = full ] || [ "${XCRON_TEST_OPTIMIZE:-}" = 1 ]; then options+=(--config scripts/fast-engine.toml); fi
tests() { rust_tests 4 "${options[@]}" "$@"; }

# The steps that only keep the processor busy, and never wait for a clock.
compute() {
    # Any lower, and a busy machine would starve them.
    renice -n 5 -p $BASHPID >/dev/null
    # The simulation goes first. Otherwise the build may take cargo's lock, and the integration tests could not start until it ends.
    step 'simulation: two seeds' "$sim" --seeds 7..8
    step 'unit tests: build' cargo test "${options[@]}" --lib --bin mutants --no-run
}

if [ "$mode" = quick ]; then
    step 'format' cargo fmt --all -- --check
    step 'scripts: lint' scripts/lint.sh
    required_step 'lint' cargo clippy --locked --workspace --all-targets --all-features -- -D warnings
    step 'unit tests' rust_tests 1 --locked --workspace --lib --test tidy
    # For a few seeds, a build without optimisation is done much sooner.
    required_step 'simulation: build' cargo build --locked --workspace --bin xcron-sim
    step 'simulation: a few seeds' "$sim" --seeds 1..4
    finish
fi
# The incremental cache makes a build from nothing slower, and fills gigabytes.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
required_step 'build' cargo build "${options[@]}" --bin xcron-sim --test '*'

# Most tests of whole nodes wait more than they work: several run on each core, and `compute` gets the time that they leave.
in_background compute
skipped=("${campaign_tests[@]}" "${long_process_tests[@]}")
step 'integration tests' tests --test '*' -- "${skipped[@]/#/--skip=}"
echo 'Waiting for the simulation, and for the build of the unit tests.'
wait_for_all
in_background step 'doctests' cargo test "${options[@]}" --no-fail-fast --doc
step 'unit tests' tests --lib --bin mutants -- "${long_unit_tests[@]/#/--skip=}"
wait_for_all

if [ "$mode" = full ]; then
    step 'doc' env RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --exclude xcron-sim --all-features --no-deps
    step 'Rust API against the latest release' scripts/semver.sh
    step 'macOS: type check' scripts/check-macos.sh
    XCRON_TEST_MACHINES=5 step 'five machines replaced in turn' tests --test it every_machine_is_replaced
    step 'operating drill' python3 -B tests/drill/drill.py "${CARGO_TARGET_DIR:-target}/debug/xcron"
    step 'mishaps' python3 -B tests/drill/mishaps.py "${CARGO_TARGET_DIR:-target}/debug/xcron" all
    step 'simulation: 1,000 seeds' "$sim" --seeds 1..1000 --sometimes
    step 'simulation: mutations' scripts/mutations.sh
    source scripts/check.sh
fi
finish
