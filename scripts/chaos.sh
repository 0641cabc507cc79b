#!/usr/bin/env bash
# Tests a cluster of real processes under faults. Prints one verdict line for each case. Runs from any directory.
set -euo pipefail

usage() {
    cat <<'END'
Usage: scripts/chaos.sh [OPTIONS] [CASE...]

Each case starts a new cluster, and loads it with `xcron bench` through all nodes. It causes its faults, repairs them, and
checks the callbacks. Without a CASE, all cases run:

  kill-leader        kill -9 of the node that leads the most groups; it is started again after 8 s
  kill-any           kill -9 of each node in turn; each is started again before the next
  kill-two-of-five   kill -9 of two of five nodes at the same time (5 replicas)
  pause-1  pause-5  pause-30
                     pause the node that leads the most groups for this many seconds (SIGSTOP)
  partition          this node is cut off from the others for 10 s; clients reach all nodes
  partition-deaf     it can send to the others, but receives nothing from them, for 10 s
  partition-mute     it receives from the others, but cannot send to them, for 10 s
  rolling-restart    stop and start each node in turn
  power-cut          kill -9 of all nodes at the same time, then a start of all
  power-loss         the same, and the disks lose all data that was not synced (needs root, loop devices, perl)
  grow               1 -> 3 -> 5 -> 7 nodes with tasks pending
  drain              one of four nodes is drained
  at-most-once       $XCRON_CHAOS_ONCE [10000] at-most-once tasks, due in the same second, with a target on another host
  operations         the work of operators in random order, with kill -9 in between: restarts, restarts while a node is
                     down, a lost disk, growth, shrinking, two of three nodes lost for good. No group may have fewer than
                     three voters. $XCRON_CHAOS_ROUNDS [20] rounds, with the seed $XCRON_CHAOS_SEED. It takes half an
                     hour, so it runs only when it is named

Options:
  --rate R           creates per second [default: 300]
  --pending N        tasks pending before `grow` and `drain` [default: 100000]
  --base-port PORT   first port of cases on loopback [default: 18000]
  --keep             keep the directory of a case that fails

The columns of a line: case, verdict, acknowledged creates, missing, early and repeated callbacks, the latest callback in ms
after its due time, and notes. Faults begin just before a full second, because tasks are due at full seconds.
PASS requires:
  - no missing callback, no early one, and none of a refused create
  - no second fire for one due time
  - at most as many repeated callbacks as tasks were due in the second of each fault. None in cases without a fault:
    rolling-restart, grow, drain
  - afterwards every node is ready and fires
The partition cases create network namespaces xcron-chaos-*. They need root, ip and nft. Cases without their needs are SKIPPED.
Exit code: 0 if all cases passed, 1 if one failed, 3 if none failed but some were skipped.
The program is $XCRON, or target/release/xcron, which is built first.
END
}

cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/nodes.sh
. scripts/chaos/network.sh
. scripts/chaos/view.sh
. scripts/chaos/load.sh
. scripts/chaos/power.sh
. scripts/chaos/operations.sh

CASES=(kill-leader kill-any kill-two-of-five pause-1 pause-5 pause-30 partition partition-deaf partition-mute
    rolling-restart power-cut power-loss grow drain at-most-once)
# Seconds of load before the first fault and after the last one.
WARM_SECS=6
AFTER_SECS=6
# Seconds from a create to its due time.
DELAY_SECS=5
# Longest wait of the bench for callbacks after the last due time, and longest wait for a stable cluster, in seconds.
WAIT_SECS=60
REST_SECS=300
PARTITION_SECS=10
# Longest time until a minority refuses a call, in milliseconds.
REFUSAL_MS_MAX=2000
SKIPPED=3

RATE=300
PENDING=100000
BASE_PORT=18000
KEEP=
OPTIONS=()
CHOSEN=()
while [ $# -gt 0 ]; do
    case $1 in
    --rate | --pending | --base-port)
        [ $# -ge 2 ] || fail "$1 needs a value"
        case $2 in '' | *[!0-9]* | 0*) fail "$1 $2: not a number above 0" ;; esac
        case $1 in
        --rate) RATE=$2 ;;
        --pending) PENDING=$2 ;;
        *) BASE_PORT=$2 ;;
        esac
        OPTIONS+=("$1" "$2")
        shift 2
        ;;
    --keep) KEEP=yes OPTIONS+=(--keep) && shift ;;
    -h | --help) usage && exit ;;
    -*) usage >&2 && fail "there is no option $1" ;;
    *)
        [[ " ${CASES[*]} operations " = *" $1 "* ]] || fail "there is no case '$1'; scripts/chaos.sh --help lists them"
        CHOSEN+=("$1") && shift
        ;;
    esac
