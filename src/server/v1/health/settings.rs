//! Compares the settings and keys of the nodes. A task runs on whichever node leads its Raft group, so a difference
//! between nodes makes the task's behaviour depend on the current leader.

use std::collections::{BTreeMap, BTreeSet};

use xcron_runtime::secret::PEM_WARNING;
use xcron_types::cluster::NodeSettings;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};

/// Settings and key files that must be equal on all nodes, or else callbacks or peer connections fail.
const MUST_MATCH: &[&str] = &[
    "fire.allow_targets",
    "fire.deny_targets",
    "fire.private_targets",
    "fire.credentials_file",
    NodeSettings::SECRET,
    NodeSettings::HEADER_KEYS,
];
/// Settings and key files for which a difference between nodes is probably a mistake, but stops no work by itself.
const SHOULD_MATCH: &[&str] = &[
    "compat_without_token",
    "failed_retention_secs",
    "fire.ca_file",
    "fire.proxy",
    "fire.proxy_exceptions",
    "fire.timeout_ms",
    "replace_after_secs",
    "retention_secs",
    "retry.attempts_max",
    "retry.delay_max_ms",
    "retry.factor_percent",
    "retry.first_delay_ms",
    "watchdog_url",
    NodeSettings::BACKUP_KEYS,
];

/// Returns findings for settings that differ between nodes, and for guessable secrets. The findings quote no values,
/// because even a caller with read-only access may see the report.
///
/// During a rolling restart a difference is only a note, so that a script can go on to the next node.
pub(super) fn findings(
    settings_by_id: &BTreeMap<String, NodeSettings>,
    names_by_id: &BTreeMap<String, String>,
    is_rolling_restart: bool,
) -> Vec<HealthFinding> {
    let mut nodes: Vec<_> = settings_by_id
        .iter()
        .map(|(id, node)| (names_by_id.get(id).unwrap_or(id).as_str(), node))
        .collect();
    nodes.sort_by_key(|(name, _)| *name);

    let mut findings = Vec::new();
    for secret_setting in [NodeSettings::SECRET, NodeSettings::HEADER_KEYS] {
        findings.extend(guessable_key_finding(&nodes, secret_setting));
    }
    for setting in MUST_MATCH.iter().chain(SHOULD_MATCH) {
        findings.extend(disagreement_finding(&nodes, setting, is_rolling_restart));
    }
    findings
}

fn finding(message: String, is_warning: bool) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::Node, None, message);
    if !is_warning {
        finding.severity = FindingSeverity::Note;
    }
    finding
}

/// Reports the nodes on which the key file `file` contains a key that anyone can guess.
///
/// This happens if an operator supplies a PEM file: each line counts as a key, and the `BEGIN` line is always the same.
fn guessable_key_finding(nodes: &[(&str, &NodeSettings)], file: &str) -> Option<HealthFinding> {
    let mut affected_nodes = Vec::new();
    let mut is_in_use = false;
    for (name, node) in nodes {
        if let Some(position) = position_of_guessable_key(node, file) {
            affected_nodes.push(*name);
            is_in_use |= is_key_in_use(file, position);
        }
    }
    if affected_nodes.is_empty() {
        return None;
    }

    // A key that is not in use is retired: it only decrypts old data.
    let advice = if is_in_use {
        PEM_WARNING
    } else {
        "a retired key is public. Replace the credentials that it has encrypted, then remove it"
    };
    let message = format!("{file} on {}: {advice}", affected_nodes.join(", "));
    let is_warning = is_in_use;
    Some(finding(message, is_warning))
}

/// Finds the first key in one of a node's key files whose text is common knowledge, which is what `public` means here.
fn position_of_guessable_key(node: &NodeSettings, file: &str) -> Option<usize> {
    node.keys_in(file).iter().position(|key| key.public)
}

/// Whether the key at `position` in the key file `file` is still in use, as opposed to retired.
fn is_key_in_use(file: &str, position: usize) -> bool {
    // Every key of the cluster secret grants access.
    if file == NodeSettings::SECRET {
        return true;
    }
    // Of the encryption keys, only the first encrypts new data. The others are kept to decrypt old data.
    position == 0
}

/// Returns a finding if the nodes have different values for the setting `key`. It is a warning only if the values must
/// match, and no rolling restart is under way.
fn disagreement_finding(nodes: &[(&str, &NodeSettings)], key: &str, is_rolling_restart: bool) -> Option<HealthFinding> {
    let mut nodes_by_value: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, node) in nodes {
        nodes_by_value.entry(comparable(node, key)).or_default().push(name);
    }
    if nodes_by_value.len() < 2 {
        return None;
    }

    // The smallest group comes first, because it most likely has the wrong value.
    let mut groups: Vec<_> = nodes_by_value.into_values().collect();
    groups.sort_by_key(Vec::len);
    let groups: Vec<_> = groups.iter().map(|names| names.join(", ")).collect();
    let message = format!(
        "Nodes disagree on {key}: one value on {}. Give all nodes the same",
        groups.join(", another on ")
    );

    let must_match = MUST_MATCH.contains(&key);
    let is_warning = must_match && !is_rolling_restart;
    let mut finding = finding(message, is_warning);
    // This cause makes the summary of `xcron check` show the finding in full, even if it is only a note.
    finding.cause = must_match.then(|| "settings".to_owned());
    Some(finding)
}

/// Normalises a node's setting for comparison, ignoring the order of a list and the path of a file.
fn comparable<'a>(node: &'a NodeSettings, key: &str) -> Vec<&'a str> {
    match node.settings.get(key).map(|value| value.trim_matches('"')) {
        None => node.keys_in(key).iter().map(|key| key.id.as_str()).collect(),
        Some(path) if key.ends_with("_file") && !path.is_empty() => vec!["set"],
        Some(list) => list.split(',').collect::<BTreeSet<_>>().into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn every_compared_name_is_a_shared_setting_or_a_key_file() {
        let shared = Config::default().shared_settings();
        let others = MUST_MATCH
            .iter()
            .chain(SHOULD_MATCH)
            .copied()
            .filter(|key| !shared.contains_key(*key));
        assert_eq!(
            others.collect::<Vec<_>>(),
            [
                NodeSettings::SECRET,
                NodeSettings::HEADER_KEYS,
                NodeSettings::BACKUP_KEYS
            ]
        );
    }

    #[test]
    fn a_difference_becomes_a_warning_once_no_node_has_just_restarted() {
        let nodes = ["a", "b"].map(|value| {
            let mut node = NodeSettings::default();
            node.settings.insert("fire.allow_targets".to_owned(), value.to_owned());
            (value.to_owned(), node)
        });

        let severity =
            |is_rolling_restart| findings(&nodes.clone().into(), &BTreeMap::new(), is_rolling_restart)[0].severity;
        assert_eq!(
            [true, false].map(severity),
            [FindingSeverity::Note, FindingSeverity::Warning]
        );
    }

    #[test]
    fn the_order_of_a_list_and_the_path_of_a_file_do_not_matter() {
        for (key, values, differences) in [
            ("fire.allow_targets", ["a,b", "b,a"], 0),
            ("fire.allow_targets", ["a,b", "a"], 1),
            ("fire.credentials_file", ["/a", "/b"], 0),
            ("fire.credentials_file", ["/a", ""], 1),
        ] {
            let nodes = values.map(|value| {
                let mut node = NodeSettings::default();
                node.settings.insert(key.to_owned(), format!("{value:?}"));
                (value.to_owned(), node)
            });
            assert_eq!(
                findings(&nodes.into(), &BTreeMap::new(), false).len(),
                differences,
                "{values:?}"
            );
        }
    }
}
