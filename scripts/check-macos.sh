#!/usr/bin/env bash
# Type-checks the program and its tests for macOS, on Linux. It links and runs nothing. Part of `scripts/full.sh`.
# Needs `rustup target add aarch64-apple-darwin`, or else micromamba. Arguments go to `cargo check`. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/conda.sh

APPLE=aarch64-apple-darwin
# The oldest Rust that builds xcron and for which conda-forge has Apple's standard library.
CONDA_RUST=1.96.0
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0

if [ ! -d "$(rustc --print target-libdir --target $APPLE)" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "NOT RUN: the check for macOS needs 'rustup target add $APPLE', or micromamba"
        exit
    fi
    toolchain=$CARGO_TARGET_DIR-toolchain
    from_conda "$toolchain" "rust=$CONDA_RUST" "rust-std-$APPLE=$CONDA_RUST"
    PATH=$toolchain/bin:$PATH
fi

# Compiling C for macOS needs Apple's SDK. A check needs no C library, so these settings replace the build scripts that make one.
ring_version=$(cargo pkgid --locked ring | sed 's/.*@//')
overrides=()
for library in "ring_core_${ring_version//./_}_" zstd mimalloc; do
    overrides+=(--config "target.$APPLE.$library.rustc-link-lib=[]")
done

RUSTFLAGS='-D warnings' cargo check --locked --workspace --exclude xcron-sim --all-targets --all-features --target $APPLE \
    "${overrides[@]}" "$@"
