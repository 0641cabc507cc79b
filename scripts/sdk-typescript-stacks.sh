#!/usr/bin/env bash
# Runs the recipes of the TypeScript SDK against the real packages, and builds their conformance applications.
# Usage: scripts/sdk-typescript-stacks.sh PROGRAM, after scripts/sdk-typescript.sh has built the SDK's tarball.
set -euo pipefail
program=$(realpath -e "${1:?usage: scripts/sdk-typescript-stacks.sh PROGRAM}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
sdk=$PWD/src/sdk/typescript apps=$PWD/tests/conformance/apps/typescript
tools=$(realpath -m "${CARGO_TARGET_DIR:-$PWD/target}/sdk-typescript")
PATH=$tools/stacks/node_modules/.bin:$tools/node_modules/.bin:$PATH:/usr/sbin$(printf ':%s' /usr/lib/postgresql/*/bin)
export NEXT_TELEMETRY_DISABLED=1 CHECKPOINT_DISABLE=1

if [ ! -d "$tools/conformance" ] || ! command -v initdb >/dev/null; then
    echo 'NOT RUN: the TypeScript stacks need PostgreSQL, and what scripts/sdk-typescript.sh builds' && exit
fi
mkdir -p "$tools/stacks"
cd "$tools/stacks"
if ! cmp -s "$sdk/tests/stacks/package.json" node_modules/.installed; then
    cp "$sdk/tests/stacks/package.json" .
    timeout 1200 npm install --loglevel error --no-audit --no-fund --no-package-lock --ignore-scripts
    cp package.json node_modules/.installed
fi

rm -rf recipes conformance node_modules/xcron
cp -R "$tools/conformance/node_modules/xcron" node_modules
cp -R "$sdk/tests/stacks" recipes
mv recipes/tsconfig.json .
cp -R "$sdk/examples/recipes/." recipes
cp recipes/postgresjs/orders.ts recipes/next
cp -R "$apps" conformance
cp node_modules/xcron/schema/drizzle-*.ts conformance
cp recipes/next/next.config.mjs conformance/next

# Usage: generate_prisma FOLDER DIALECT
generate_prisma() {
    mkdir -p "$1"
    sed "s/\"postgresql\"/\"$2\"/" "$sdk/tests/stacks/prisma/schema.prisma" "node_modules/xcron/schema/$2.prisma" >"$1/schema.prisma"
    # Prisma would download its migration engine, which `generate` does not use.
    PRISMA_SCHEMA_ENGINE_BINARY=$(type -P false) prisma generate --schema "$1/schema.prisma"
}
generate_prisma conformance/postgresql postgresql
generate_prisma conformance/mysql mysql
cp -R conformance/postgresql/generated recipes/prisma

tsc
next build recipes/next
next build conformance/next

cp "$sdk"/tests/{recipes.pg.test,failover,mariadb,postgres,support,timers,vitest.config}.ts recipes
cd recipes
if ! command -v mariadbd >/dev/null; then
    echo "NOT RUN: the TypeScript adapters' tests of caught errors and deadlines need MariaDB"
    rm caught-errors.test.ts deadlines.test.ts
fi
XCRON_BIN=$program RECIPES=$PWD STACKS='prisma drizzle knex postgresjs nest next' vitest run
