#!/usr/bin/env bash
# Generates a Python and a TypeScript client from the OpenAPI document of a node, and drives that node with both.
# Also compares its business days with those of the Python package `holidays`.
# Usage: scripts/clients.sh PROGRAM. The generators are installed from PyPI and npm into the target folder.
set -euo pipefail
program=$(realpath "${1:?usage: scripts/clients.sh PROGRAM}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD
tools=${CARGO_TARGET_DIR:-$PWD/target}/clients
mkdir -p "$tools"
cp tests/clients/* "$tools"
cd "$tools"

install_generators() {
    { [ -x venv/bin/pip ] || python3 -m venv venv; } &&
        timeout 240 venv/bin/pip install --quiet --disable-pip-version-check -r requirements.txt &&
        timeout 240 npm install --silent --no-audit --no-fund --ignore-scripts
}
install_generators || { echo 'NOT RUN: the client generators need python3, npm and their registries' && exit; }
[ -z "${INSTALL_ONLY:-}" ] || exit 0
PATH=$tools/venv/bin:$tools/node_modules/.bin:$PATH

data=$(mktemp -d)
port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
api=http://127.0.0.1:$port
"$program" serve --data "$data/node" --listen "127.0.0.1:$port" --groups 4 2>"$data/log" &
node=$!
trap 'kill $node; wait; rm -rf "$data"' EXIT
curl -fs --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null "$api/readyz" || { cat "$data/log" && exit 1; }
curl -fsS --noproxy '*' -o openapi.json "$api/openapi.json"

echo 'post_hooks: []' >generator.yml
rm -rf generated
openapi-python-client generate --path openapi.json --config generator.yml --meta none --output-path generated --fail-on-warning
python drive.py "$api"
PYTHONPATH=$root/src/sdk/python/src python calendars.py "$program" "$api"
python market_days.py "$program" "$api" "$root/doc"

openapi-typescript openapi.json --output api.d.ts
tsc
eslint drive.ts
node drive.js "$api"
