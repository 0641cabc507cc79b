# Nodes as processes, for scripts/cluster.sh and scripts/chaos.sh, which source this file. Owns their directories, pid files
# and signals. The callers own the addresses.
#
# The caller sets NODES_DIR (absolute) and XCRON (the program), and defines
#   api_address I, peer_address I    ip:port of a node's API and of its peer port
#   node_prefix I                    sets the array PREFIX: words before the command of a node (may be empty)
#   node_arguments I                 sets the array ARGUMENTS: further arguments of `xcron serve` (may be empty)
# Nodes are numbered from 1. The files of node I are in NODES_DIR/node-I: data/, log, pid.
# shellcheck shell=bash

# Longest times in seconds until a node is ready, until it has stopped, and until it has ended after `kill -9`.
: "${XCRON_READY_SECS:=60}"
: "${XCRON_STOP_SECS:=20}"
KILL_SECS=10
# Set by the caller's node_prefix and node_arguments.
PREFIX=()
ARGUMENTS=()

fail() {
    printf '%s: %s\n' "${0##*/}" "$*" >&2
    exit 1
}

# Fails unless $1 is a number above 0.
check_number() {
    case $1 in
    '' | *[!0-9]* | 0*) fail "'$1' is no number of a node: they count from 1" ;;
    esac
}

node_dir() { printf '%s/node-%d\n' "$NODES_DIR" "$1"; }

# The number of nodes. They are numbered without gaps.
node_count() {
    local count=0
    while [ -d "$(node_dir $((count + 1)))" ]; do count=$((count + 1)); done
    printf '%d\n' "$count"
}

check_node() {
    check_number "$1"
    [ -d "$(node_dir "$1")" ] || fail "there is no node $1 in $NODES_DIR: it has $(node_count)"
}

# The pid of a running node, or nothing. A pid is valid only if its command line has our data directory, because pids are
# reused. A process that has ended but was not collected has no command line.
node_pid() {
    local dir pid arguments
    dir=$(node_dir "$1")
    [ -f "$dir/pid" ] || return 0
    pid=$(cat "$dir/pid")
    case $pid in '' | *[!0-9]*) return 0 ;; esac
    arguments=$(ps -ww -o args= -p "$pid" 2>/dev/null) || return 0
    case $arguments in
    *" --data $dir/data "*) printf '%s\n' "$pid" ;;
    esac
}

is_running() { [ -n "$(node_pid "$1")" ]; }

is_paused() {
    local pid state
    pid=$(node_pid "$1")
    [ -n "$pid" ] || return 1
    state=$(ps -o state= -p "$pid" 2>/dev/null) || return 1
    case $state in T*) ;; *) return 1 ;; esac
}

# Sends signal $2 to node $1. Fails if it does not run.
signal_node() {
    local pid
    pid=$(node_pid "$1")
    [ -n "$pid" ] || fail "node $1 does not run"
    kill -s "$2" "$pid" 2>/dev/null || [ -z "$(node_pid "$1")" ] || fail "signal $2 cannot be sent to node $1"
}

# Sends signal $2 to node $1, which may have ended already, or end at any moment.
signal_if_running() {
    local pid
    pid=$(node_pid "$1")
    [ -z "$pid" ] || kill -s "$2" "$pid" 2>/dev/null || true
}

# Resumes node $1, if it still runs.
wake_node() { signal_if_running "$1" CONT; }

# Waits up to $2 seconds until node $1 has ended.
await_end() {
    local tries=$(($2 * 20))
    while is_running "$1"; do
        [ "$tries" -gt 0 ] || return 1
        tries=$((tries - 1))
        sleep 0.05
    done
    rm -f "$(node_dir "$1")/pid"
}

# Runs a command in the network of node $1.
with_node() {
    local number=$1
    shift
    node_prefix "$number"
    # The bash 3.2 of macOS takes an empty array for an unset variable.
    ${PREFIX[@]+"${PREFIX[@]}"} "$@"
}

is_ready() {
    local status
    status=$(with_node "$1" curl -s -o /dev/null -w '%{http_code}' --max-time 2 "http://$(api_address "$1")/readyz" || true)
    [ "$status" = 200 ]
}

# Waits until node $1 is ready. Otherwise prints the end of its log, and fails.
await_ready() {
    local deadline=$((SECONDS + XCRON_READY_SECS))
    until is_ready "$1"; do
        if ! is_running "$1"; then
            tail -n 20 "$(node_dir "$1")/log" >&2
            fail "node $1 has ended; its log is above, and in $(node_dir "$1")/log"
        fi
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 20 "$(node_dir "$1")/log" >&2
            fail "node $1 is not ready after $XCRON_READY_SECS s; the end of its log is above"
        fi
        sleep 0.1
    done
}

# The peer addresses of all nodes except $1, separated by commas.
peers_of() {
    local other list='' count
    count=$(node_count)
    for ((other = 1; other <= count; other++)); do
        [ "$other" -eq "$1" ] || list+="${list:+,}$(peer_address "$other")"
    done
    printf '%s\n' "$list"
}

