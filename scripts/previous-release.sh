# shellcheck shell=bash
# Names and builds the release from which this version upgrades. scripts/full.sh and scripts/semver.sh source this file.

# A hash, because tags do not reach every clone.
previous_release=6b0957ab

# Usage: build_previous_release PROGRAM CARGO_OPTION... Builds the release into the file PROGRAM, unless that exists.
# It uses the checkout's target folder, which has the dependencies already, so the checkout's program must be built again afterwards.
build_previous_release() {
    local program=$1 target tree status=0
    shift
    [ ! -x "$program" ] || return 0

    target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
    tree=$(mktemp -d)
    git archive "$previous_release" | tar -x -m -C "$tree" &&
        (cd "$tree" && CARGO_TARGET_DIR=$target cargo build "$@" --bin xcron) &&
        install -D "$target/debug/xcron" "$program" || status=$?
    rm -rf "$tree"
    return $status
}
