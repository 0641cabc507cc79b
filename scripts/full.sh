#!/usr/bin/env bash
# Runs the checks before a release: the gate and the long campaigns. doc/design/contributing.md says what each part covers, and which tools it needs.
# Usage: scripts/full.sh [PART...]. Without an argument, it runs all parts. Runs from any directory.
# The part `upgrade` builds the previous release from its commit, unless $XCRON_RELEASED names its program.
# shellcheck disable=SC2329 # `step` calls the functions.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The parts after `sdks` use the tools and applications that `gate` and `sdks` leave in the target folder.
PARTS=(gate api campaigns drills upgrade chaos load integrations fuzz seeds mutations sdks
    conformance-{postgresql,mariadb,mysql,sqlite} deployments)

run_gate() {
    local status=0
    XCRON_TEST_OPTIMIZE=1 scripts/test.sh || status=$?
    scripts/check.sh || status=$?
    return $status
}

# Usage: with_tool TOOL COMMAND... Runs the command if the tool is installed.
with_tool() {
    command -v "$1" >/dev/null || { echo "NOT RUN: ${*:2} needs $1" && return; }
    "${@:2}"
}

# Usage: chaos ARGUMENT... The script exits with 3 if it has skipped a case, and none has failed.
chaos() {
    local status=0
    scripts/chaos.sh "$@" || status=$?
    [ "$status" = 3 ] || return "$status"
    echo 'NOT RUN: some cases of scripts/chaos.sh need root, ip, nft, perl and loop devices'
}

# Runs the steps of a part other than the gate, and exits with their result.
run_steps() {
    source scripts/dev-build.sh
    source scripts/previous-release.sh
    source scripts/steps.sh
    local options=(--locked --workspace --config scripts/fast-engine.toml) built
    built=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug

    # This comes first, because it overwrites the program in the target folder.
    local released=${XCRON_RELEASED:-${built%/*}/released/$previous_release/xcron}
    if [ "$1" = upgrade ] && [ -z "${XCRON_RELEASED:-}" ]; then
        required_step 'build: previous release' build_previous_release "$released" "${options[@]}"
    fi

    case $1 in
    api | fuzz | mutations) ;;
    integrations) required_step 'build' cargo build "${options[@]}" --bin xcron --features xcron/otel ;;
    *) required_step 'build' cargo build "${options[@]}" --bin xcron --bin xcron-sim --bin rules ;;
    esac

    case $1 in
    api)
        step 'lint: all features' cargo clippy --locked --workspace --all-targets --all-features -- -D warnings
        step 'doc' env RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --exclude xcron-sim --all-features --no-deps
        step 'Rust API against the previous release' scripts/semver.sh
        step 'macOS: type check' scripts/check-macos.sh
        ;;
    campaigns)
        XCRON_TEST_STORE_STATUSES=2 step 'campaigns' profile_tests campaigns 2 "${options[@]}" --test '*'
        step 'short campaigns, for longer' profile_tests short-campaigns 2 "${options[@]}" --test '*'
        step 'more rounds of kills and damage' rust_tests 4 "${options[@]}" --test it -- kill:: damage::
        XCRON_TEST_MACHINES=5 step 'five machines replaced in turn' rust_tests 4 "${options[@]}" --test it every_machine_is_replaced
        XCRON_TEST_TIMERS=1000000 step 'the forecast beside a million timers' rust_tests 1 "${options[@]}" --test it pages::forecast::
        if python3 -c 'import dateutil, tzdata' 2>/dev/null; then
            step 'intervals against dateutil' python3 -B tests/intervals.py "$built/xcron"
        else
            echo 'NOT RUN: tests/intervals.py needs python-dateutil and tzdata' >>"$logs/output/notes"
        fi
        step 'simulation: seeds that once failed' "$built/xcron-sim" --regressions
        ;;
    drills)
        step 'operating drill' python3 -B tests/drill/drill.py "$built/xcron"
        step 'mishaps' python3 -B tests/drill/mishaps.py "$built/xcron" all
        step 'rolling restart beside slow handlers' python3 -B scripts/bench.py rolling-restart "$built/xcron"
        step 'real servers' python3 -B scripts/servers.py "$built/xcron"
        step 'real servers on a busy machine' python3 -B scripts/servers.py "$built/xcron" --busy 4
        ;;
    upgrade)
        for check in sdk-python sdk-typescript; do
            step "$check: tools" env INSTALL_ONLY=1 "scripts/$check.sh" "$built/xcron"
        done
        step 'rolling upgrade and downgrade' python3 -B tests/upgrade/roll.py "$released" "$built/xcron"
        step 'upgrade with public keys' python3 -B tests/upgrade/public_key.py "$released" "$built/xcron"
        step 'a node that has not finished the previous upgrade' python3 -B tests/upgrade/outdated.py "$released" "$built/xcron"
        ;;
    chaos)
        XCRON=$built/xcron step 'faults under load' chaos
        XCRON=$built/xcron step 'operations in random order' chaos operations
        step 'pool of workers' with_tool nginx python3 -B scripts/pool.py "$built/xcron"
        ;;
    load)
        XCRON=$built/xcron step 'each kind of deployment' scripts/deployments.sh
        XCRON=$built/xcron step 'backup during a failure' python3 -B scripts/rehearse.py
        required_step 'build: release' cargo build --locked --release
        step 'a greedy team' python3 -B scripts/teams.py "${built%/*}/release/xcron"
        ;;
    integrations)
        XCRON=$built/xcron step 'backups to MinIO' with_tool minio python3 -B scripts/integrations.py s3
        XCRON=$built/xcron step 'traces' python3 -B scripts/integrations.py traces
        XCRON=$built/xcron step 'queries of the dashboard' with_tool prometheus python3 -B scripts/integrations.py queries
        ;;
    fuzz) step 'fuzz targets, a minute each' with_tool cargo-fuzz scripts/fuzz.sh 60 ;;
    seeds)
        step 'simulation: 1,000 seeds' "$built/xcron-sim" --seeds 1..1000 --sometimes
        step 'five rules: 2,000 random histories' "$built/rules" --random 2000
        ;;
    mutations) step 'simulation: mutations' scripts/mutations.sh ;;
    sdks)
        for check in clients sdk-python sdk-typescript sdk-java; do
            step "$check" "scripts/$check.sh" "$built/xcron"
        done
        step 'sdk-java: Spring Boot 3.5' scripts/sdk-java.sh "$built/xcron" 3.5.16
        step 'sdk-typescript: stacks' scripts/sdk-typescript-stacks.sh "$built/xcron"
        step 'sdk-go: Gin and SQLite' scripts/sdk-go.sh "$built/xcron" full
        ;;
    conformance-*) step "$1" scripts/conformance.sh "$built/xcron" full "${1#conformance-}" ;;
    deployments) step 'deployment files' scripts/deployed.sh "$built/xcron" ;;
    esac
    finish
}

[ $# -gt 0 ] || set -- "${PARTS[@]}"
for part; do
    [[ " ${PARTS[*]} " = *" $part "* ]] || { echo "usage: scripts/full.sh [PART...]. The parts are: ${PARTS[*]}" >&2 && exit 2; }
done

results=() status=0
for part; do
    echo "== $part"
    start=$SECONDS result=passed
    if [ "$part" = gate ]; then
        run_gate || result=FAILED
    else
        (run_steps "$part") || result=FAILED
    fi

    [ $result = passed ] || status=1
    results+=("$result  $part ($(((SECONDS - start + 59) / 60)) min)")
done
printf '%s\n' '== all parts' "${results[@]}"
exit $status
