#!/usr/bin/env bash
# Builds WORK/shop with the SDK of this checkout, and the latest Asynq and Redis client.
# Usage: install.sh WORK
set -euo pipefail
work=$(realpath -m "${1:?usage: install.sh WORK}")
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
export GOWORK=off

mkdir -p "$work"
cd "$work"
rm -f ./*.go go.mod go.sum
cp "$here"/*.go .

go mod init shop
go mod edit -replace "xcron=$here/../../../../../src/sdk/go" -require xcron@v0.0.0
go get github.com/hibiken/asynq@latest github.com/redis/go-redis/v9@latest
go mod tidy
go build -buildvcs=false -o shop .
