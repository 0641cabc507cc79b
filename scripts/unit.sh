#!/usr/bin/env bash
# Builds and runs the unit tests of one crate, or of all. Runs from any directory.
# Usage: scripts/unit.sh [CRATE] [FILTER...], such as `scripts/unit.sh core retry::`. CRATE is `sim` or a crate's folder in src/.
# Without a filter, it skips the tests in modules named `long`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/profiles.sh

packages=(--workspace)
if [ "${1:-}" = sim ] || { [ -n "${1:-}" ] && [ -f "src/$1/Cargo.toml" ]; }; then
    # With xcron-features, the dependencies have the same features as in every other build of the tests.
    packages=(--package "xcron-$1" --package xcron-features)
    shift
fi

# Tests that run side by side can need more open files than the usual soft limit.
ulimit -Sn hard 2>/dev/null || true

filters=("$@")
[ $# -gt 0 ] || read_filters unit
exec cargo test --locked "${packages[@]}" --lib -- "${filters[@]}"
