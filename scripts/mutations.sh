#!/usr/bin/env bash
# Tests the simulation: known bugs (sim/mutations) are inserted into a copy of the product, and each must be found within some
# seeds. `scripts/mutations.sh --help` shows the options. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
cargo build --quiet --locked --workspace --config scripts/fast-engine.toml --bin mutants
exec "$CARGO_TARGET_DIR/debug/mutants" "$@"
