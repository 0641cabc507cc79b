#!/usr/bin/env bash
# Checks with cargo-semver-checks that the Rust SDK and its types keep the public API of the latest release.
# Usage: scripts/semver.sh. Part of `scripts/test.sh full`. Runs from any directory.
set -euo pipefail
[ $# = 0 ] || { echo 'usage: scripts/semver.sh' >&2 && exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The release is named by its hash, because tags do not reach every clone.
release=3fa4523

cargo semver-checks --version 2>/dev/null || { echo 'NOT RUN: cargo-semver-checks is not installed' && exit; }
git cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "NOT RUN: the check of the Rust API needs the commit $release, which this clone lacks" && exit; }

baseline=$(mktemp -d)
trap 'rm -rf "$baseline"' EXIT
git archive "$release" | tar -x -C "$baseline"

# Cargo's rules let 0.5 break the API of 0.4, so without `--release-type minor` the tool would skip every check.
# The types are checked separately, because the tool does not follow the SDK's re-exports into another crate.
cargo semver-checks --package xcron-client --package xcron-types --baseline-root "$baseline" --release-type minor
