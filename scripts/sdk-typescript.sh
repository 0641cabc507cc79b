#!/usr/bin/env bash
# Checks the TypeScript SDK: its generated types, eslint, tsc, and the tests against its tarball, installed outside the checkout.
# Usage: scripts/sdk-typescript.sh [--renew] PROGRAM. With --renew, it only writes the generated types into the checkout.
# The tools are installed from npm into the target folder, and the tarball is left there.
# Of the recipes, only those for pg and Knex run here. scripts/sdk-typescript-stacks.sh runs the others.
# With INSTALL_ONLY it only installs the tools, and with BUILD_ONLY it stops after the applications of the conformance suite.
set -euo pipefail
renew=false arguments=()
for argument; do
    if [ "$argument" = --renew ]; then renew=true; else arguments+=("$argument"); fi
done
program=$(realpath -e "${arguments[0]:?usage: scripts/sdk-typescript.sh [--renew] PROGRAM}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/previous-release.sh
sdk=$PWD/src/sdk/typescript
tools=$(realpath -m "${CARGO_TARGET_DIR:-$PWD/target}/sdk-typescript")

if ! command -v npm >/dev/null || ! node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; then
    echo 'NOT RUN: the TypeScript SDK needs Node.js 26 or newer, and npm' && exit
fi
mkdir -p "$tools"
cd "$tools"
if ! cmp -s "$sdk/package.json" node_modules/.installed; then
    cp "$sdk/package.json" .
    if ! timeout 600 npm install --loglevel error --no-audit --no-fund --no-package-lock --ignore-scripts; then
        # With a registry that responds, the fault is in package.json.
        timeout 30 npm view --prefer-online --fetch-retries 0 --cache "$tools/probe" typescript version &>/dev/null && exit 1
        echo 'NOT RUN: the TypeScript SDK needs the npm registry' && exit
    fi
    cp package.json node_modules/.installed
fi
[ -z "${INSTALL_ONLY:-}" ] || exit 0
PATH=$tools/node_modules/.bin:$PATH$(printf ':%s' /usr/lib/postgresql/*/bin)

# Both the copy and the app find the tools in the folder above them.
work=$(mktemp -d)
trap 'wait; rm -rf "$work"' EXIT
ln -s "$tools/node_modules" "$work/node_modules"
mkdir "$work/package" "$work/app"
tar -C "$sdk" --exclude node_modules --exclude dist -c . | tar -C "$work/package" -x
cp "$sdk/../../../LICENSE" "$work/package"
cd "$work/package"

if $renew; then
    node scripts/generate.js "$program" "$sdk/src/generated"
    exit
fi
node scripts/generate.js "$program" "$work/generated"
if ! diff -ru src/generated "$work/generated" >"$work/diff"; then
    head -40 "$work/diff"
    echo "The generated types are stale. Run: scripts/renew.sh" >&2 && exit 1
fi

cp -R examples/shop/. tests/readme
cp -R examples/recipes/. tests/stacks
rm -r examples
node scripts/examples.js README.md tests/readme
node scripts/examples.js README.md tests/stacks --recipes
cp -R "$sdk"/../../../{tests/conformance/apps/typescript,tests/deployed/provider.mjs,scripts/benchmarks/clients/*.mjs,tests/upgrade/shop.mjs} .
[ -n "${BUILD_ONLY:-}" ] || eslint --max-warnings 0 . &
lint=$!
# This runs tsc.
npm pack --loglevel warn --pack-destination "$work" >"$work/pack" || { cat "$work/pack" && exit 1; }
cp "$work"/xcron-*.tgz "$tools"

rm -rf "$tools/conformance"
mkdir "$tools/conformance"
cp -R typescript/*.cts tests/stacks/{serve.ts,pg,knex} "$tools/conformance"
(
    cd "$tools/conformance"
    echo '{"private": true, "type": "module"}' >package.json
    npm install --loglevel error --offline --no-audit --no-fund "$work"/xcron-*.tgz
    tsc --strict --skipLibCheck --module node16 --types node node.cts serve.ts {pg,knex}/orders.ts
)
[ -z "${BUILD_ONLY:-}" ] || exit 0

# Enters a folder, and copies that installation of today's SDK into it.
install_into() {
    cd "$1"
    cp -R "$tools"/conformance/{package.json,node_modules} .
}

cp -R tests/. "$work/app"
rm -r "$work/app/stacks"
install_into "$work/app"
if ! command -v initdb >/dev/null; then
    echo "NOT RUN: the TypeScript SDK's tests of transactions need PostgreSQL"
    rm ./*.pg.test.ts
fi
wait $lint
tsc &
types=$!
XCRON_BIN=$program RECIPES=$tools/conformance vitest run
XCRON_BIN=$program jest --testMatch '**/*.jest.cjs'
wait $types

# The examples of the previous release compile and work with today's SDK, and work with the SDK of that release.
release=$work/release
mkdir "$release"
tar -xzf "$sdk"/../../../tests/releases/*/sdks.tar.gz -C "$release"
follow_upgrade_steps "$release"
cd "$release/src/sdk/typescript"
# A released SDK cannot change, so its types need no further check.
tsc --noCheck --declaration false
cp -R examples/shop/. tests/readme
node "$sdk/scripts/examples.js" README.md tests/readme
mv tests "$release/app"
install_into "$release/app"
tsc
XCRON_BIN=$program vitest run
rm -r node_modules/xcron
mv "$release/src/sdk/typescript" node_modules/xcron
XCRON_BIN=$program vitest run
