#!/usr/bin/env bash
# Runs the simulation: a whole cluster in one thread, with all random choices from one seed. `scripts/sim.sh --help` shows the
# options. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
# With --workspace, all crates have the features that they have in tests, so they are built only once.
cargo build --quiet --locked --workspace --config scripts/fast-engine.toml --bin xcron-sim
exec "$CARGO_TARGET_DIR/debug/xcron-sim" "$@"
