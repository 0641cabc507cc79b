#!/usr/bin/env bash
# Checks with cargo-semver-checks that `xcron-client` and `xcron-types` change their public API only as far as their version allows:
# by Cargo's rules, 0.8.0 may break the API of 0.7.0, and 0.7.1 may not. Whatever the version, the Rust examples and the README of the
# previous release must compile, which this script checks first.
# Install that tool with `cargo install --locked cargo-semver-checks`. It must be new enough to read the output of your rustdoc.
# Usage: scripts/semver.sh. Part of `scripts/full.sh`. Runs from any directory.
set -euo pipefail
[ $# = 0 ] || { echo 'usage: scripts/semver.sh' >&2 && exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/previous-release.sh
# The tool does not follow a re-export into another crate, so each crate is checked separately.
crates=(xcron-client xcron-types)

# tests/it/sdk.rs includes the examples, and the client's doctests include the README.
cargo check --locked --workspace --test it
cargo test --locked --workspace --doc

cargo semver-checks --version 2>/dev/null || { echo 'NOT RUN: cargo-semver-checks is not installed' && exit; }
git cat-file -e "$previous_release^{commit}" 2>/dev/null ||
    { echo "NOT RUN: the check of the Rust API needs the commit $previous_release, which this clone lacks" && exit; }

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
baseline=$CARGO_TARGET_DIR/semver/$previous_release-$(rustdoc --version | cut -d ' ' -f 2)
current=$CARGO_TARGET_DIR/semver/current
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# JSON output is unstable. Only rustdoc gets RUSTC_BOOTSTRAP, because cargo would build the dependencies again for it.
printf '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n' >"$work/rustdoc"
chmod +x "$work/rustdoc"

# Usage: describe WORKSPACE FOLDER. Writes the API of all crates into the folder with one build. The tool would build each crate alone.
describe() {
    local flags='-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow' crate
    RUSTDOC=$work/rustdoc RUSTDOCFLAGS=$flags cargo doc --locked --no-deps --lib --manifest-path "$1/Cargo.toml" "${crates[@]/#/--package=}"

    rm -rf "$2"
    mkdir -p "$2.partial"
    for crate in "${crates[@]}"; do
        mv "$CARGO_TARGET_DIR/doc/${crate//-/_}.json" "$2.partial/$crate.json"
    done
    mv "$2.partial" "$2"
}

if [ ! -d "$baseline" ]; then
    git archive --prefix=release/ "$previous_release" | tar -x -m -C "$work"
    # A wrapper changes the file names of our own crates, so the two sides share only dependencies, even if their versions are equal.
    RUSTC_WORKSPACE_WRAPPER=$(command -v env) describe "$work/release" "$baseline"
fi
describe . "$current"

failed=()
for crate in "${crates[@]}"; do
    echo "-- $crate"
    cargo semver-checks --baseline-rustdoc "$baseline/$crate.json" --current-rustdoc "$current/$crate.json" || failed+=("$crate")
done
[ ${#failed[@]} = 0 ] || { echo "The check against $previous_release failed for: ${failed[*]}" >&2 && exit 1; }