done
[ ${#CHOSEN[@]} -gt 0 ] || CHOSEN=("${CASES[@]}")

# Each of several cases runs in its own process, so that its trap always cleans up.
if [ ${#CHOSEN[@]} -gt 1 ]; then
    find_program build
    export XCRON
    worst=0
    XCRON_CHAOS_HEADER=yes
    for chosen in "${CHOSEN[@]}"; do
        code=0
        XCRON_CHAOS_HEADER=$XCRON_CHAOS_HEADER scripts/chaos.sh "${OPTIONS[@]}" "$chosen" || code=$?
        [ "$code" -lt 128 ] || exit "$code"
        case $code:$worst in
        0:* | "$SKIPPED":1) ;;
        "$SKIPPED":*) worst=$SKIPPED ;;
        *) worst=1 ;;
        esac
        XCRON_CHAOS_HEADER=no
    done
    exit "$worst"
fi

CASE=${CHOSEN[0]}
[ "${XCRON_CHAOS_HEADER:-yes}" = no ] ||
    printf '%-16s %-7s %9s %7s %6s %8s %10s  %s\n' case verdict acked missing early repeated silence_ms notes

LOAD_PID=
VERDICT=
clean_up() {
    local code=$? number count space pid
    trap - EXIT
    if [ -z "$VERDICT" ] && [ "$code" -lt 128 ]; then
        note 'the case itself failed: see the errors above'
        print_verdict FAIL - - - - -
    fi
    if [ -n "$LOAD_PID" ]; then
        kill -s KILL "$LOAD_PID" 2>/dev/null || true
        wait "$LOAD_PID" 2>/dev/null || true
    fi
    end_watch
    count=$(node_count)
    for ((number = 1; number <= count; number++)); do
        pid=$(node_pid "$number")
        [ -z "$pid" ] || kill -s KILL "$pid" 2>/dev/null || true
    done
    for ((number = 1; number <= count; number++)); do await_end "$number" "$KILL_SECS" || true; done
    drop_disks
    for space in "${SPACES[@]}"; do ip netns del "$space" || true; done
    if [ -n "$KEEP" ] && [ "$VERDICT" != PASS ]; then
        printf 'chaos.sh: the logs of %s are in %s\n' "$CASE" "$NODES_DIR" >&2
    else
        rm -rf "$NODES_DIR"
    fi
}

NOTES=()
note() { NOTES+=("$*"); }
FAILED=
# Records a reason for FAIL. The case continues.
wrong() {
    FAILED=yes
    note "$*"
}

print_verdict() {
    VERDICT=$1
    local notes
    notes=$(printf '%s; ' "${NOTES[@]:-}")
    printf '%-16s %-7s %9s %7s %6s %8s %10s  %s\n' "$CASE" "$@" "${notes%; }"
}

skip() {
    note "$*"
    print_verdict SKIPPED - - - - -
    exit "$SKIPPED"
}

# Ends the case with an error.
give_up() {
    note "$*"
    print_verdict FAIL - - - - -
    exit 1
}

start_nodes() {
    make_nodes 1 "$1"
    await_rest "$1"
}

# Calls the API from the clients' network.
ask() { "${HUB[@]}" curl -s --max-time 5 "$@" || true; }

kill_leader() {
    local victim
    start_nodes 3
    start_load 30
    victim=$(busiest)
    before_second
    kill_node "$victim"
    sleep 8
    start_node "$victim"
    judge 1
}

kill_any() {
    local victim
    start_nodes 3
    start_load 60
    for victim in 1 2 3; do
        before_second
        kill_node "$victim"
        sleep 4
        start_node "$victim"
        sleep 4
    done
    judge 3
}

kill_two_of_five() {
    local first second
    SERVE=(--replicas 5)
    start_nodes 5
    start_load 30
    first=$(busiest)
    second=$((first % 5 + 1))
    before_second
    signal_node "$first" KILL
    signal_node "$second" KILL
    await_end "$first" "$KILL_SECS"
    await_end "$second" "$KILL_SECS"
    sleep 8
    start_node "$first"
    start_node "$second"
    judge 2
}

pause() {
    local victim
    start_nodes 3
    start_load $(($1 + 25))
    victim=$(busiest)
    before_second
    signal_node "$victim" STOP
    sleep "$1"
    signal_node "$victim" CONT
    judge 1
}

partition() {
    local victim
    make_network 3
    start_nodes 3
    start_load $((PARTITION_SECS + 30))
    victim=$(busiest)
    before_second
    cut_off "$victim" "$1"
    sleep 4
    [ "$1" != both ] || ask_minority "$victim"
    sleep $((PARTITION_SECS - 4))
    reconnect "$victim"
    judge 1
}

# A node without a majority must soon refuse calls, whether it has led the task's group or not. Several tasks, for several
# groups.
ask_minority() {
    local id answer took_ms worst_ms=0
    for id in minority-1 minority-2 minority-3 minority-4; do
        answer=$("${HUB[@]}" curl -s --max-time 20 -w ' %{time_total}' "http://$(api_address "$1")/xcron/createTask" \
            -d '{"task_id":"'"$id"'","type":2,"format":"4000000000","callback":{"url":"http://127.0.0.1:9/"}}' || true)
        took_ms=$(printf '%s\n' "${answer##* }" | awk '{ printf "%d", $1 * 1000 }')
        [ "$took_ms" -le "$worst_ms" ] || worst_ms=$took_ms
        case $answer in *'"code":1004'*) ;; *) wrong "the minority answers ${answer% *}" && return ;; esac
    done
    note "the minority refuses within $worst_ms ms"
    [ "$worst_ms" -le "$REFUSAL_MS_MAX" ] || wrong "that is more than $REFUSAL_MS_MAX ms"
}

