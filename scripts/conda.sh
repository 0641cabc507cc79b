# shellcheck shell=bash
# Installs tools from conda-forge, for the scripts that source this file. Needs micromamba.

# Usage: from_conda FOLDER PACKAGE... Does nothing if the folder already has exactly these packages.
from_conda() {
    local prefix=$1
    shift
    [ "$(cat "$prefix/installed" 2>/dev/null)" != "$*" ] || return 0

    rm -rf "$prefix"
    timeout 900 micromamba create -q -y -p "$prefix" -c conda-forge "$@"
    echo "$*" >"$prefix/installed"
}
