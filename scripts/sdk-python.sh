#!/usr/bin/env bash
# Checks the Python SDK: lints, types, generated code, and the tests against a wheel installed outside the checkout.
# Usage: scripts/sdk-python.sh [--renew] PROGRAM. The tools are installed from PyPI into the target folder.
# With --renew, it only regenerates the types from the OpenAPI document of PROGRAM.
# With INSTALL_ONLY it only installs the tools, and with BUILD_ONLY it stops after the package for the conformance suite.
set -euo pipefail
usage='usage: scripts/sdk-python.sh [--renew] PROGRAM'
renew='' program=''
for argument in "$@"; do
    case $argument in
    --renew) renew=yes ;;
    -*) echo "$usage" >&2 && exit 2 ;;
    *) program=$(realpath "$argument") ;;
    esac
done
[ -f "$program" ] && [ -x "$program" ] || { echo "$usage" >&2 && exit 2; }
cd "$(dirname "${BASH_SOURCE[0]}")/.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-$PWD/target}/sdk-python")
scripts=$PWD/scripts
source scripts/previous-release.sh
cd src/sdk/python

not_run() {
    echo "NOT RUN: $1"
    # A renewal that did nothing must not look like a success.
    [ -z "$renew" ] || exit 1
    exit 0
}
python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
    not_run 'the Python SDK needs python3, 3.15 or newer, with venv'
export RUFF_NO_CACHE=true PIP_ROOT_USER_ACTION=ignore
pip() { timeout 240 "$tools/venv/bin/python" -m pip --disable-pip-version-check --quiet "$@"; }
requirements=$(cat tools/requirements.txt)
# mysqlclient has no wheels for Linux.
if ! { pkg-config --exists libmariadb || pkg-config --exists mysqlclient; } 2>/dev/null; then
    echo "NOT RUN: the tests with mysqlclient need pkg-config and the headers of MariaDB's client (libmariadb-dev)"
    requirements=$(grep -v '^mysqlclient=' <<<"$requirements")
fi
wanted=$(python3 -VV && echo "$tools" && echo "$requirements")
if [ "$wanted" != "$(cat "$tools/venv/installed" 2>/dev/null)" ]; then
    python3 -m venv --clear "$tools/venv"
    echo "$requirements" >"$tools/venv/requirements.txt"
    if ! pip install --no-compile -r "$tools/venv/requirements.txt"; then
        # If the registry responds, the requirements are at fault.
        pip index versions --retries 0 httpx >/dev/null 2>&1 && exit 1
        not_run 'the tools of the Python SDK need PyPI'
    fi
    echo "$wanted" >"$tools/venv/installed"
fi
[ -z "${INSTALL_ONLY:-}" ] || exit 0
PATH=$tools/venv/bin:$PATH
work=$(mktemp -d) sdk=''
trap 'rm -rf "$work"' EXIT

generated=src/xcron/_generated
PYTHONPATH=$scripts python tools/generate.py "$program" "$work/generated"
ruff check --quiet --config pyproject.toml --select F401,I,RUF022 --fix "$work/generated"
ruff format --quiet --config pyproject.toml "$work/generated"
if [ -n "$renew" ]; then
    rm -rf "$generated"
    cp -R "$work/generated" "$generated"
    exit
fi
diff -ru --exclude __pycache__ "$generated" "$work/generated" ||
    { echo 'The generated types are stale. Run: scripts/renew.sh' >&2 && exit 1; }

ruff check --quiet
ruff format --quiet --diff

pip wheel --no-build-isolation --no-deps --no-index --no-cache-dir --wheel-dir "$work" .
pip install --no-deps --no-index --no-compile --target "$work/site" "$work"/xcron-*.whl
# For the conformance suite.
rm -rf "$tools/site"
cp -R "$work/site" "$tools/site"
[ -z "${BUILD_ONLY:-}" ] || exit 0

cp -R tests examples README.md pyproject.toml ../../../doc/start/tutorial.md "$work"
# Usage: run_tests NAME ARGUMENT... It replaces its shell.
run_tests() {
    cd "$work"
    XCRON_BIN=$program PYTHONPATH=${sdk:+$sdk:}$work/site:$scripts exec timeout 600 \
        python -m pytest -q -p no:cacheprovider --basetemp "$work/$1" "${@:2}"
}
MYPYPATH=$scripts mypy --strict --cache-dir "$tools/mypy"
(run_tests own tests)
tables=$(realpath ../../../tests/releases/test_sql_tables.py)
(PYTHONDONTWRITEBYTECODE=1 run_tests tables "$tables")
quick_start=$(realpath ../../../tests/readme/test_quick_start.py)
(PYTHONDONTWRITEBYTECODE=1 run_tests quick-start "$quick_start")
# The examples of the previous release work with today's SDK, and with the SDK of that release.
mkdir "$work/release"
tar -xzf ../../../tests/releases/*/sdks.tar.gz -C "$work/release"
follow_upgrade_steps "$work/release"
release=$work/release/src/sdk/python
(run_tests release-examples "$release/tests")
(sdk=$release/src run_tests released "$release/tests")
