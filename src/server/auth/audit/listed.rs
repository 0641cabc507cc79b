//! The entries of the audit log that a node keeps in memory, and the search in them. Pure.
//!
//! Changes, reads and refused requests each have their own room, because anybody can read or be refused as often as they
//! like. Within one kind, the largest share loses its oldest entries first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use xcron_types::audit::{AuditEntry, AuditFilter, AuditKind, MissingReason};
use xcron_types::id::NodeId;
use xcron_types::limits::{AUDIT_CHANGES_KEPT, AUDIT_ENTRIES_KEPT, AUDIT_KEPT_BYTES_MAX, AUDIT_PAGE_BYTES_MAX};

/// The place of an entry in the list of all nodes, which begins with the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) at_ms: u64,
    pub(crate) node: NodeId,
    /// Orders a node's entries of the same millisecond.
    pub(crate) number: u64,
}

/// A request for one page of a node's entries. Nodes exchange it as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) filter: AuditFilter,
    /// The last entry of the previous page.
    pub(crate) before: Option<Position>,
    pub(crate) limit: usize,
}

/// One node's response to a [`Search`]. Nodes exchange it as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodePage {
    /// Newest first.
    pub(crate) entries: Vec<(Position, AuditEntry)>,
    pub(crate) has_more: bool,
    pub(crate) omitted: u64,
    /// Why entries from before the node's start are missing.
    pub(crate) missing: Option<MissingReason>,
}

#[derive(Clone, Default)]
pub(crate) struct Listed {
    changes: Shares,
    reads: Shares,
    refused: Shares,
    next_number: u64,
}

/// The entries of one kind, by share.
#[derive(Clone, Default)]
struct Shares {
    by_name: BTreeMap<String, Share>,
    count: usize,
    bytes: usize,
    omitted: u64,
}

#[derive(Clone, Default)]
struct Share {
    /// Oldest first.
    entries: VecDeque<Kept>,
    bytes: usize,
}

#[derive(Clone)]
struct Kept {
    number: u64,
    bytes: usize,
    entry: Arc<AuditEntry>,
}

impl Listed {
    /// Adds the newest entry, whose line has this many bytes.
    pub(crate) fn add(&mut self, entry: Arc<AuditEntry>, bytes: usize) {
        let number = self.next_number;
        self.next_number += 1;

        let (shares, count_max) = match entry.kind {
            AuditKind::Change => (&mut self.changes, AUDIT_CHANGES_KEPT),
            AuditKind::Read => (&mut self.reads, AUDIT_ENTRIES_KEPT),
            AuditKind::Refused => (&mut self.refused, AUDIT_ENTRIES_KEPT),
        };
        shares.push(Kept { number, bytes, entry });
        while shares.count > count_max || shares.bytes > AUDIT_KEPT_BYTES_MAX {
            shares.drop_oldest_of_largest();
        }
    }

    /// Puts the entries from before the node's start in front of those that it has recorded since.
    pub(super) fn prepend(&mut self, earlier: Self) {
        let later = std::mem::replace(self, earlier);
        self.changes.omitted += later.changes.omitted;
        self.reads.omitted += later.reads.omitted;
        self.refused.omitted += later.refused.omitted;

        let mut entries: Vec<&Kept> = later.of_kind(None).flat_map(Shares::entries).collect();
        entries.sort_unstable_by_key(|kept| kept.number);
        for kept in entries {
            self.add(kept.entry.clone(), kept.bytes);
        }
    }

    /// Searches these entries, which are those of `node`.
    pub(super) fn search(&self, node: NodeId, search: &Search) -> NodePage {
        let Search { filter, before, limit } = search;
        let position = |kept: &Kept| Position {
            at_ms: kept.entry.at.as_millis(),
            node,
            number: kept.number,
        };

        let mut candidates: Vec<&Kept> = self.of_kind(filter.kind).flat_map(Shares::entries).collect();
        candidates.retain(|kept| before.is_none_or(|before| position(kept) < before));
        candidates.sort_unstable_by_key(|kept| Reverse(position(kept)));

        let mut page = NodePage {
            omitted: self.of_kind(filter.kind).map(|shares| shares.omitted).sum(),
            ..NodePage::default()
        };
        let mut bytes = 0;
        for kept in candidates.into_iter().filter(|kept| is_match(filter, &kept.entry)) {
            if page.entries.len() >= *limit || bytes >= AUDIT_PAGE_BYTES_MAX {
                page.has_more = true;
                break;
            }
            bytes += kept.bytes;
            page.entries.push((position(kept), AuditEntry::clone(&kept.entry)));
        }
        page
    }

    fn of_kind(&self, wanted: Option<AuditKind>) -> impl Iterator<Item = &Shares> {
        let all = [
            (AuditKind::Change, &self.changes),
            (AuditKind::Read, &self.reads),
            (AuditKind::Refused, &self.refused),
        ];
        all.into_iter()
            .filter(move |(kind, _)| wanted.is_none_or(|wanted| wanted == *kind))
            .map(|(_, shares)| shares)
    }
}

impl Shares {
    fn entries(&self) -> impl Iterator<Item = &Kept> {
        self.by_name.values().flat_map(|share| &share.entries)
    }

    fn push(&mut self, kept: Kept) {
        self.count += 1;
        self.bytes += kept.bytes;

        let share = self.by_name.entry(kept.entry.share.clone()).or_default();
        share.bytes += kept.bytes;
        share.entries.push_back(kept);
    }

