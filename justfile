# The daily tasks. Each is a plain command, so `just` is optional. doc/design/contributing.md shows them in use.

set positional-arguments

[private]
default:
    @just --list --unsorted

# Start three local nodes and the dashboard
dev *flags:
    cargo build --workspace --bin xcron
    "${CARGO_TARGET_DIR:-target}/debug/xcron" dev "$@"

# Run the unit tests of one crate or of all, for example `just unit core retry::`
unit *crate_and_filters:
    scripts/unit.sh "$@"

# Run the integration tests whose paths contain a filter
it +filters:
    cargo test --workspace --test it -- "$@"

# Run the simulation, for example with `--seeds 1..20`
sim *flags:
    scripts/sim.sh "$@"

# Apply clippy's fixes, and format the code
fix:
    scripts/fix.sh

# Rewrite the generated files
renew:
    scripts/renew.sh

# Before a commit: format, lints, the short unit tests and a few seeds
quick:
    scripts/test.sh quick

# Before a merge: everything that CI runs
gate:
    XCRON_TEST_OPTIMIZE=1 scripts/test.sh
    scripts/check.sh

# Run the named parts of scripts/check.sh, for example `just check lint releases`
check *parts:
    scripts/check.sh "$@"

# Before a release: the gate and the long campaigns, which take hours; or only the named parts
full *parts:
    scripts/full.sh "$@"