# Whether any node has data, so that the cluster exists.
have_data() {
    local number count
    count=$(node_count)
    for ((number = 1; number <= count; number++)); do
        [ ! -f "$(node_dir "$number")/data/identity" ] || return 0
    done
    return 1
}

# Starts node $1 without waiting for it. Creates its directory if necessary. Every start names all other nodes, and founds no
# cluster.
spawn_node() {
    local dir tries command join
    check_number "$1"
    is_running "$1" && fail "node $1 runs already, as process $(node_pid "$1")"
    dir=$(node_dir "$1")
    mkdir -p "$dir"
    make_secret
    node_prefix "$1"
    node_arguments "$1"
    # --data must come first, because node_pid searches for it.
    command=("$XCRON" serve --data "$dir/data" --listen "$(api_address "$1")" --peer-listen "$(peer_address "$1")"
        --secret-file "$NODES_DIR/secret")
    join=$(peers_of "$1")
    [ -z "$join" ] || command+=(--join "$join")
    # In its own process group, so that Ctrl-C does not reach it. It inherits no open file of this script.
    set -m
    nohup ${PREFIX[@]+"${PREFIX[@]}"} "${command[@]}" ${ARGUMENTS[@]+"${ARGUMENTS[@]}"} </dev/null >>"$dir/log" 2>&1 &
    printf '%d\n' $! >"$dir/pid"
    # Until the exec, the process has the command line of this script.
    for ((tries = 0; tries < 250; tries++)); do
        if is_running "$1" || ! kill -0 $! 2>/dev/null; then break; fi
        sleep 0.02
    done
    disown $! 2>/dev/null || true
    set +m
}

start_node() {
    spawn_node "$1"
    await_ready "$1"
}

# Founds the cluster with node $1 (default 1), which waits for that.
found_cluster() {
    local deadline=$((SECONDS + XCRON_READY_SECS)) said number=${1:-1}
    until said=$(with_node "$number" "$XCRON" cluster init --api "http://$(api_address "$number")" 2>&1); do
        is_running "$number" || fail "node $number has ended: $(tail -n 5 "$(node_dir "$number")/log")"
        [ "$SECONDS" -lt "$deadline" ] || fail "node $number does not found the cluster: $said"
        sleep 0.2
    done
}

# Starts the missing nodes from $1 to $2 together, and waits for them. A new cluster is founded first.
make_nodes() {
    local number is_new=yes
    ! have_data || is_new=
    # Created before the first start, so that each start names all.
    for ((number = $1; number <= $2; number++)); do mkdir -p "$(node_dir "$number")"; done
    for ((number = $1; number <= $2; number++)); do spawn_node "$number"; done
    [ -z "$is_new" ] || found_cluster
    for ((number = $1; number <= $2; number++)); do await_ready "$number"; done
}

kill_node() {
    signal_node "$1" KILL
    await_end "$1" "$KILL_SECS" || fail "node $1 is still there $KILL_SECS s after kill -9"
}

# Stops a node. A paused node is resumed first, because it could not end.
stop_node() {
    signal_node "$1" TERM
    wake_node "$1"
    await_end "$1" "$XCRON_STOP_SECS" || fail "node $1 does not end within $XCRON_STOP_SECS s; use 'kill $1'"
}

# Stops every running node, and kills those that do not end.
end_all_nodes() {
    local number count pid
    count=$(node_count)
    for ((number = 1; number <= count; number++)); do
        pid=$(node_pid "$number")
        [ -z "$pid" ] || kill -s TERM "$pid" 2>/dev/null || true
        wake_node "$number"
    done
    for ((number = 1; number <= count; number++)); do
        await_end "$number" "$XCRON_STOP_SECS" && continue
        printf '%s: node %d does not end by itself, and is killed\n' "${0##*/}" "$number" >&2
        pid=$(node_pid "$number")
        [ -z "$pid" ] || kill -s KILL "$pid" 2>/dev/null || true
        await_end "$number" "$KILL_SECS" || true
    done
}

# One secret for all nodes, readable only by its owner.
make_secret() {
    [ -f "$NODES_DIR/secret" ] && return
    (
        umask 077
        od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n' >"$NODES_DIR/secret.new"
        echo >>"$NODES_DIR/secret.new"
    )
    mv "$NODES_DIR/secret.new" "$NODES_DIR/secret"
}

# Sets XCRON to the program that the caller names, or to the release build. `find_program build` builds it first.
find_program() {
    if [ -n "${XCRON:-}" ]; then
        command -v "$XCRON" >/dev/null || fail "XCRON=$XCRON is no program"
        XCRON=$(command -v "$XCRON")
        return
    fi
    XCRON=$PWD/target/release/xcron
    [ "${1:-}" = build ] || [ ! -x "$XCRON" ] || return 0
    cargo build --release --locked --quiet >&2 || fail 'the program does not build'
}
