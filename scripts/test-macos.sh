#!/usr/bin/env bash
# What scripts/test.sh runs on macOS: the tests that do not need Linux. The last lines name what was left out.
# Usage: scripts/test-macos.sh gate|quick. This script and those that it sources must work with Apple's bash 3.2.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

mode=${1:-gate}
if [ "$mode" = full ]; then
    echo "'scripts/test.sh full' needs Linux; on macOS, run scripts/test.sh without an argument" >&2
    exit 2
fi
source scripts/dev-build.sh
source scripts/steps.sh

linux_tests=()

# Usage: leave_out WHAT [FILTER...]. Each filter matches any part of a test's path.
leave_out() {
    local what=$1 filter
    shift
    for filter; do
        linux_tests+=("$filter")
    done
    echo "NOT RUN: on macOS, $what${1:+: $*}" >>"$logs/output/notes"
}

# Tests that need namespaces or a preloaded library are not listed, because they report that themselves.
leave_out 'the simulation, the lints, and the long tests of scripts/check.sh'
leave_out 'tests of the worker and of systemd' worker:: systemd_is_told
leave_out 'a test of scripts/check.sh' only_the_named_parts_of_the_gate_run
leave_out 'tests of process metrics' metrics::process:: node::metrics::tests:: a_cluster_has_every_metric
leave_out 'tests that need /proc or /dev/full' without_free_file_descriptors the_soft_limit_of_open_files \
    every_signal_has_a_defined_effect a_full_log_device requests_are_answered_by_threads
leave_out 'tests that need several loopback addresses' front::nginx:: neither_reuse_nor_the_number_of_addresses \
    of_several_addresses_only_the_allowed
leave_out "tests of Linux's resolver and sockets" names::system:: datagrams_of_every_size_pass

# Usage: tests TARGET [PROFILE]. Runs the target's tests, or those of them in the profile, except those that need Linux.
# shellcheck disable=SC2329 # `step` calls it.
tests() {
    local filters=()
    [ $# = 1 ] || read_filters "$2" || return
    filters+=("${linux_tests[@]/#/--skip=}")
    cargo test --locked --workspace --exclude xcron-sim --no-fail-fast "$1" -- "${filters[@]}"
}

step 'unit tests' tests --lib unit
if [ "$mode" = quick ]; then
    step 'format' cargo fmt --all -- --check
    step 'rules of the repository' tests --test=tidy
else
    step 'integration tests' tests '--test=*' integration
    step 'doctests' tests --doc
fi
finish
