#!/usr/bin/env bash
# The parts of the gate that take long or need more than Rust: the long tests, the simulation, lints, dependencies, SDKs,
# and the dashboard in a browser. scripts/README.md says what each part covers, and doc/design/contributing.md lists their tools.
# Usage: scripts/check.sh [PART...]. Without an argument, it runs all parts. It never changes the working tree. Runs from any directory.
# shellcheck disable=SC2329 # `step` and `in_background` call the functions.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

PARTS=(lint unit long-unit simulation rules recovery releases long short-campaigns sdk-{python,typescript,java,go} dashboard mishaps conformance)

[ $# -gt 0 ] || set -- "${PARTS[@]}"
for part; do
    [[ " ${PARTS[*]} " = *" $part "* ]] || { echo "usage: scripts/check.sh [PART...]. The parts are: ${PARTS[*]}" >&2 && exit 2; }
done
chosen=" $* "

source scripts/dev-build.sh
source scripts/steps.sh
# scripts/full.sh runs more rounds.
export XCRON_TEST_LINEAR_SECS=${XCRON_TEST_LINEAR_SECS:-12}
export XCRON_TEST_DAMAGE_TRIALS=${XCRON_TEST_DAMAGE_TRIALS:-1}
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
program=$CARGO_TARGET_DIR/debug/xcron
# The tools of the Python SDK include ruff and mypy.
PATH=$PATH:$CARGO_TARGET_DIR/sdk-python/venv/bin

# Usage: is_chosen PART... Whether any of these parts runs.
is_chosen() {
    local part
    for part; do
        [[ $chosen != *" $part "* ]] || return 0
    done
    return 1
}

# Usage: check 'PART[: DETAIL]' COMMAND... Runs the step if its part is chosen.
check() {
    if is_chosen "${1%%:*}"; then part_step "$@"; fi
}

# Usage: is_needed SCRIPT. Whether a chosen part uses what the script of an SDK or of the dashboard builds.
is_needed() {
    case $1 in
    sdk-python) is_chosen "$1" conformance sdk-go ;;
    sdk-*) is_chosen "$1" conformance ;;
    *) is_chosen "$1" ;;
    esac
}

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
    check 'simulation: two seeds, each twice' "${sim[@]}" --seeds 1..2 --twice
    check 'simulation: scenarios' "${sim[@]}" --seeds 1..1 --scenario all
    check rules nice -n 5 "$CARGO_TARGET_DIR/debug/rules"
}

# These tests never wait either, so they get the time that the conformance suite leaves.
long_unit_tests() {
    renice -n 5 -p "$BASHPID" >/dev/null
    check long-unit profile_tests long-unit 1 "${options[@]}" --exclude xcron-sim --lib
}

options=(--locked --workspace --config scripts/fast-engine.toml)
one_crate=(--locked --package xcron-features --config scripts/fast-engine.toml)

# An install has a time limit, so the build only gets the CPU time that the installs leave. Each script reports a missing tool itself.
required_step 'build: program' cargo build "${options[@]}" --bin xcron
for script in sdk-python sdk-typescript sdk-java sdk-go dashboard; do
    if is_needed "$script" || { [ "$script" = sdk-python ] && is_chosen lint; }; then
        in_background step "tools: $script" env INSTALL_ONLY=1 "scripts/$script.sh" "$program"
    fi
done
if is_chosen lint unit long-unit; then
    required_step 'build' nice -n 15 cargo build "${options[@]}" --all-targets
elif is_chosen simulation rules recovery releases long short-campaigns conformance; then
    required_step 'build' nice -n 15 cargo build "${options[@]}" --bin xcron-sim --bin rules --test '*' --example conformance
fi
check 'lint: clippy' lint
wait_for_all

in_background simulation
for part in recovery releases long; do
    check "$part" profile_tests "$part" 4 "${options[@]}" --test '*'
done
check 'unit: outside the core' profile_tests unit 4 "${options[@]}" --exclude xcron-sim "${core_crates[@]/#/--exclude=}" --lib
check short-campaigns profile_tests short-campaigns 2 "${options[@]}" --test '*'

# These often wait for elections, so they run side by side, and the other steps get the time that they leave.
for script in sdk-python sdk-typescript sdk-java dashboard; do
    if is_chosen "$script"; then
        in_background check "$script" "scripts/$script.sh" "$program"
    elif is_needed "$script"; then
        in_background step "build: $script" env BUILD_ONLY=1 "scripts/$script.sh" "$program"
    fi
done
if is_needed sdk-go; then
    in_background step 'build: sdk-go' env BUILD_ONLY=1 nice -n 5 scripts/sdk-go.sh "$program"
fi
in_background check mishaps python3 -B tests/drill/mishaps.py "$program" quick
check 'lint: format' cargo fmt --all -- --check
check 'lint: scripts' scripts/lint.sh
check 'lint: dependencies' dependencies
check 'unit: doctests' cargo test "${one_crate[@]}" --package xcron-client --doc
check 'unit: the simulator' rust_tests 2 "${one_crate[@]}" --package xcron-sim --lib --bin mutants
wait_for_all

in_background check sdk-go scripts/sdk-go.sh "$program"
in_background long_unit_tests
check conformance scripts/conformance.sh "$program"
finish
