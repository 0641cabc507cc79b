#!/usr/bin/env bash
# Renews every generated file: the OpenAPI document, the reference pages, the help, the schema of apply files and the SDKs' types.
# Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

program=${CARGO_TARGET_DIR:-target}/debug/xcron
cargo build --locked --workspace --bin xcron --test it
"$program" plan --schema >doc/xcron.schema.json
# The tests that compare these files write them instead.
XCRON_RENEW=1 cargo test --locked --workspace --lib --test it -- tests::openapi golden:: _is_current
scripts/sdk-python.sh --renew "$program"
scripts/sdk-typescript.sh --renew "$program"
