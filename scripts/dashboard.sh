#!/usr/bin/env bash
# Checks the dashboard: eslint and tsc on its scripts, and a real browser with axe-core against `xcron dev --demo`.
# Usage: scripts/dashboard.sh PROGRAM [FOLDER]. With a folder, it also saves each page there in light, dark, phone and Chinese.
# The tools are installed from npm into the target folder.
set -euo pipefail
program=$(realpath -e "${1:?usage: scripts/dashboard.sh PROGRAM [FOLDER]}")
screenshots=${2:+$(realpath -m "$2")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-$PWD/target}/dashboard")

if ! command -v npm >/dev/null || ! node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; then
    echo 'NOT RUN: the checks of the dashboard need Node.js 26 or newer, and npm' && exit
fi
mkdir -p "$tools"
rm -rf "$tools/assets" "$tools"/*.js
cp -R tests/dashboard/* src/dashboard/assets "$tools"
cd "$tools"
timeout 240 npm install --silent --no-audit --no-fund --no-package-lock --ignore-scripts ||
    { echo 'NOT RUN: the checks of the dashboard need the npm registry' && exit; }
[ -z "${INSTALL_ONLY:-}" ] || exit 0
PATH=$tools/node_modules/.bin:$PATH

eslint --max-warnings 0 .
tsc
browser=$(command -v chromium || command -v chromium-browser) || { echo 'NOT RUN: chromium is not installed' && exit; }
XCRON_BIN=$program BROWSER=$browser SCREENSHOTS=$screenshots node --test --test-reporter spec ./*.test.js
