#!/usr/bin/env bash
# Runs tests/conformance on the applications that scripts/check.sh has built.
# Usage: scripts/conformance.sh PROGRAM [gate | full | drills | servers | upgrade | burst | bench] [STACK-DATABASE | DATABASE]...
set -euo pipefail
XCRON_BIN=$(realpath -e "${1:?usage: scripts/conformance.sh PROGRAM [gate | full | drills | servers | upgrade | burst | bench] [STACK-DATABASE | DATABASE]...}")
shift
cd "$(dirname "${BASH_SOURCE[0]}")/.."
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export XCRON_BIN CARGO_TARGET_DIR PYTHONPATH=$CARGO_TARGET_DIR/sdk-python/site:$PWD/src/sdk/python/tests:$PWD/scripts
export PYTHONPYCACHEPREFIX=$CARGO_TARGET_DIR/sdk-python/cache PATH=$PATH:/usr/sbin
unset XCRON_API XCRON_TOKEN XCRON_NAMESPACE

at_once=$(($(nproc) * 3 / 2)) arguments=(-m pytest -q -p no:cacheprovider --tb=short tests/conformance)
export CONFORMANCE_MODE=gate
case ${1:-} in gate | full | drills | servers | upgrade | burst | bench) CONFORMANCE_MODE=$1 && shift ;; esac
case $CONFORMANCE_MODE in
full) export CONFORMANCE_ORDERS=${CONFORMANCE_ORDERS:-2000} ;;
drills) export CONFORMANCE_ORDERS=${CONFORMANCE_ORDERS:-500} ;;
burst) at_once=1 ;;
bench)
    at_once=1 arguments=(tests/conformance/bench.py)
    [ $# -gt 0 ] || set -- {fastapi,typescript,java}-{postgresql,mariadb}
    ;;
esac

if [ ! -d "$CARGO_TARGET_DIR/sdk-python/site" ]; then
    echo 'NOT RUN: the conformance suite needs the Python SDK, which scripts/sdk-python.sh builds'
    exit
fi
python=$CARGO_TARGET_DIR/sdk-python/venv/bin/python
plan=$("$python" tests/conformance/matrix.py "$CONFORMANCE_MODE" "$@")
sed -n '/^NOT RUN/p' <<<"$plan"
pairs=$(sed '/^NOT RUN/d' <<<"$plan")

# Runs the pairs on standard input, $1 at a time.
run_pairs() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    xargs -r -P "$1" -I {} env CONFORMANCE={} \
        bash -c 'output=$("$@" 2>&1); status=$?; echo "$CONFORMANCE: $output"; exit $((status > 0))' - \
        timeout -s INT 1200 "$python" "${arguments[@]}"
}

if [ "$CONFORMANCE_MODE" != full ]; then
    run_pairs "$at_once" <<<"$pairs"
    exit
fi
# Each SQLite pair runs alone. SQLite has one write lock, which an order with a short timer holds while it waits for xcron.
# Beside other pairs, the customers of test_trial.py occupy that lock, and the timers' handlers fall minutes behind.
status=0
sed '/-sqlite$/d' <<<"$pairs" | run_pairs "$at_once" || status=$?
sed -n '/-sqlite$/p' <<<"$pairs" | run_pairs 1 || status=$?
exit $status
