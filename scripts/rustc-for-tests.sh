#!/usr/bin/env bash
# Wraps rustc for scripts/fast-engine.toml, because a profile cannot tell a library from its unit tests: these take longer to optimise
# than to run. Of two levels, rustc takes the last.
# The tests of these two small crates are the exception: they search for much longer than they compile.
case ${CARGO_PKG_NAME:-} in xcron-schedule | xcron-testkit) exec "$@" ;; esac

for argument; do
    [ "$argument" != --test ] || exec "$@" -C opt-level=0 -C codegen-units=16
done
exec "$@"
