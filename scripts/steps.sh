# shellcheck shell=bash
# Runs and counts the steps of scripts/test.sh and scripts/check.sh, which source it.
# A check that lacks a tool prints "NOT RUN: " and the reason. With REQUIRE_ALL_CHECKS=1 that is a failure, except for the advisories.

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
touch "$logs"/{passed,failed,output}
background_logs=() background_jobs=()

# Usage: step NAME COMMAND... A failure is counted, and the next step still runs.
step() {
    local name=$1 start=$SECONDS result=passed
    shift
    echo "== $name"
    "$@" 2>&1 | tee -a "$logs/output" || result=failed
    echo "$name" >>"$logs/$result"
    echo "== $name: $result ($((SECONDS - start)) s)"
}

# A step that all later ones depend on.
required_step() {
    step "$@"
    if grep -qxF "$1" "$logs/failed"; then finish; fi
}

# Usage: in_background COMMAND... Its output is shown by `wait_for_all`.
in_background() {
    local log=$logs/background-${#background_logs[@]}
    background_logs+=("$log")
    # Without the trap, a background job and its children would ignore Ctrl-C.
    (trap - INT && "$@") >"$log" 2>&1 &
    background_jobs+=($!)
}

wait_for_all() {
    local index
    for ((index = 0; index < ${#background_logs[@]}; index++)); do
        wait "${background_jobs[index]}" || echo 'a background job was cut short' >>"$logs/failed"
        cat "${background_logs[index]}"
    done
    background_logs=() background_jobs=()
}

# Usage: rust_tests THREADS_PER_CORE CARGO_OPTION... [-- FILTER...]
# Uses nextest if it is installed, because it ends a test that hangs. `cargo test` runs the same tests without a time limit.
rust_tests() {
    local threads=$(($(nproc) * $1)) report=target/nextest/gate/junit.xml status=0 argument arguments=()
    shift
    if ! cargo nextest --version &>/dev/null; then
        RUST_TEST_THREADS=$threads cargo test --no-fail-fast "$@"
        return
    fi

    # nextest accepts `--skip` only as a word of its own.
    for argument; do
        case $argument in
        --skip=*) arguments+=(--skip "${argument#--skip=}") ;;
        *) arguments+=("$argument") ;;
        esac
    done

    rm -f $report
    cargo nextest run --profile gate --no-fail-fast --test-threads $threads "${arguments[@]}" || status=$?

    # nextest hides all output of a passed test, including its notice that a tool is missing.
    [ -f $report ] || return 1
    grep -ao 'NOT RUN: [^<]*' $report || true
    return $status
}

# Lists what has failed or not run, prints the closing line, and exits.
finish() {
    local verdict=OK
    wait_for_all
    # Whoever keeps only the end of a long log still learns why a test has failed.
    [ ! -s "$logs/failed" ] || grep -a -m 10 -A 3 'panicked at' "$logs/output" | cut -c 1-400 || true
    grep -a '^ *TIMEOUT \[' "$logs/output" | sort -u || true
    grep -ao 'NOT RUN: .*' "$logs/output" | sort | tee "$logs/not-run" || true
    sed 's/^/FAILED: /' "$logs/failed"
    [ ! -s "$logs/failed" ] || verdict=FAILED
    if [ "${REQUIRE_ALL_CHECKS:-}" = 1 ] && grep -qv '^NOT RUN: the advisories ' "$logs/not-run"; then verdict=FAILED; fi
    printf '%s: %d steps passed, %d failed; %d checks not run (%d s)\n' \
        $verdict "$(wc -l <"$logs/passed")" "$(wc -l <"$logs/failed")" "$(wc -l <"$logs/not-run")" $SECONDS
    [ $verdict = OK ] || exit 1
    exit 0
}
