# shellcheck shell=bash
# Selects tests without nextest, by the profiles in .config/nextest.toml. It must work with Apple's bash 3.2.

# Unit tests compile their crate a second time, so scripts/test.sh runs only those of these crates.
# shellcheck disable=SC2034 # The scripts that source this file use it.
core_crates=(xcron-core xcron-schedule)

# Usage: read_filters PROFILE. Sets the array `filters` to the arguments with which `cargo test` selects the profile's tests.
# The caller chooses between unit and integration tests, with `--lib` or `--test`.
read_filters() {
    local words
    words=$(sed -n "/^\[profile\.$1\]$/{n;p;}" .config/nextest.toml | grep -o '[&-] test([a-z_]*::)' |
        sed 's/^& test(//; s/^- test(/--skip=/; s/)$//' | tr '\n' ' ') || true
    [ -n "$words" ] || { echo ".config/nextest.toml has no filter for the profile $1" >&2 && return 1; }
    read -ra filters <<<"$words"
}
