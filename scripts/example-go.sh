#!/usr/bin/env bash
# Builds the Go shop of doc/receivers, and tests it on PostgreSQL.
# Usage: scripts/example-go.sh PROGRAM, after scripts/sdk-python.sh has installed the test tools.
set -euo pipefail
XCRON_BIN=$(realpath -e "${1:?usage: scripts/example-go.sh PROGRAM}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
PATH=$PATH$(printf ':%s' /usr/lib/postgresql/*/bin)
if ! type go initdb &>/dev/null || [ ! -d "$target/sdk-python/site" ]; then
    echo 'NOT RUN: the Go shop needs Go, PostgreSQL, and what scripts/sdk-python.sh builds' && exit
fi
export XCRON_BIN CARGO_TARGET_DIR=$target GO_SHOP=$target/go-shop PYTHONPYCACHEPREFIX=$target/sdk-python/cache
export PYTHONPATH=$target/sdk-python/site:$PWD/src/sdk/python/tests
unset XCRON_TOKEN

go build -C doc/receivers -buildvcs=false -o "$GO_SHOP" .
"$target/sdk-python/venv/bin/python" -m pytest -q -p no:cacheprovider --noconftest --tb=short tests/conformance/go_example.py
