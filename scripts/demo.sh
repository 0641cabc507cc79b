#!/usr/bin/env bash
# Builds xcron without optimisation, and starts `xcron dev --demo`. Arguments go to that command. Runs from any directory.
# scripts/test.sh reuses the build. Nothing is installed, because this build is too slow to measure or deploy.
set -euo pipefail
start=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/dev-build.sh

command -v cargo >/dev/null || { echo 'scripts/demo.sh needs Rust 1.100 or newer: https://rustup.rs' >&2 && exit 1; }
# With --workspace, the dependencies have the features that they have in the tests.
cargo build --locked --workspace --bin xcron
program=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)/debug/xcron

# Arguments may have relative paths.
cd "$start"
exec "$program" dev --demo --receiver-port 8009 "$@"
