#!/usr/bin/env bash
# The checks that take long or need more than Rust: the long tests, the simulation, lints, dependencies, SDKs, generated clients,
# and the dashboard in a browser.
# doc/testing.md lists their tools. It never changes the working tree. Runs from any directory.
set -euo pipefail
# `scripts/test.sh full` sources this file, and has one closing line for all steps.
if [ "${BASH_SOURCE[0]}" = "$0" ]; then
    [ $# = 0 ] || { echo 'usage: scripts/check.sh' >&2 && exit 2; }
    cd "$(dirname "$0")/.."
    source scripts/steps.sh
    source scripts/long-tests.sh
    export XCRON_TEST_LINEAR_SECS=${XCRON_TEST_LINEAR_SECS:-12}
fi
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR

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

# The simulation never waits for a clock, so it runs at a lower priority beside tests that do.
simulation() {
    local sim=(nice -n 5 "$CARGO_TARGET_DIR/debug/xcron-sim")
    # Without reproducible runs, a seed is useless.
    step 'simulation: a few seeds, each twice' "${sim[@]}" --seeds 1..4 --twice
    [ "${mode:-}" != full ] || step 'simulation: seeds that once failed' "${sim[@]}" --regressions
    step 'simulation: scenarios' "${sim[@]}" --seeds 1..1 --scenario all
}

options=(--locked --workspace --config scripts/fast-engine.toml)
required_step 'build' cargo test "${options[@]}" --test '*' --lib --bin mutants --no-run
required_step 'build: tools' cargo build "${options[@]}" --example conformance --bin xcron-sim

# An install has a time limit, so no check may take its CPU. Each check reports a missing tool itself.
install_tools() { INSTALL_ONLY=1 "scripts/$1.sh" "$CARGO_TARGET_DIR/debug/xcron" >/dev/null; }
for check in clients sdk-python sdk-typescript sdk-java sdk-go dashboard; do
    in_background step "$check: tools" install_tools "$check"
done
wait_for_all

in_background simulation
step 'long integration tests' rust_tests 4 "${options[@]}" --test '*' -- "${long_process_tests[@]}" "${campaign_tests[@]/#/--skip=}"
if [ "${mode:-}" = full ]; then
    XCRON_TEST_STORE_STATUSES=2 step 'campaigns' rust_tests 2 "${options[@]}" --test '*' -- "${campaign_tests[@]}"
else
    step 'short campaigns' rust_tests 2 "${options[@]}" --test '*' -- "${short_campaign_tests[@]}"
fi
step 'long unit tests' rust_tests 2 "${options[@]}" --lib --bin mutants -- "${long_unit_tests[@]}"

# These often wait for elections, so they run side by side, and the lints get the time that they leave.
for check in clients sdk-python sdk-typescript sdk-java dashboard; do
    in_background step "$check" "scripts/$check.sh" "$CARGO_TARGET_DIR/debug/xcron"
done
in_background step 'sdk-go: build' env BUILD_ONLY=1 nice -n 5 scripts/sdk-go.sh "$CARGO_TARGET_DIR/debug/xcron" "${mode:-gate}"
[ "${mode:-}" = full ] || in_background step 'mishaps' python3 -B tests/drill/mishaps.py "$CARGO_TARGET_DIR/debug/xcron" quick
step 'format' cargo fmt --all -- --check
step 'scripts: lint' scripts/lint.sh
step 'dependencies' dependencies
step 'lint' nice -n 5 cargo clippy --locked --workspace --all-targets --all-features -- -D warnings
step 'real servers' python3 -B scripts/servers.py "$CARGO_TARGET_DIR/debug/xcron"
wait_for_all
[ "${mode:-}" != full ] || step 'sdk-java: Spring Boot 4' scripts/sdk-java.sh "$CARGO_TARGET_DIR/debug/xcron" 4.2.0
[ "${mode:-}" != full ] || step 'sdk-typescript: stacks' scripts/sdk-typescript-stacks.sh "$CARGO_TARGET_DIR/debug/xcron"
in_background step 'sdk-go' scripts/sdk-go.sh "$CARGO_TARGET_DIR/debug/xcron" "${mode:-gate}"
step 'conformance' scripts/conformance.sh "$CARGO_TARGET_DIR/debug/xcron" "${mode:-gate}"
[ "${mode:-}" != full ] || step 'deployment files' scripts/deployed.sh "$CARGO_TARGET_DIR/debug/xcron"
finish
