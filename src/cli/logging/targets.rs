//! Keeps `tracing` targets stable when code moves between workspace crates. Users' log filters and the log lines use a
//! fixed "published" target, such as `xcron::raft`, in place of the actual module path, such as `xcron_cluster::raft`.

/// Pairs of a log target as users see it (without `xcron::`) and the actual module path of its code (without `xcron_`).
const TARGETS: &[(&str, &str)] = &[
    ("api", "server::http"),
    ("api::reference::routes", "server::http::routes"),
    ("api::server::door", "server::http::server::admission"),
    ("cli", "cli"),
    ("cli::worker", "worker"),
    ("cli::worker::ledger", "worker::run_store"),
    ("cluster", "cluster::admin"),
    ("config", "server::config"),
    ("fire", "fire"),
    ("fire::alerts", "fire::features::alerts"),
    ("fire::channels", "outbound::channels"),
    ("fire::deliver", "outbound::deliver"),
    ("fire::target_rules", "outbound::target_rules"),
    ("foresight", "server::foresight"),
    ("format1", "cluster::format1"),
    ("identity", "storage::identity"),
    ("membership", "cluster::gossip"),
    ("membership::gossip", "cluster::gossip::driver"),
    ("net", "cluster::net"),
    ("node", "server::node"),
    ("node::judge", "server::node::readiness"),
    ("node::room", "server::node::disk_monitor"),
    ("placement", "cluster::placement"),
    ("raft", "cluster::raft"),
    ("raft::promise", "cluster::raft::tombstone"),
    ("router", "cluster::router"),
    ("router::replica::jobs", "cluster::router::jobs::serve"),
    ("space", "runtime::disk"),
    ("store", "storage::store"),
    ("trust", "runtime::trust"),
    ("trusted_clock", "runtime::trusted_clock"),
    ("wal", "storage::wal"),
];

/// Translates the log filter `setting` from the published targets that users write to the actual module paths.
///
/// The original directives are kept. For example, `xcron::wal=debug` becomes
/// `xcron::wal=debug,xcron_storage::wal=debug`.
pub(super) fn translate_filter(setting: &str) -> String {
    // Each directive becomes a pair such as `("wal", "=debug")`.
    let mut requested: Vec<_> = setting.split(',').filter_map(parse_directive).collect();
    // Put more specific targets last. If two directives translate to the same module, the later one wins.
    requested.sort_by_key(|(target, _)| target.len());

    let mut directives = vec![setting.to_owned()];
    for (target, level_suffix) in requested {
        push_module_directives(&mut directives, target, level_suffix);
    }
    directives.join(",")
}

/// Appends a log filter directive for each Rust module that the user's `target` selects. `level_suffix` ends each
/// directive. For example, the target `wal` and the suffix `=debug` give `xcron_storage::wal=debug`.
fn push_module_directives(directives: &mut Vec<String>, target: &str, level_suffix: &str) {
    // A target selects everything below it, even in other crates: `fire` also selects `xcron_outbound::deliver`.
    for module in modules_under(target) {
        directives.push(format!("xcron_{module}{level_suffix}"));
    }

    // Also add the target's own module, which the loop misses for an unlisted target such as `raft::engine`. For a
    // listed target this repeats a directive, which does no harm.
    if let Some((parent_module, submodule)) = split_at_listed_parent(target) {
        directives.push(format!("xcron_{parent_module}{submodule}{level_suffix}"));
    }
}

/// The modules of all entries in `TARGETS` whose log target starts with `target`.
fn modules_under(target: &str) -> impl Iterator<Item = &'static str> {
    TARGETS
        .iter()
        .filter(move |(listed_target, _module)| listed_target.starts_with(target))
        .map(|(_listed_target, module)| *module)
}

/// Finds the longest entry of `TARGETS` that `target` starts with. Returns that entry's module, and the rest of
/// `target`. For example, `raft::engine` gives `cluster::raft` and `::engine`.
fn split_at_listed_parent(target: &str) -> Option<(&'static str, &str)> {
    // `TARGETS` lists parents before their children, so search it backwards.
    for &(listed_target, module) in TARGETS.iter().rev() {
        if let Some(submodule) = target.strip_prefix(listed_target) {
            return Some((module, submodule));
        }
    }
    None
}

