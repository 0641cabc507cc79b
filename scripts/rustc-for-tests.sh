#!/usr/bin/env bash
# Wraps rustc for scripts/fast-engine.toml, because a profile cannot tell a library from its unit tests: these take longer to optimise
# than to run. Of two levels, rustc takes the last.
for argument; do
    [ "$argument" != --test ] || exec "$@" -C opt-level=0 -C codegen-units=16
done
exec "$@"
