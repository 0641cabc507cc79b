#!/usr/bin/env bash
# Lints the shell and Python scripts and the workflows, and checks the types of the Python ones. Part of scripts/check.sh. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# These are older than the linters, and stay as they are.
exempt='^scripts/(chaos|cluster|deployments|fix|fuzz|mutations|nodes|release|sim|test)\.sh$'
exempt+='|^scripts/chaos/(load|network|operations|power|view)\.sh$'
exempt+='|^scripts/(integrations|rehearse)\.py$'

# Usage: check PATTERN TOOL [OPTION...]
check() {
    local pattern=$1 files
    shift
    mapfile -t files < <(find .ci .github scripts tests -type f -path "$pattern" | grep -vE "$exempt")
    [ "${#files[@]}" -gt 0 ] || return 0
    if command -v "$1" >/dev/null; then
        "$@" "${files[@]}"
    else
        echo "NOT RUN: $1 is not installed"
    fi
}

check '*.sh' shellcheck
check .ci/run shellcheck --external-sources
check '.github/workflows/*' actionlint
check '*.py' ruff check --no-cache --target-version py315
MYPYPATH=scripts check 'tests/drill/*.py' mypy --strict --cache-dir=/dev/null
check 'scripts/*.py' mypy --strict --cache-dir=/dev/null
check tests/clients/market_days.py mypy --strict --cache-dir=/dev/null
