//! The rules of the source tree, as tables and as functions over the path and text of one file.
//!
//! Used by `tests/tidy.rs`, which reads the files. Rules about whole crates are in `deny.toml`.

use std::collections::BTreeMap;

use crate::code::{self, PathAt};

/// Longest file in lines, with its tests.
const LINES_MAX: usize = 600;

/// A path that only some files of the product may use.
pub struct Only {
    path: &'static str,
    /// The beginnings of their paths.
    within: &'static [&'static str],
}

/// Crates and modules that only one part of a crate may use, so that they can be replaced there.
pub const ONLY: &[Only] = &[
    Only {
        path: "fjall",
        within: &["src/cluster/format1/state", "src/storage/store/fjall_kv"],
    },
    Only {
        path: "xcron_cluster::format1",
        within: &[
            "src/server/node/damage",
            "src/server/node/error",
            "src/server/node/open",
        ],
    },
    Only {
        path: "lsm_tree",
        within: &["src/storage/store/fjall_kv"],
    },
    Only {
        path: "chitchat",
        within: &["src/cluster/gossip/"],
    },
    Only {
        path: "raft_rs",
        within: &[
            "src/cluster/raft/library.rs",
            "src/cluster/raft/log.rs",
            "src/cluster/raft/replica",
        ],
    },
    Only {
        path: "std::env",
        // The resolver reads the two variables that glibc's reads.
        within: &[
            "src/backup/",
            "src/bench/",
            "src/cli/",
            "src/worker/",
            "src/client/instance.rs",
            "src/client/test_node.rs",
            "src/outbound/deliver/names/system.rs",
            "src/main.rs",
            "src/runtime/build.rs",
        ],
    },
    Only {
        path: "std::fs",
        within: &[
            "src/backup/",
            "src/bench/",
            "src/cli/",
            "src/worker/",
            "src/client/instance.rs",
            "src/server/config",
            "src/outbound/deliver/credentials",
            "src/outbound/deliver/names/",
            "src/cluster/format1/files",
            "src/storage/identity",
            "src/runtime/metrics/process",
            "src/server/node",
            "src/storage/store/",
            "src/storage/wal/files",
            "src/storage/wal/lock",
            "src/types/text_file",
        ],
    },
    Only {
        path: "std::process",
        within: &[
            "src/backup/",
            "src/bench/",
            "src/cli/",
            "src/worker/",
            "src/client/instance.rs",
            "src/client/test_node.rs",
            "src/main.rs",
            "src/runtime/account.rs",
            "src/runtime/build.rs",
        ],
    },
];

/// What `src/core/` must not use. It only decides, and gets all input as arguments.
const NOT_IN_CORE: &[&str] = &[
    "tokio",
    "futures_util",
    "std::fs",
    "std::io",
    "std::net",
    "std::thread",
    "tracing",
];

/// The beginnings of the paths in `src/` that may name a release: the rules of old log entries, and the migrations of
/// stored data.
const MAY_NAME_RELEASES: &[&str] = &[
    "src/core/history",
    "src/core/release.rs",
    "src/core/stored/implied.rs",
    "src/cluster/format1",
    "src/core/features/alerts/incidents/trouble.rs",
    "src/schedule/daily.rs",
    "src/storage/store/fjall_kv/journal.rs",
    "src/storage/store/fjall_kv/open.rs",
    "src/storage/store/fjall_kv/tests.rs",
];

/// What names a release, besides a version such as `0.3.0`.
const RELEASE_WORDS: &[&str] = &["d25d430", "older release", "earlier release", "the first release"];

/// The markers of `src/core/history.rs`, and the operations that only write them.
const MARKERS: &[&str] = &[
    "AuxKind::Recording",
    "AuxKind::LedgersKept",
    "TrackingOp::KeepCauses",
    "TrackingOp::KeepWork",
    "TrackingOp::FiveRules",
    "TrackingOp::Start",
    "RunsOp::Start",
];

/// The calls that see only some of a task's open failures (`src/core/task/failures/store.rs`).
const PARTS_OF_FAILURES: &[&str] = &[
    ".recent()",
    ".ranges()",
    ".retried()",
    "recent_and_retried",
    "recent_with_own_body",
    "has_recent_or_ranges",
    "has_in_recent_or_ranges",
];

/// The beginnings of the paths that may make those calls, because they store a state or apply log entries.
const MAY_SEE_PARTS_OF_FAILURES: &[&str] = &[
    "src/core/apply",
    "src/core/features/alerts/conditions.rs",
    "src/core/features/overdue/apply.rs",
    "src/core/features/periods/advance.rs",
    "src/core/features/runs/details.rs",
    "src/core/features/undelete.rs",
    "src/core/secondary_index.rs",
    "src/core/stored/",
    "src/core/task/failures",
    "src/core/task/fixing.rs",
    "src/core/task/imported.rs",
    "src/core/task/kept_bodies.rs",
];

