#!/usr/bin/env bash
# Wraps rustc for scripts/fast-engine.toml, because a profile cannot tell a library from its unit tests.
options=()
for argument; do
    [ "$argument" != --test ] || is_test=1
done

# Tests take longer to optimise than to run. Of two levels, rustc takes the last.
# The tests of these two small crates are the exception: they search for much longer than they compile.
case ${is_test:-}:${CARGO_PKG_NAME:-} in
1:xcron-schedule | 1:xcron-testkit) ;;
1:*) options+=(-C opt-level=0 -C codegen-units=16) ;;
esac

# Clippy compiles the tests and the programs' main files, which spares the gate a second pass over all crates. A library's unit
# tests contain the library's code, so the libraries themselves come from rustc, which optimises better.
# Findings are only warnings here, so that the tests still run. scripts/check.sh fails for them.
if [ -n "${is_test:-}${CARGO_BIN_NAME:-}" ] && clippy-driver --version &>/dev/null; then
    exec clippy-driver "$@" "${options[@]}" --cap-lints warn
fi
exec "$@" "${options[@]}"
