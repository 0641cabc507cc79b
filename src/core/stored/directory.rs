//! The stored form of the directory: each setting is a section.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::directory::Directory;
use crate::core::stored::sections::Sections;
use crate::core::stored::{RecordError, decode, versioned};

const DIRECTORY_V1: u8 = 1;
const WHAT: &str = "directory";

/// The sections of the directory. Append-only.
const REPLICAS: u8 = 1;
const TOKENS: u8 = 2;
const FLOWS: u8 = 3;
const QUOTAS: u8 = 4;
const FIRING_HELD: u8 = 5;
const REMOVED_NODES: u8 = 6;
const SECTIONS: [u8; 6] = [REPLICAS, TOKENS, FLOWS, QUOTAS, FIRING_HELD, REMOVED_NODES];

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
    sections.put(FLOWS, unless_empty(&directory.flows));
    sections.put(QUOTAS, unless_empty(&directory.quotas));
    sections.put(FIRING_HELD, directory.firing_held_ms);
    let removed_nodes = Some(&directory.removed_nodes).filter(|nodes| !nodes.is_empty());
    sections.put(REMOVED_NODES, removed_nodes);
    let record = DirectoryV1 {
        revision: directory.revision,
        sections,
    };
    versioned(DIRECTORY_V1, &record)
}

/// An empty table has no section, so that equal directories have equal bytes.
fn unless_empty<T>(table: &BTreeMap<String, T>) -> Option<&BTreeMap<String, T>> {
    Some(table).filter(|table| !table.is_empty())
}

pub fn decode_directory(bytes: &[u8]) -> Result<Directory, RecordError> {
    let record: DirectoryV1<'_> = decode(WHAT, DIRECTORY_V1, bytes)?;
    record.sections.check(WHAT, &SECTIONS)?;
    Ok(Directory {
        revision: record.revision,
        replicas: record.sections.get(WHAT, REPLICAS)?,
        tokens: record.sections.get(WHAT, TOKENS)?.unwrap_or_default(),
        flows: record.sections.get(WHAT, FLOWS)?.unwrap_or_default(),
        quotas: record.sections.get(WHAT, QUOTAS)?.unwrap_or_default(),
        firing_held_ms: record.sections.get(WHAT, FIRING_HELD)?,
        removed_nodes: record.sections.get(WHAT, REMOVED_NODES)?.unwrap_or_default(),
    })
}
