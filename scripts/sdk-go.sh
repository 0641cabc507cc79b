#!/usr/bin/env bash
# Checks the Go SDK and its README with gofmt, go vet and the race detector, and builds its conformance applications.
# It also tests the shop of the previous release.
# Usage: scripts/sdk-go.sh PROGRAM [gate | full], after scripts/sdk-python.sh has installed the test tools.
# `full` adds Gin, database/sql with SQLite, and the benchmark's clients, which take minutes to compile.
# With INSTALL_ONLY it only downloads modules, and with BUILD_ONLY it stops after the applications.
set -euo pipefail
XCRON_BIN=$(realpath -e "${1:?usage: scripts/sdk-go.sh PROGRAM [gate | full]}")
mode=${2:-gate}
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
sdk=$PWD/src/sdk/go
apps=$PWD/tests/conformance/apps/go
benchmark=$PWD/scripts/benchmarks/clients/go

if ! type go gofmt &>/dev/null || [ "$(go env CGO_ENABLED)" != 1 ]; then
    echo 'NOT RUN: the Go SDK needs Go, and a C compiler for the race detector' && exit
fi
# Every command has -race, so that each dependency is compiled only once.
export XCRON_BIN GOWORK=off GOFLAGS="${GOFLAGS:-} -race -buildvcs=false"
unset XCRON_API XCRON_TOKEN XCRON_NAMESPACE XCRON_CA_FILE

programs=(./pgx)
if [ "$mode" = full ]; then
    programs+=(./gin ./sql)
    GOFLAGS+=' -tags=sqlite,nomsgpack'
fi

timeout 600 go list -C "$apps" -deps -test "${programs[@]}" ./drivers >/dev/null
[ -z "${INSTALL_ONLY:-}" ] || exit 0
go build -C "$apps" -o "$target/sdk-go/" "${programs[@]}"
[ -z "${BUILD_ONLY:-}" ] || exit 0

# Usage: install_shop FOLDER SDK CHECKOUT. Installs the shop of the folder SDK in a new folder, with the SDK of that checkout.
# The shell blocks of the README's section "Install" do that.
install_shop() (
    mkdir -p "$1"
    cd "$1"
    unset GOWORK
    CHECKOUT=$3 sh -ec "$(awk '/^## / { section = $2 } /^```/ { inside = !inside; next } inside && section == "Install"' "$2/README.md")"
    cp "$2"/_example/* .
    [ -f shop_test.go ] || { echo "the shop of $2 has no test" >&2 && exit 1; }
    timeout 600 go mod tidy
)

shop=$target/sdk-go/readme release=$target/sdk-go/release
rm -rf "$shop" "$release"
install_shop "$shop" "$sdk" "$PWD"
GOWORK=$shop/go.work timeout 600 go -C "$shop" mod verify

unformatted=$(gofmt -l "$sdk" "$apps" "$benchmark")
[ -z "$unformatted" ] || { echo "run gofmt -w on: $unformatted" >&2 && exit 1; }
go vet -C "$apps" xcron/... "${programs[@]}" ./shop ./drivers
GOWORK=$shop/go.work go vet -C "$shop" .
[ "$mode" != full ] || go vet -C "$benchmark" ./...

go test -C "$sdk" -vet=off -count=1 ./...

# The shop of the previous release compiles and works with today's SDK, and works with the SDK of that release.
mkdir "$release"
tar -xzf tests/releases/*/sdks.tar.gz -C "$release"
install_shop "$release/with-todays-sdk" "$release/src/sdk/go" "$PWD"
install_shop "$release/with-own-sdk" "$release/src/sdk/go" "$release"
go vet -C "$release/with-todays-sdk" .
shops=("$shop" "$release/with-todays-sdk" "$release/with-own-sdk")

PATH=$PATH:/usr/sbin$(printf ':%s' /usr/lib/postgresql/*/bin)
if ! type initdb mariadbd &>/dev/null || [ ! -d "$target/sdk-python/site" ]; then
    echo "NOT RUN: the Go SDK's drivers need PostgreSQL, MariaDB, and what scripts/sdk-python.sh builds" && exit
fi
export CARGO_TARGET_DIR=$target PYTHONPYCACHEPREFIX=$target/sdk-python/cache
export PYTHONPATH=$target/sdk-python/site:$PWD/src/sdk/python/tests:$PWD/scripts
# shellcheck disable=SC2016 # The inner shell expands these.
"$target/sdk-python/venv/bin/python" tests/conformance/with_databases.py sh -ec '
    go test -C "$1" -vet=off -count=1 ./drivers
    shift
    for shop; do
        echo "-- $shop"
        TEST_DATABASE_URL=$POSTGRESQL_URL go test -C "$shop" -vet=off -count=1 .
    done' - "$apps" "${shops[@]}"
