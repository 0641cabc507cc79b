#!/usr/bin/env bash
# Installs the TypeScript shop, the SDK of this checkout and the latest BullMQ into the folder WORK, and leaves WORK/shop.
# Usage: install.sh WORK
set -euo pipefail
mkdir -p "${1:?usage: install.sh WORK}"
work=$(realpath "$1")
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
sdk=$here/../../../../../src/sdk/typescript
cd "$work"

compiler=$(node -p 'require(process.argv[1]).devDependencies.typescript' "$sdk/package.json")
echo '{"private": true, "type": "module"}' >package.json
npm install --loglevel error --no-audit --no-fund bullmq@latest ioredis@latest @types/node@26 "typescript@$compiler"

# The SDK's own script checks its types.
rm -rf node_modules/xcron
mkdir node_modules/xcron
cp -R "$sdk"/{package.json,tsconfig.json,src} node_modules/xcron
node_modules/.bin/tsc --project node_modules/xcron --noCheck

cp "$here"/*.ts .
cat >shop <<'SCRIPT'
#!/bin/sh
exec node "$(dirname "$0")/shop.ts" "$@"
SCRIPT
chmod +x shop