/// All faults of a Rust file, as `path:line: fault`.
pub fn check_rust(path: &str, text: &str) -> Vec<String> {
    let code = code::without_comments_and_literals(text);
    let is_test = is_test_file(path);
    let product = if is_test {
        String::new()
    } else {
        code::without_tests(&code)
    };
    let paths = code::paths(&product);
    let mut found = Vec::new();
    if !text.starts_with("//!") {
        found.push((1, "a file opens with //! and says what it owns".to_owned()));
    }
    if text.lines().count() > LINES_MAX {
        found.push((LINES_MAX, format!("a file has at most {LINES_MAX} lines")));
    }
    only(path, &paths, &mut found);
    core(path, &product, &paths, &mut found);
    if path.starts_with("src/") && !path.starts_with("src/core/") {
        words(
            &product,
            MARKERS,
            "only src/core/history.rs knows the markers",
            &mut found,
        );
    }
    if path.starts_with("src/core/") && !MAY_SEE_PARTS_OF_FAILURES.iter().any(|start| path.starts_with(start)) {
        let advice = "this overlooks some open failures: ask TaskState::open_failures";
        words(&product, PARTS_OF_FAILURES, advice, &mut found);
    }
    words(
        &code,
        &["#[ignore", "#![ignore"],
        "a test that does not run is no test",
        &mut found,
    );
    imports(&product, &mut found);
    module_names(path, &code, &mut found);
    // The simulation numbers its nodes from 0.
    if path.starts_with("src/") {
        node_ids(&product, &mut found);
    }
    words(
        text,
        &[concat!("println!(\"NOT", " RUN")],
        "the output of a passed test is hidden: call not_run()",
        &mut found,
    );
    found.sort();
    found.dedup();
    let mut all: Vec<String> = found
        .into_iter()
        .map(|(line, what)| format!("{path}:{line}: {what}"))
        .collect();
    all.extend(check_text(path, text));
    all
}

/// The faults of any text file: notes for later, and paths of one machine.
pub fn check_text(path: &str, text: &str) -> Vec<String> {
    // Split, so that this file passes its own rules.
    let notes = [concat!("TO", "DO"), concat!("FIX", "ME")];
    let places = [
        concat!("/ho", "me/"),
        concat!("/ro", "ot/"),
        concat!("/Us", "ers/"),
        concat!("/wo", "rk/"),
    ];
    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let at = |needle: &str| {
            let starts = line.match_indices(needle).map(|(start, _)| start);
            starts
                .into_iter()
                .any(|start| !line[..start].ends_with(|c: char| c.is_alphanumeric() || "_-.}".contains(c)))
        };
        if must_name_no_release(path) && names_release(line) {
            found.push(format!(
                "{path}:{}: only a migration may name a release: state the fact about the data",
                number + 1
            ));
        }
        if notes.iter().any(|note| at(note)) {
            found.push(format!(
                "{path}:{}: a note to self: do it, or write an issue",
                number + 1
            ));
        }
        if places.iter().any(|place| at(place)) {
            found.push(format!("{path}:{}: a path of one machine", number + 1));
        }
    }
    found
}

fn must_name_no_release(path: &str) -> bool {
    let is_source = [".rs", ".py", ".ts", ".js", ".go", ".java", ".html"]
        .iter()
        .any(|extension| path.ends_with(extension));
    is_source && path.starts_with("src/") && !MAY_NAME_RELEASES.iter().any(|start| path.starts_with(start))
}

/// Whether the line names a release before this one.
fn names_release(line: &str) -> bool {
    let this_minor: u16 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("a number");
    let mut numbers = line
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .map(|number| number.trim_end_matches('.'));
    let has_version = numbers.any(|number| (1..this_minor).any(|minor| number == format!("0.{minor}.0")));
    has_version || RELEASE_WORDS.iter().any(|word| line.to_lowercase().contains(word))
}

/// Files that are compiled for tests only. Shared test code is in `testing.rs`, and `suite.rs` runs the test suite of a
/// library.
fn is_test_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    path.starts_with("tests/")
        || path.contains("/tests/")
        || ["tests.rs", "testing.rs", "suite.rs"].contains(&name)
        || name.ends_with("_tests.rs")
}

/// The folder under `src/` that a file belongs to. `None` for the root files.
fn module(path: &str) -> Option<&str> {
    let path = path.strip_prefix("src/")?;
    let module = path.split('/').next()?.trim_end_matches(".rs");
    (module != "lib" && module != "main").then_some(module)
}

