#!/usr/bin/env bash
# Builds target/optimized/xcron with profile-guided optimization: an instrumented build, a minute of benchmarks on loopback, and the final
# build (doc/design/code.md#build-profiles). Arguments go to `cargo build`. Runs from any directory.
#
# Needs curl, ps, and the llvm-profdata of rustc's LLVM version: `rustup component add llvm-tools`, or its path in $LLVM_PROFDATA.
# The nodes listen on $BASE_PORT (18400) and the 103 ports after it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

profdata=${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}
if ! command -v "$profdata" >/dev/null; then
    echo "optimize.sh: $profdata is missing: run 'rustup component add llvm-tools', or set LLVM_PROFDATA" >&2
    exit 1
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/pgo
options=("$@")
export XCRON=$target/optimized/xcron

# Only our own crates get the flag, so the dependencies are built once. Cargo does not notice that the wrapper has changed.
build() {
    printf '#!/usr/bin/env bash\nexec "$@" %q\n' "$1" >"$work/rustc"
    chmod +x "$work/rustc"
    cargo clean --quiet --locked --profile optimized --workspace
    RUSTC_WORKSPACE_WRAPPER=$work/rustc cargo build --locked --profile optimized "${options[@]}"
}

cluster() {
    scripts/cluster.sh --dir "$work/cluster" --base-port "${BASE_PORT:-18400}" "$@"
}

# The three main workloads on so many nodes. A node writes its profile when it stops.
train() {
    local api load
    api=$(cluster up "$1" | paste -sd ,)
    while read -ra load; do
        "$XCRON" bench --json --no-probes --api "$api" "${load[@]}" </dev/null >/dev/null
    done <<'END'
-n 20000 --batch 1000 -c 8 --delay 5
-n 20000 --batch 1000 -c 8 --delay 5 --callback-batch 1000
-n 6000 --rate 2000 --delay 1 --exact --beside 2
-n 30000 --pending
-n 150000 --pending --batch 1000 -c 8
END
    cluster down
    rm -r "$work/cluster"
}

rm -rf "$work"
mkdir -p "$work"
build "-Cprofile-generate=$work/raw"
trap '[ ! -d "$work/cluster" ] || cluster down' EXIT
train 1
train 3
"$profdata" merge -o "$work/profile" "$work/raw"
build "-Cprofile-use=$work/profile"
