# shellcheck shell=bash
# Names and builds the release from which this version upgrades. Other scripts source this file.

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

# Usage: follow_upgrade_steps FOLDER. Changes the release's unpacked examples as doc/operate/upgrade.md tells their users to.
follow_upgrade_steps() {
    sed -i 's/2100-01-06]}/2100-01-06], valid_until: 2100-12-31}/' "$1/src/sdk/java/README.md"
    sed -i 's/"2100-01-06"])/"2100-01-06"], valid_until="2100-12-31")/' "$1/src/sdk/python/examples/three_stories.py"
    sed -i 's/{ holidays }/{ holidays, valid_until: "2100-12-31" }/' "$1/src/sdk/typescript/examples/shop/schedule.ts"
    sed -i '/holidays: .2097/a\    valid_until: 2097-12-31' "$1/doc/start/tutorial.md"
}