/// Splits `xcron::raft=debug` into `raft` and `=debug`. Returns `None` for a directive that needs no translation.
fn parse_directive(directive: &str) -> Option<(&str, &str)> {
    let directive = directive.trim();
    // In release 0.4.0, the worker was a part of `xcron_cli`, so that name still selects it.
    let prefix = if directive.starts_with("xcron_cli") {
        "xcron_"
    } else {
        "xcron::"
    };

    let rest = directive.strip_prefix(prefix)?;
    let target_end = rest.find(['=', '[']).unwrap_or(rest.len());
    Some(rest.split_at(target_end))
}

/// Replaces the actual module path in a formatted log line, such as `xcron_cluster::raft`, with the stable target that
/// users know, such as `xcron::raft`.
pub(super) fn with_published_target(line: &str) -> String {
    let Some(target_start) = find_target(line) else {
        return line.to_owned();
    };

    let (before, target_and_rest) = line.split_at(target_start);
    if let Some(module_and_rest) = target_and_rest.strip_prefix("xcron_") {
        // `TARGETS` lists a module before its submodules, so search it backwards for the most specific match.
        for (published, module) in TARGETS.iter().rev() {
            if let Some(after) = module_and_rest.strip_prefix(module) {
                return format!("{before}xcron::{published}{after}");
            }
        }
    }
    line.to_owned()
}

/// Returns the byte offset at which the `tracing` target starts in a formatted log line.
///
/// The event's fields may contain text that looks like a target. The real one comes after the fields in JSON, and
/// before them in plain text. So JSON is searched from the end, and plain text from the start.
fn find_target(line: &str) -> Option<usize> {
    let is_json = line.starts_with('{');
    if !is_json {
        return line.find("xcron");
    }

    let key_start = line.rfind(r#""target":"xcron_"#)?;
    Some(key_start + r#""target":""#.len())
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::prelude::*;

    use super::*;

    #[test]
    fn a_filter_with_published_paths_selects_their_code() {
        let filter = EnvFilter::new(translate_filter(
            "warn,xcron::raft::promise=error,xcron::raft=debug,xcron::fire::deliver=debug",
        ));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(tracing::enabled!(target: "xcron_cluster::raft::engine", Level::DEBUG));
            assert!(tracing::enabled!(target: "xcron_outbound::deliver::race", Level::DEBUG));
            assert!(!tracing::enabled!(target: "xcron_cluster::raft::tombstone", Level::WARN));
            assert!(!tracing::enabled!(target: "xcron_fire::group", Level::INFO));
        });
    }

    #[test]
    fn a_filter_for_the_command_line_selects_the_worker() {
        for target in [
            "xcron",
            "xcron::cli",
            "xcron::cli::worker",
            "xcron::cli::worker::ledger",
            "xcron_cli",
            "xcron_cli::worker::run_store",
        ] {
            let filter = EnvFilter::new(translate_filter(&format!("warn,{target}=debug")));
            tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
                assert!(
                    tracing::enabled!(target: "xcron_worker::run_store", Level::DEBUG),
                    "{target}"
                );
            });
        }
    }

    #[test]
    fn the_worker_logs_under_its_released_targets() {
        assert_eq!(with_published_target("xcron_worker: a"), "xcron::cli::worker: a");
        assert_eq!(
            with_published_target("xcron_worker::runs: a"),
            "xcron::cli::worker::runs: a"
        );
        assert_eq!(
            with_published_target("xcron_worker::run_store: a"),
            "xcron::cli::worker::ledger: a"
        );
    }

    #[test]
    fn a_line_has_the_published_path_and_keeps_its_fields() {
        assert_eq!(
            with_published_target("T  INFO xcron_runtime::disk: id=xcron_fire"),
            "T  INFO xcron::space: id=xcron_fire"
        );
        assert_eq!(
            with_published_target("T  INFO xcron::spans: id=xcron_fire"),
            "T  INFO xcron::spans: id=xcron_fire"
        );
        assert_eq!(
            with_published_target(
                r#"{"fields":{"target":"xcron_fire"},"target":"xcron_server::node::disk_monitor::trim"}"#
            ),
            r#"{"fields":{"target":"xcron_fire"},"target":"xcron::node::room::trim"}"#
        );
    }
}