rolling_restart() {
    local number
    start_nodes 3
    start_load 60
    for number in 1 2 3; do
        stop_node "$number"
        start_node "$number"
        sleep 4
    done
    judge 0
}

power_cut() {
    local number pids=()
    start_nodes 3
    start_load 30
    for number in 1 2 3; do pids+=("$(node_pid "$number")"); done
    before_second
    kill -s KILL "${pids[@]}"
    for number in 1 2 3; do await_end "$number" "$KILL_SECS"; done
    for number in 1 2 3; do spawn_node "$number"; done
    for number in 1 2 3; do await_ready "$number"; done
    judge 1
}

power_loss() {
    local number
    check_disks
    for number in 1 2 3; do make_disk "$number"; done
    start_nodes 3
    start_load 30
    before_second
    cut_power
    for number in 1 2 3; do
        # The node may have ended by itself, because its disk refuses writes.
        signal_if_running "$number" KILL
        await_end "$number" "$KILL_SECS"
    done
    mount_disks
    for number in 1 2 3; do spawn_node "$number"; done
    for number in 1 2 3; do await_ready "$number"; done
    judge 1
}

grow() {
    local number step began before=1 copies bytes ideal
    start_nodes 1
    add_pending
    start_load "${XCRON_CHAOS_GROW_SECS:-180}"
    for step in 3 5 7; do
        began=$SECONDS
        for ((number = step - 1; number <= step; number++)); do start_node "$number"; done
        await_rest "$step"
        copies=$(counted xcron_snapshots_sent_total) bytes=$(counted xcron_snapshot_sent_bytes_total)
        # 64 groups with three replicas: up to three nodes, each new node gets all groups. A later one gets its share of all
        # replicas.
        ideal=$((before < 3 ? 64 * (step - before) : 64 * 3 * (step - before) / step))
        note "$step nodes even after $((SECONDS - began)) s, $(shares "$step"), so far $copies snapshots with $((bytes >> 20)) MiB (this step needs $ideal new replicas; a short log is sent as it is)"
        before=$step
    done
    judge 0
}

drain() {
    local began
    start_nodes 4
    add_pending
    start_load 60
    began=$SECONDS
    "${HUB[@]}" "$XCRON" cluster drain "$(node_id 2)" --api "http://$(api_address 1)" >>"$NODES_DIR/bench.log" 2>&1 ||
        give_up "cluster drain fails: $(tail -n 1 "$NODES_DIR/bench.log")"
    await_end 2 "$REST_SECS" || give_up 'the drained node does not end'
    note "drained after $((SECONDS - began)) s"
    await_rest 3
    note "$(shares 3)"
    judge 0
}

# Through a network, so that connections can be refused, closed and used up as between machines.
at_most_once() {
    make_network 3
    start_nodes 3
    bench_command
    "${BENCH[@]}" --api "$(apis)" -n "${XCRON_CHAOS_ONCE:-10000}" -c 64 --delay 15 --delivery at_most_once --wait "$WAIT_SECS" \
        >"$NODES_DIR/bench.json" 2>>"$NODES_DIR/bench.log" &
    LOAD_PID=$!
    judge 0
}

NODES_DIR=$(mktemp -d "${TMPDIR:-/tmp}/xcron-chaos-XXXXXX")
NODES_DIR=$(cd "$NODES_DIR" && pwd -P)
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
find_program build
case $CASE in
pause-*) pause "${CASE#pause-}" ;;
partition) partition both ;;
partition-deaf) partition in ;;
partition-mute) partition out ;;
*) "${CASE//-/_}" ;;
esac
