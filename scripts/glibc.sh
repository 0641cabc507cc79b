# shellcheck shell=bash
# Keeps the released program usable on older Linux distributions. scripts/release.sh sources this file.
# A program needs the glibc that it was linked against, so the build uses a C toolchain that comes with an old one.
source scripts/conda.sh

# The glibc of RHEL 8 and Debian 10.
GLIBC_OLDEST=2.28

# Makes cargo compile C and link for $GLIBC_OLDEST, in a target folder of its own.
use_old_glibc() {
    if ! command -v micromamba >/dev/null; then
        echo "release.sh: a build for glibc $GLIBC_OLDEST needs micromamba: install it, or set HOST_GLIBC=1 to use this machine's glibc" >&2
        exit 1
    fi

    local machine platform toolchain tools
    machine=$(uname -m)
    platform=linux-${machine#x86_}
    CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/glibc-$GLIBC_OLDEST")
    toolchain=$CARGO_TARGET_DIR-toolchain
    from_conda "$toolchain" "gcc_impl_$platform=14" "sysroot_$platform=$GLIBC_OLDEST"
    # This file would make the program search the toolchain's folder for libraries, on every user's machine.
    rm -f "$toolchain"/lib/gcc/*/*/specs

    tools=$toolchain/bin/$machine-conda-linux-gnu
    export CARGO_TARGET_DIR CC=$tools-gcc AR=$tools-ar
    export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$CC"
}

# Usage: required_glibc PROGRAM. Prints the oldest glibc that can load the program.
required_glibc() {
    objdump -p "$1" | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1
}

# Usage: check_old_glibc PROGRAM. Exits if the program needs a newer glibc, or libraries from a folder of the build.
check_old_glibc() {
    local required
    required=$(required_glibc "$1")
    if ! printf '%s\n' "$required" "$GLIBC_OLDEST" | sort -V --check=quiet; then
        echo "release.sh: $1 needs glibc $required, but a release must run on $GLIBC_OLDEST:" \
            'let this script build it, or set HOST_GLIBC=1 to package it for your own machines' >&2
        exit 1
    fi

    if objdump -p "$1" | grep -E '^ *(RPATH|RUNPATH) ' >&2; then
        echo "release.sh: $1 would load libraries from the folder above: link it without -rpath" >&2
        exit 1
    fi
    echo "required glibc: ${required:-none}"
}
