#!/usr/bin/env bash
# The gate: all checks that a change must pass. Stops at the first failure. It never changes the working tree; scripts/fix.sh
# does. Runs from any directory.
#   scripts/test.sh quick   format, lints, unit tests and a few seeds: for each commit
#   scripts/test.sh full    the gate with more rounds, then 1,000 seeds and all mutations: before a release
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

mode=${1:-gate}
case $#:$mode in
[01]:gate) export XCRON_TEST_KILL_ROUNDS=${XCRON_TEST_KILL_ROUNDS:-8} XCRON_TEST_LINEAR_SECS=${XCRON_TEST_LINEAR_SECS:-12} ;;
1:quick | 1:full) ;;
*) echo 'usage: scripts/test.sh [quick|full]' >&2 && exit 2 ;;
esac

step() {
    local name=$1 start=$SECONDS
    shift
    printf '== %s\n' "$name"
    if ! "$@"; then
        printf 'FAILED: %s (%d s)\n' "$name" $((SECONDS - start)) >&2
        exit 1
    fi
    printf '== %s: %d s\n' "$name" $((SECONDS - start))
}

dependencies() {
    command -v cargo-deny >/dev/null || { echo 'NOT RUN: cargo-deny is not installed' && return; }
    cargo deny --locked check licenses sources || return
    # Without a network, the advisories that were fetched last are used.
    timeout 20 cargo deny fetch db 2>/dev/null || compgen -G "${CARGO_HOME:-$HOME/.cargo}/advisory-dbs/*/crates" >/dev/null ||
        { echo 'NOT RUN: the advisories cannot be fetched' && return; }
    cargo deny --locked check --disable-fetch advisories
}

# The simulation is a separate workspace. It uses the built dependencies of the product, because the profiles are equal.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
in_sim() { (cd sim && "$@"); }
sim=$CARGO_TARGET_DIR/debug/xcron-sim

lint() { step 'lint' cargo clippy --locked --workspace --all-targets --all-features -- -D warnings; }

# The checks that only keep the processor busy, and never wait for a clock.
compute() {
    renice -n 19 -p $BASHPID >/dev/null
    # The pause lets the tests take cargo's lock first.
    sleep 10
    lint
    step 'simulation: build' in_sim cargo build --locked --bin xcron-sim
    # This check comes first: without reproducible runs, a seed is useless.
    step 'simulation: the same seed twice' "$sim" --seeds 1..6 --twice
    step 'simulation: seeds that once failed' "$sim" --regressions
    step 'simulation: scenarios' "$sim" --seeds 1..1 --scenario all
    step 'simulation: swarm' "$sim" --seeds 1..30
    # Optimising the simulation a second time takes longer than its unit tests.
    step 'simulation: unit tests' in_sim cargo test --locked --lib --config profile.dev.package.xcron-sim.opt-level=0
    step 'simulation: test' in_sim cargo test --locked --bins --test '*'
    step 'doc' env RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --all-features --no-deps
    step 'simulation: lint' in_sim cargo clippy --locked --all-targets -- -D warnings
}

step 'format' cargo fmt --all -- --check
step 'simulation: format' in_sim cargo fmt --all -- --check
step 'scripts: lint' scripts/lint.sh
if [ "$mode" = quick ]; then
    lint
    step 'unit tests' cargo test --locked --workspace --lib --test tidy
    # For a few seeds, a build without optimisation is done much sooner.
    unoptimised=()
    for crate in xcron-{cluster,core,fire,runtime,server,storage,types}; do
        unoptimised+=(--config "profile.dev.package.$crate.opt-level=0" --config "profile.dev.package.$crate.incremental=true")
    done
    step 'simulation: a few seeds' in_sim cargo run --locked --quiet "${unoptimised[@]}" -- --seeds 1..4
    printf 'OK: the quick checks are passed (%d s)\n' "$SECONDS"
    exit
fi
step 'dependencies' dependencies
step 'build' cargo test --locked --workspace --no-run

# Most tests of whole nodes wait more than they work: two run on each core, and `compute` gets the time that they leave.
log=$(mktemp)
# After a failed test, its message stays the last output.
trap 'wait; rm "$log"' EXIT
compute >"$log" 2>&1 &
computing=$!
step 'test' cargo test --locked --workspace -- --test-threads=$(($(nproc) * 2))

# These mostly wait for registries and elections, so they run side by side.
checks=(clients sdk-python sdk-typescript dashboard) jobs=() failed=''
for check in "${checks[@]}"; do
    step "$check" "scripts/$check.sh" "$CARGO_TARGET_DIR/debug/xcron" >"$log.$check" 2>&1 &
    jobs+=($!)
done
for index in "${!checks[@]}"; do
    wait "${jobs[index]}" || failed+=" ${checks[index]}"
    cat "$log.${checks[index]}"
    rm "$log.${checks[index]}"
done
[ -z "$failed" ] || { echo "FAILED:$failed" >&2 && exit 1; }

wait $computing || { cat "$log" && exit 1; }
cat "$log"
if [ "$mode" = full ]; then
    step 'simulation: 1,000 seeds' "$sim" --seeds 1..1000 --sometimes
    step 'simulation: mutations' scripts/mutations.sh
fi
printf 'OK: the gate is passed (%d s)\n' "$SECONDS"
