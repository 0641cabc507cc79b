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

# Lists what has failed or not run, prints the closing line, and exits.
finish() {
    local verdict=OK
    wait_for_all
    # Whoever keeps only the end of a long log still learns why a test has failed.
    [ ! -s "$logs/failed" ] || grep -a -m 10 -A 3 'panicked at' "$logs/output" | cut -c 1-400 || true
    grep -ao 'NOT RUN: .*' "$logs/output" | sort | tee "$logs/not-run" || true
    sed 's/^/FAILED: /' "$logs/failed"
    [ ! -s "$logs/failed" ] || verdict=FAILED
    if [ "${REQUIRE_ALL_CHECKS:-}" = 1 ] && grep -qv '^NOT RUN: the advisories ' "$logs/not-run"; then verdict=FAILED; fi
    printf '%s: %d steps passed, %d failed; %d checks not run (%d s)\n' \
        $verdict "$(wc -l <"$logs/passed")" "$(wc -l <"$logs/failed")" "$(wc -l <"$logs/not-run")" $SECONDS
    [ $verdict = OK ] || exit 1
    exit 0
}