    fn drop_oldest_of_largest(&mut self) {
        let largest = self.by_name.values_mut().max_by_key(|share| share.bytes);
        let share = largest.expect("a full list has a share");
        let dropped = share.entries.pop_front().expect("no share is empty");

        share.bytes -= dropped.bytes;
        if share.entries.is_empty() {
            self.by_name.remove(&dropped.entry.share);
        }
        self.count -= 1;
        self.bytes -= dropped.bytes;
        self.omitted += 1;
    }
}

/// Whether `entry` passes the filter. Its `kind` and `node` select lists instead of entries.
fn is_match(filter: &AuditFilter, entry: &AuditEntry) -> bool {
    let who = entry.who.as_deref().unwrap_or_default();
    let at_ms = entry.at.as_millis();

    filter.since.is_none_or(|since| at_ms >= since.as_millis())
        && filter.until.is_none_or(|until| at_ms < until.as_millis())
        && (filter.task.is_none() || filter.task == entry.task)
        && (filter.in_namespace.is_none() || filter.in_namespace == entry.namespace)
        && filter.who.as_ref().is_none_or(|part| contains(who, part))
        && filter.search.as_ref().is_none_or(|part| contains(&text(entry), part))
}

/// The fields in which `search` looks, in the order in which the dashboard shows them.
fn text(entry: &AuditEntry) -> String {
    let status = entry.status.to_string();
    let fields = [
        entry.who.as_ref(),
        entry.from.as_ref(),
        Some(&entry.method),
        Some(&entry.path),
        entry.what.as_ref(),
        entry.namespace.as_ref(),
        Some(&entry.action),
        entry.task.as_ref(),
        entry.filter.as_ref(),
        Some(&status),
        Some(&entry.result),
        Some(&entry.request),
    ];
    let fields: Vec<&str> = fields.into_iter().flatten().map(String::as_str).collect();
    fields.join(" ")
}

/// Whether `text` has `part`, in any case.
fn contains(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn entry(kind: &str, share: &str, at_secs: u64) -> AuditEntry {
        let entry = json!({
            "at": format!("2027-01-01T00:00:{at_secs:02}Z"), "kind": kind, "who": "ops (Alice)", "from": null, "method": "DELETE",
            "path": "/v1/tasks/clearing", "status": 200, "request": "r", "namespace": "bank", "task": "clearing", "share": share,
        });
        serde_json::from_value(entry).expect("valid")
    }

    fn found(listed: &Listed, filter: &str) -> NodePage {
        let search = Search {
            filter: xcron_types::query::parse(filter).expect("valid"),
            before: None,
            limit: usize::MAX,
        };
        listed.search(1, &search)
    }

    #[test]
    fn reads_and_refusals_push_out_no_change() {
        let mut listed = Listed::default();
        listed.add(entry("change", "a", 0).into(), 1);
        for kind in ["read", "refused"] {
            let flood = Arc::new(entry(kind, "a", 1));
            for _ in 0..=AUDIT_CHANGES_KEPT {
                listed.add(flood.clone(), 1);
            }
        }

        let changes = found(&listed, "kind=change");
        assert_eq!((changes.entries.len(), changes.omitted), (1, 0));
        assert_eq!(found(&listed, "kind=read").entries.len(), AUDIT_ENTRIES_KEPT);
    }

    #[test]
    fn large_entries_are_bounded_in_bytes_and_push_out_only_their_own() {
        let mut listed = Listed::default();
        listed.add(entry("change", "quiet", 0).into(), 1);
        for _ in 0..10 {
            listed.add(entry("change", "loud", 1).into(), AUDIT_KEPT_BYTES_MAX / 2);
        }

        let newest = found(&listed, "");
        assert_eq!((newest.entries.len(), newest.has_more, newest.omitted), (1, true, 9));
        assert_eq!(found(&listed, "until=2027-01-01T00:00:01Z").entries.len(), 1);
    }

    #[test]
    fn each_filter_selects_and_texts_match_in_any_case() {
        let mut listed = Listed::default();
        listed.add(entry("change", "a", 5).into(), 1);

        for (matching, other) in [
            ("who=alice", "who=bob"),
            ("search=delete+/v1/tasks", "search=PUT"),
            ("task=clearing", "task=clear"),
            ("in_namespace=bank", "in_namespace=shop"),
            ("since=2027-01-01T00:00:05Z", "since=2027-01-01T00:00:06Z"),
            ("until=2027-01-01T00:00:06Z", "until=2027-01-01T00:00:05Z"),
            ("kind=change", "kind=read"),
        ] {
            assert_eq!(found(&listed, matching).entries.len(), 1, "{matching}");
            assert_eq!(found(&listed, other).entries.len(), 0, "{other}");
        }
    }

    #[test]
    fn entries_from_before_a_start_come_after_newer_ones_of_the_same_time() {
        let (mut earlier, mut listed) = (Listed::default(), Listed::default());
        earlier.add(entry("change", "earlier", 0).into(), 1);
        listed.add(entry("change", "later", 0).into(), 1);
        listed.prepend(earlier);

        let entries = found(&listed, "").entries;
        let shares: Vec<_> = entries.iter().map(|(_, entry)| &entry.share).collect();
        assert_eq!(shares, ["later", "earlier"]);
    }
}
