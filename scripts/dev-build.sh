# shellcheck shell=bash
# The build settings of scripts/demo.sh and the gate, which source this file and therefore reuse each other's builds.
# Cargo's own defaults for the profile `dev` suit editing, but these scripts often start from an empty target folder.

# The incremental cache makes a first build slower, and fills gigabytes.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# Each further codegen unit repeats some work, so there is only one for each core.
export CARGO_PROFILE_DEV_CODEGEN_UNITS=${CARGO_PROFILE_DEV_CODEGEN_UNITS:-$(getconf _NPROCESSORS_ONLN)}
# The compiler needs about an eighth less CPU time if its allocator (jemalloc) uses huge pages, and keeps freed ones.
# The compiled program is unaffected.
if [ -e /sys/kernel/mm/transparent_hugepage/enabled ]; then
    export MALLOC_CONF=${MALLOC_CONF:-thp:always,metadata_thp:always,dirty_decay_ms:-1,muzzy_decay_ms:-1}
fi
