# shellcheck shell=bash
# Runs, times and counts the steps of the test scripts, which source it. A step prints one line; its output is shown only if it fails.
# A check that lacks a tool prints "NOT RUN: " and the reason. With REQUIRE_ALL_CHECKS=1 that is a failure, except for the advisories.

source scripts/profiles.sh
FAILURE_LINES_MAX=150

# `cargo test` runs many clusters in one process, which needs more open files than the usual soft limit of 256 or 1,024.
if [ "$(ulimit -Sn)" != unlimited ] && [ "$(ulimit -Sn)" -lt 65536 ]; then
    ulimit -Sn 65536 2>/dev/null || ulimit -Sn 10240 2>/dev/null || ulimit -Sn hard || true
fi

logs=$(mktemp -d)
mkdir "$logs"/{output,running}
touch "$logs"/{passed,failed,parts,output/notes}
background_jobs=()
began=$SECONDS

# On a terminal, each line replaces the progress line.
clear_line=''
[ ! -t 1 ] || clear_line=$'\r\033[K'

# Names the running steps, with the latest line that one of them has printed: each second on a terminal, and otherwise each minute.
show_progress() {
    local reported=0 elapsed names newest line
    while sleep 1 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do
        elapsed=$((SECONDS - began))
        [ -n "$clear_line" ] || ((elapsed - reported >= 60)) || continue
        reported=$elapsed

        names=$(ls -Lt "$logs/running" 2>/dev/null) || continue
        [ -n "$names" ] || continue
        newest=${names%%$'\n'*}
        line="  $((elapsed / 60)) min $((elapsed % 60)) s: ${names//$'\n'/, }: "
        line+=$(tail -n 1 "$logs/output/$newest" | tr -cd '[:print:]' | tr -s ' ' | sed 's/^ //')

        if [ -n "$clear_line" ]; then printf '%s%.79s' "$clear_line" "$line"; else printf '%.120s\n' "$line"; fi
    done
}
show_progress &
progress=$!
trap 'kill $progress 2>/dev/null; [ -s "$logs/failed" ] || rm -rf "$logs"' EXIT

# Usage: step NAME COMMAND... A failure is counted, and the next step still runs. NAME must be unique, and usable as a file name.
step() {
    local name=$1 log=$logs/output/$1 result=passed times tests TIMEFORMAT='%0R %0U %0S' real user system
    shift

    touch "$log"
    ln -s "$log" "$logs/running/$name"
    times=$({ time "$@" >>"$log" 2>&1; } 2>&1) || result=failed
    rm "$logs/running/$name"
    echo "$name" >>"$logs/$result"

    read -r real user system <<<"$times"
    # These are the closing lines of `cargo test` and of nextest.
    tests=$(awk '/^test result: / { count += $4 } /^ *Summary \[/ { sub(/.*\] /, ""); count += $1 }
        END { if (count) print ", " count " tests" }' "$log")
    printf '%s%s  %-42s %5d s (CPU %d s)%s\n' "$clear_line" $result "$name" "$real" $((user + system)) "$tests"
}

# Usage: part_step 'PART[: DETAIL]' COMMAND... A step that counts towards a part, whose result and time `finish` prints.
part_step() {
    local started=$SECONDS result=passed
    step "$@"
    if grep -qxF "$1" "$logs/failed"; then result=FAILED; fi
    echo "${1%%:*} $result $((SECONDS - started))" >>"$logs/parts"
}

# A step that all later ones depend on.
required_step() {
    step "$@"
    if grep -qxF "$1" "$logs/failed"; then finish; fi
}

# Usage: in_background COMMAND... The command runs steps, and `wait_for_all` waits for it.
in_background() {
    # Without the trap, a background job and its children would ignore Ctrl-C.
    (trap - INT && "$@") &
    background_jobs+=($!)
}

wait_for_all() {
    local index
    for ((index = 0; index < ${#background_jobs[@]}; index++)); do
        wait "${background_jobs[index]}" || echo 'a background job was cut short' >>"$logs/failed"
    done
    background_jobs=()
}

has_nextest() {
    cargo nextest --version &>/dev/null
}

# Usage: rust_tests THREADS_PER_CORE CARGO_OPTION... [-- FILTER...]
# Uses nextest if it is installed, because it ends a test that hangs. `cargo test` runs the same tests without a time limit.
rust_tests() {
    local threads=$(($(nproc) * $1))
    shift
    if ! has_nextest; then
        RUST_TEST_THREADS=$threads cargo test --no-fail-fast "$@"
        return
    fi

    # By default, nextest hides the output of a passed test, which may say that a tool is missing.
    cargo nextest run --no-fail-fast --success-output final --failure-output final --test-threads $threads "$@"
}

# Usage: profile_tests PROFILE THREADS_PER_CORE CARGO_OPTION... Runs the tests of a profile in .config/nextest.toml.
profile_tests() {
    local profile=$1 filters
    shift
    if has_nextest; then
        rust_tests "$@" --profile "$profile"
    else
        read_filters "$profile" && rust_tests "$@" -- "${filters[@]}"
    fi
}

# Prints the end of each failed step's output, without the lines of passed tests and of compiled crates.
show_failures() {
    local name log
    while read -r name; do
        log=$logs/output/$name
        [ -f "$log" ] || continue
        echo "== $name"
        # nextest prints a test's output after the line with its result.
        awk '/^ *[A-Z+ -]+ \[ *[0-9.]+s\]|^error/ { has_passed = /PASS|SLOW|LEAK/ && !/FAIL/ }
            !has_passed && !/^test .* \.\.\. ok$|^ *(Compiling|Checking) /' "$log" | cut -c 1-1000 >"$logs/failure"
        tail -n $FAILURE_LINES_MAX "$logs/failure"

        # After several failures, the end of the output has only the last of them.
        if [ "$(wc -l <"$logs/failure")" -gt $FAILURE_LINES_MAX ]; then
            grep -a -m 10 -A 3 'panicked at' "$logs/failure" || true
            grep -a -E '^ *(FAIL|TIMEOUT) \[' "$logs/failure" | sort -u || true
        fi
    done <"$logs/failed"
    echo "The whole output of each step is in $logs/output."
}

# Prints each part's result, and the sum of its steps' times.
show_parts() {
    awk '!($1 in result) { order[++count] = $1 }
        result[$1] != "FAILED" { result[$1] = $2 }
        { seconds[$1] += $3 }
        END {
            if (count) print "== parts"
            for (i = 1; i <= count; i++) {
                part = order[i]
                printf "%s  %-16s %2d min %2d s\n", result[part], part, seconds[part] / 60, seconds[part] % 60
            }
        }' "$logs/parts"
}

# Lists what has failed or not run, prints the closing line, and exits.
finish() {
    local verdict=OK
    wait_for_all
    printf '%s' "$clear_line"
    if [ -s "$logs/failed" ]; then
        verdict=FAILED
        show_failures
    fi

    cat "$logs"/output/* | grep -ao 'NOT RUN: .*' | sort | tee "$logs/not-run" || true
    if [ "${REQUIRE_ALL_CHECKS:-}" = 1 ] && grep -qv '^NOT RUN: the advisories ' "$logs/not-run"; then verdict=FAILED; fi

    show_parts
    sed 's/^/FAILED: /' "$logs/failed"
    printf '%s: %d steps passed, %d failed; %d checks not run (%d s)\n' \
        $verdict "$(wc -l <"$logs/passed")" "$(wc -l <"$logs/failed")" "$(wc -l <"$logs/not-run")" $((SECONDS - began))
    [ $verdict = OK ] || exit 1
    exit 0
}
