#!/usr/bin/env bash
# The checks that take long or need more than Rust: the long tests, the simulation, lints, dependencies, SDKs,
# and the dashboard in a browser.
# doc/design/contributing.md lists their tools. It never changes the working tree. Runs from any directory.
# shellcheck disable=SC2329 # `step` and `in_background` call the functions.
set -euo pipefail
[ $# = 0 ] || { echo 'usage: scripts/check.sh' >&2 && exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/dev-build.sh
source scripts/long-tests.sh
source scripts/steps.sh
# scripts/full.sh runs more rounds.
export XCRON_TEST_LINEAR_SECS=${XCRON_TEST_LINEAR_SECS:-12}
export XCRON_TEST_DAMAGE_TRIALS=${XCRON_TEST_DAMAGE_TRIALS:-1}
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
program=$CARGO_TARGET_DIR/debug/xcron

dependencies() {
    command -v cargo-deny >/dev/null || { echo 'NOT RUN: cargo-deny is not installed' && return; }
    cargo deny --locked check licenses sources || return
    # Tests may use any crate, so the layers apply only to the product.
    cargo deny --locked --exclude-dev check bans || return
    # Without a network, the advisories that were fetched last are used.
    timeout 20 cargo deny fetch db 2>/dev/null || compgen -G "${CARGO_HOME:-$HOME/.cargo}/advisory-dbs/*/crates" >/dev/null ||
        { echo 'NOT RUN: the advisories cannot be fetched' && return; }
    cargo deny --locked check --disable-fetch advisories
}

# scripts/rustc-for-tests.sh has run clippy as part of the build, and cargo repeats the warnings of a finished build.
lint() {
    local messages
    clippy-driver --version || return
    messages=$(cargo build "${options[@]}" --all-targets --message-format=json) || return
    grep -q '"reason":"compiler-message"' <<<"$messages" || return 0

    cargo build "${options[@]}" --all-targets
    return 1
}

# The simulation never waits for a clock, so it runs at a lower priority beside tests that do.
simulation() {
    local sim=(nice -n 5 "$CARGO_TARGET_DIR/debug/xcron-sim")
    # Without reproducible runs, a seed is useless.
    step 'simulation: two seeds, each twice' "${sim[@]}" --seeds 1..2 --twice
    step 'simulation: scenarios' "${sim[@]}" --seeds 1..1 --scenario all
}

# These tests never wait either, so they get the time that the conformance suite leaves.
run_long_unit_tests() {
    renice -n 5 -p "$BASHPID" >/dev/null
    step 'long unit tests' rust_tests 1 "${options[@]}" --exclude xcron-sim --lib -- "${long_unit_tests[@]}"
}

options=(--locked --workspace --config scripts/fast-engine.toml)
one_crate=(--locked --package xcron-features --config scripts/fast-engine.toml)

# An install has a time limit, so the build only gets the CPU time that the installs leave. Each check reports a missing tool itself.
required_step 'build: program' cargo build "${options[@]}" --bin xcron
for check in sdk-python sdk-typescript sdk-java sdk-go dashboard; do
    in_background step "$check: tools" env INSTALL_ONLY=1 "scripts/$check.sh" "$program"
done
required_step 'build' nice -n 15 cargo build "${options[@]}" --all-targets
step 'lint' lint
wait_for_all

in_background simulation
skipped=("${campaign_tests[@]}" "${sample_tests[@]}")
step 'long integration tests' rust_tests 4 "${options[@]}" --test '*' -- "${long_process_tests[@]}" "${skipped[@]/#/--skip=}"
step 'unit tests outside the core' rust_tests 4 "${options[@]}" --exclude xcron-sim "${core_crates[@]/#/--exclude=}" --lib -- \
    "${long_unit_tests[@]/#/--skip=}"
step 'short campaigns' rust_tests 2 "${options[@]}" --test '*' -- "${short_campaign_tests[@]}"

# These often wait for elections, so they run side by side, and the other steps get the time that they leave.
for check in sdk-python sdk-typescript sdk-java dashboard; do
    in_background step "$check" "scripts/$check.sh" "$program"
done
in_background step 'sdk-go: build' env BUILD_ONLY=1 nice -n 5 scripts/sdk-go.sh "$program"
in_background step 'mishaps' python3 -B tests/drill/mishaps.py "$program" quick
step 'format' cargo fmt --all -- --check
step 'scripts: lint' scripts/lint.sh
step 'dependencies' dependencies
step 'doctests' cargo test "${one_crate[@]}" --package xcron-client --doc
step 'unit tests of the simulator' rust_tests 2 "${one_crate[@]}" --package xcron-sim --lib --bin mutants
wait_for_all

in_background step 'sdk-go' scripts/sdk-go.sh "$program"
in_background run_long_unit_tests
step 'conformance' scripts/conformance.sh "$program"
finish
