#!/usr/bin/env bash
# Type-checks the program and its tests for macOS, on Linux. It links and runs nothing. Part of `scripts/full.sh`.
# Needs `rustup target add aarch64-apple-darwin`. Arguments go to `cargo check`. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

APPLE=aarch64-apple-darwin
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0

if [ ! -d "$(rustc --print target-libdir --target $APPLE)" ]; then
    echo "NOT RUN: the check for macOS needs 'rustup target add $APPLE'"
    exit
fi

# Compiling C for macOS needs Apple's SDK. A check needs no C library, so these settings replace the build scripts that make one.
ring_version=$(cargo pkgid --locked ring | sed 's/.*@//')
overrides=()
for library in "ring_core_${ring_version//./_}_" zstd mimalloc; do
    overrides+=(--config "target.$APPLE.$library.rustc-link-lib=[]")
done

RUSTFLAGS='-D warnings' cargo check --locked --workspace --exclude xcron-sim --all-targets --all-features --target $APPLE \
    "${overrides[@]}" "$@"