fn only(file: &str, paths: &[PathAt], found: &mut Vec<(usize, String)>) {
    // `src/store.rs` belongs to `src/store/`.
    let folder = file.replace(".rs", "/");
    let is_in = |start: &&str| file.starts_with(start) || folder == *start;
    for Only { path: limited, within } in ONLY {
        if !file.starts_with("src/") || within.iter().any(is_in) {
            continue;
        }
        for (line, _) in paths.iter().filter(|(_, path)| is_under(path, limited)) {
            found.push((*line, format!("{limited} may be named only in {}", within.join(", "))));
        }
    }
}

fn core(file: &str, product: &str, paths: &[PathAt], found: &mut Vec<(usize, String)>) {
    if !matches!(module(file), Some("core" | "schedule")) {
        return;
    }
    for banned in NOT_IN_CORE {
        for (line, _) in paths.iter().filter(|(_, path)| is_under(path, banned)) {
            found.push((*line, format!("core never names {banned}")));
        }
    }
    words(product, &["async ", ".await"], "core never awaits", found);
}

/// Imports name the whole path, so that a search finds every user of a module. Tests may import their parent.
fn imports(product: &str, found: &mut Vec<(usize, String)>) {
    for (number, line) in product.lines().enumerate() {
        let import = line.strip_prefix("pub ").unwrap_or(line);
        if import.starts_with("use super::") {
            found.push((number + 1, "an import begins with crate::, not with super::".to_owned()));
        }
    }
}

/// The gate selects tests by a part of their path, so its filter `long::` would also match a module `too_long`.
fn module_names(path: &str, code: &str, found: &mut Vec<(usize, String)>) {
    let filter_start = if path.starts_with("tests/it/") {
        "default-filter = \"kind(test) & test("
    } else {
        "default-filter = \"not kind(test) & test("
    };
    let selecting_names: Vec<&str> = include_str!("../../.config/nextest.toml")
        .lines()
        .filter_map(|line| line.strip_prefix(filter_start)?.split("::").next())
        .collect();

    for (number, line) in code.lines().enumerate() {
        let Some(name) = declared_module(line) else { continue };
        for selecting in &selecting_names {
            if name != *selecting && name.ends_with(selecting) {
                found.push((
                    number + 1,
                    format!("the gate would take {name} for {selecting}: rename it"),
                ));
            }
        }
    }
}

/// The name in a line such as `pub mod a;` or `mod a {`.
pub fn declared_module(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
    if words.next()? != "mod" {
        return None;
    }
    Some(words.next()?.trim_end_matches(';'))
}

/// Public types of the same name in different files, as `Name: file, file`. `texts` has path and text of each file.
pub fn same_names<'a>(texts: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut files: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (path, text) in texts.filter(|(path, _)| !is_test_file(path)) {
        let code = code::without_tests(&code::without_comments_and_literals(text));
        for line in code.lines().filter_map(|line| line.strip_prefix("pub ")) {
            let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
            let is_type = words
                .next()
                .is_some_and(|word| ["struct", "enum", "trait", "type"].contains(&word));
            if let Some(name) = words.next().filter(|_| is_type) {
                files.entry(name.to_owned()).or_default().push(path);
            }
        }
    }
    let same = files.into_iter().filter(|(_, files)| files.len() > 1);
    same.map(|(name, files)| format!("{name}: {}", files.join(", ")))
        .collect()
}

fn is_under(path: &[String], limited: &str) -> bool {
    let mut parts = path.iter();
    limited
        .split("::")
        .all(|part| parts.next().is_some_and(|own| own == part))
}

/// Log lines show node ids in hexadecimal, like all other output.
fn node_ids(product: &str, found: &mut Vec<(usize, String)>) {
    const MACROS: [&str; 4] = ["debug!(", "info!(", "warn!(", "error!("];
    const NAMES: [&str; 5] = ["node", "nodes", "leader", "voters", "step"];
    for (at, opened) in MACROS.iter().flat_map(|name| product.match_indices(name)) {
        let arguments = &product[at + opened.len()..];
        let arguments = &arguments[..arguments.find(';').unwrap_or(arguments.len())];
        for argument in arguments.split(',').map(str::trim) {
            if NAMES.contains(&argument.trim_start_matches('?')) {
                let line = product[..at].matches('\n').count() + 1;
                found.push((line, "a node's id in the log is written as %NodeHex(node)".to_owned()));
            }
        }
    }
}

fn words(code: &str, needles: &[&str], what: &str, found: &mut Vec<(usize, String)>) {
    for (number, line) in code.lines().enumerate() {
        for needle in needles.iter().filter(|needle| line.contains(*needle)) {
            found.push((number + 1, format!("{needle}: {what}")));
        }
    }
}
