//! Reads the log position of a group from the bytes that the product stores.
//!
//! The layout is stored data of the product (`raft/records.rs`), so it does not change: a version, then term and index as varints.
//! The membership follows: its index, the voters, and during a joint consensus the voters before it.

use std::collections::BTreeSet;

/// A position in the log of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
}

impl Position {
    /// Reads a position. `Ok(None)` before the first entry.
    pub fn decode(applied: &[u8]) -> Result<Option<Self>, String> {
        let bad = || format!("the stored position {applied:?} is of another layout");
        match applied {
            [] => Ok(None),
            [2, rest @ ..] => {
                let mut rest = rest;
                let mut number = || varint(&mut rest).ok_or_else(bad);
                let (term, index) = (number()?, number()?);
                Ok(Some(Self { index, term }))
            }
            _ => Err(bad()),
        }
    }
}

/// The voters of a group, from one entry of its log on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// Index of that entry.
    pub index: u64,
    /// The sets of voters: the old and the new one during a joint consensus, otherwise one.
    pub sets: Vec<BTreeSet<u64>>,
}

impl Voters {
    /// Reads the voters. `None` before the first membership.
    pub fn decode(applied: &[u8]) -> Option<Self> {
        let [2, rest @ ..] = applied else { return None };
        let mut rest = rest;
        let mut number = || varint(&mut rest);
        let (_term, _applied, index) = (number()?, number()?, number()?);
        let mut set = || (0..number()?).map(|_| number()).collect::<Option<BTreeSet<u64>>>();
        let (voters, outgoing) = (set()?, set()?);
        let sets = [outgoing, voters].into_iter().filter(|set| !set.is_empty()).collect();
        Some(Self { index, sets })
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}
