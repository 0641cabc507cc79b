//! The stored form of the directory: each setting is a section.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::directory::{Directory, Marks};
use crate::flow::FlowLimits;
use crate::quota::FullQuota;
use crate::stored::sections::{Sections, sections};
use crate::stored::{RecordError, decode, versioned};

const DIRECTORY_V1: u8 = 1;
const WHAT: &str = "directory";

// The sections of the directory. Append-only.
sections! {
    REPLICAS = 1,
    TOKENS = 2,
    FLOWS = 3,
    QUOTAS = 4,
    FIRING_HELD = 5,
    REMOVED_NODES = 6,
    FIRE_QUOTAS = 7,
    DEFAULT_QUOTA = 8,
    CHANNELS = 9,
    RULES = 10,
    CALENDARS = 11,
    OWNERS = 12,
    MOVES = 13,
    TIMED_PAUSES = 14,
}

#[derive(Serialize, Deserialize)]
struct DirectoryV1<'a> {
    revision: u64,
    #[serde(borrow)]
    sections: Sections<'a>,
}

pub fn encode_directory(directory: &Directory) -> Vec<u8> {
    let mut sections = Sections::default();
    sections.put(REPLICAS, directory.replicas);
    sections.put(TOKENS, unless_empty(&directory.tokens));
    let flows_and_marks: BTreeMap<_, _> = directory.flows.iter().chain(directory.marks.stored()).collect();
    sections.put(FLOWS, unless_empty(&flows_and_marks));
    sections.put(QUOTAS, unless_empty(&directory.quotas));
    sections.put(FIRING_HELD, directory.firing_held_ms);
    let removed_nodes = Some(&directory.removed_nodes).filter(|nodes| !nodes.is_empty());
    sections.put(REMOVED_NODES, removed_nodes);
    sections.put(FIRE_QUOTAS, unless_empty(&directory.fire_quotas));
    let default_quota = Some(directory.default_quota).filter(|quota| !quota.is_free());
    sections.put(DEFAULT_QUOTA, default_quota.map(|quota| (quota.tasks(), quota.fires())));
    sections.put(CHANNELS, unless_empty(&directory.channels));
    sections.put(RULES, unless_empty(&directory.rules));
    let calendars = (directory.calendar_version, &directory.calendars);
    sections.put(CALENDARS, (directory.calendar_version != 0).then_some(calendars));
    sections.put(OWNERS, unless_empty(&directory.owners));
    sections.put(MOVES, unless_empty(&directory.moves));
    sections.put(TIMED_PAUSES, unless_empty(&directory.timed_pauses));
    let record = DirectoryV1 {
        revision: directory.revision,
        sections,
    };
    versioned(DIRECTORY_V1, &record)
}

/// An empty table has no section, so that equal directories have equal bytes.
fn unless_empty<K, T>(table: &BTreeMap<K, T>) -> Option<&BTreeMap<K, T>> {
    Some(table).filter(|table| !table.is_empty())
}

/// The revision of a stored directory, without the work of decoding its sections.
pub fn directory_revision(bytes: &[u8]) -> Result<u64, RecordError> {
    decode::<DirectoryV1<'_>>(WHAT, DIRECTORY_V1, bytes).map(|record| record.revision)
}

pub fn decode_directory(bytes: &[u8]) -> Result<Directory, RecordError> {
    let record: DirectoryV1<'_> = decode(WHAT, DIRECTORY_V1, bytes)?;
    record.sections.check(WHAT, SECTIONS)?;
    let (tasks, fires) = record.sections.get(WHAT, DEFAULT_QUOTA)?.unwrap_or_default();
    let (calendar_version, calendars) = record.sections.get(WHAT, CALENDARS)?.unwrap_or_default();
    let mut flows: BTreeMap<String, FlowLimits> = record.sections.get(WHAT, FLOWS)?.unwrap_or_default();
    let marks = Marks::decode(flows.extract_if(.., |key, _| Marks::is_key(key)).collect());

    Ok(Directory {
        calendars,
        calendar_version,
        revision: record.revision,
        owners: record.sections.get(WHAT, OWNERS)?.unwrap_or_default(),
        moves: record.sections.get(WHAT, MOVES)?.unwrap_or_default(),
        timed_pauses: record.sections.get(WHAT, TIMED_PAUSES)?.unwrap_or_default(),
        replicas: record.sections.get(WHAT, REPLICAS)?,
        tokens: record.sections.get(WHAT, TOKENS)?.unwrap_or_default(),
        flows,
        marks,
        quotas: record.sections.get(WHAT, QUOTAS)?.unwrap_or_default(),
        fire_quotas: record.sections.get(WHAT, FIRE_QUOTAS)?.unwrap_or_default(),
        default_quota: FullQuota::new(tasks, fires),
        firing_held_ms: record.sections.get(WHAT, FIRING_HELD)?,
        removed_nodes: record.sections.get(WHAT, REMOVED_NODES)?.unwrap_or_default(),
        channels: record.sections.get(WHAT, CHANNELS)?.unwrap_or_default(),
        rules: record.sections.get(WHAT, RULES)?.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::Edit;

    #[test]
    fn a_move_is_frozen() {
        let (from, to) = ("a".to_owned(), "b".to_owned());
        let edit = Edit::RecordMove("n".to_owned(), crate::signing::OriginMove { from, to });
        assert_eq!(postcard::to_vec(&edit).expect("it encodes"), b"\x10\x01n\x01a\x01b");

        let moved = Directory::default().edited(&edit).expect("room");
        let frozen = b"\x01\x01\x01\x0d\x08\x01\x01n\x01\x01a\x01b";
        assert_eq!(encode_directory(&moved), frozen);
        assert_eq!(decode_directory(frozen), Ok(moved));
    }

    #[test]
    fn the_new_quotas_are_frozen_and_leave_no_trace_when_they_are_removed() {
        let quota = FullQuota {
            pending: Some(4),
            attempts_per_second: Some(5),
            callbacks_in_flight: Some(6),
            ..FullQuota::default()
        };
        let both = |directory: Directory, quota| {
            let edits = [Edit::quota(Some("n".to_owned()), quota), Edit::quota(None, quota)];
            edits
                .iter()
                .fold(directory, |all, edit| all.edited(edit).expect("room"))
        };
        let edit = postcard::to_vec(&Edit::quota(Some("n".to_owned()), quota));
        assert_eq!(edit.expect("it encodes"), [8, 1, 1, b'n', 1, 4, 0, 0, 1, 5, 1, 6]);
        let limited = both(Directory::default(), quota);
        let frozen = [
            &[1, 2, 3][..],
            &[4, 7, 1, 1, b'n', 1, 4, 0, 0],
            &[7, 7, 1, 1, b'n', 1, 5, 1, 6],
            &[8, 8, 1, 4, 0, 0, 1, 5, 1, 6],
        ];
        assert_eq!(encode_directory(&limited), frozen.concat());
        assert_eq!(decode_directory(&frozen.concat()).as_ref(), Ok(&limited));
        assert_eq!(encode_directory(&both(limited, FullQuota::default())), [1, 4, 0]);
    }
}
