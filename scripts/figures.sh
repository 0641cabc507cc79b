#!/usr/bin/env bash
# Figures of the product's code: length of files and functions, very short doc comments, and what a field and an operation cost.
# Usage: scripts/figures.sh [COMMIT]   (default: HEAD). Tests do not count. `tests/tidy.rs` checks for circular dependencies.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=${1:-HEAD}
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
git archive "$commit" src | tar -x -C "$directory"
cd "$directory"

find src -name '*.rs' ! -path '*tests*' ! -name 'testing.rs' -print0 | sort -z | xargs -0 awk '
    FNR == 1 { files++; in_tests = 0; is_function = 0 }
    /^#\[cfg\(test\)\]/ { at_test = FNR }
    /^mod [a-z_]+ \{/ && at_test == FNR - 1 { in_tests = 1 }
    in_tests { next }
    { lines[FILENAME] = FNR }
    /^ *\/\/\/ / && !is_doc { is_doc = 1; words = 0 }
    /^ *\/\/\/ / { words += NF - 1; next }
    is_doc { docs++; if (words <= 4) short++; is_doc = 0 }
    !is_function && match($0, /^ *(pub(\([a-z]+\))? )?(const )?(async )?(unsafe )?fn /) {
        match($0, /^ */)
        end = substr($0, 1, RLENGTH) "}"
        begun = FNR
        is_function = !/[;}]$/
        if (/}$/) length_of[functions++] = 1
    }
    is_function && ($0 == end || $0 ~ "^" substr(end, 1, length(end) - 1) "[^ ].*;$") {
        if ($0 == end) length_of[functions++] = FNR - begun + 1
        is_function = 0
    }
    END {
        for (file in lines) { total += lines[file]; if (lines[file] > 400) long++; if (lines[file] > most) most = lines[file] }
        for (i = 0; i < functions; i++) count[length_of[i]]++
        for (size = 1; seen < functions; size++) {
            seen += count[size]
            if (!median && 2 * seen >= functions) median = size
            if (!p99 && 100 * seen >= 99 * functions) p99 = size
            longest = size
        }
        printf "files: %d, lines: %d, longest file: %d, files over 400 lines: %d\n", files, total, most, long
        printf "functions: %d, length: median %d, p99 %d, longest %d lines\n", functions, median, p99, longest
        printf "doc comments: %d, of four words or fewer: %d\n", docs, short
    }'

# What one more of its kind costs: the files that name a field of a task, and those that name an operation. Uses do not count.
naming() { grep -rlE "\b$1\b" src --include='*.rs' | grep -cvE 'tests|testing' || true; }
printf 'files that name the field content_type: %d, the operation Touch: %d\n' "$(naming content_type)" "$(naming Touch)"
