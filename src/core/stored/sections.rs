//! Sections: the parts of a record that few records need, or that were added to it later.
//!
//! A section is written only if it has a value. An unknown section is an error; it is never dropped.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::stored::append::append;
use crate::stored::{RecordError, expect_end, raw_cow, whole};

/// Declares a constant for each section of a record, and `SECTIONS`: all that a reader accepts.
macro_rules! sections {
    ($($(#[$about:meta])* $name:ident = $number:literal,)+) => {
        $($(#[$about])* const $name: u8 = $number;)+
        const SECTIONS: &[u8] = &[$($name),+];
    };
}
pub(super) use sections;

#[derive(Serialize, Deserialize)]
struct Section<'a> {
    number: u8,
    #[serde(borrow, serialize_with = "raw_cow")]
    bytes: Cow<'a, [u8]>,
}

/// The sections of one record, sorted by number.
#[derive(Default, Serialize, Deserialize)]
#[serde(from = "Vec<Section<'a>>", bound(deserialize = "'de: 'a"))]
pub struct Sections<'a> {
    all: Vec<Section<'a>>,
    /// Has the [`bit`] of each. A record is asked for dozens of sections, and has few.
    #[serde(skip)]
    bits: u64,
}

const fn bit(number: u8) -> u64 {
    1 << (number % 64)
}

impl<'a> From<Vec<Section<'a>>> for Sections<'a> {
    fn from(all: Vec<Section<'a>>) -> Self {
        let bits = all.iter().fold(0, |bits, section| bits | bit(section.number));
        Self { all, bits }
    }
}

impl<'a> Sections<'a> {
    /// Decodes the sections that [`Self::append_if_any`] has written after a record.
    pub(crate) fn decode_trailing(what: &'static str, bytes: &'a [u8], known: &[u8]) -> Result<Self, RecordError> {
        let sections: Self = whole(what, bytes)?;
        if sections.all.is_empty() {
            // An empty list is never written.
            expect_end(what, bytes)?;
        }
        sections.check(what, known)?;
        Ok(sections)
    }

    /// Writes nothing if there is no section, so that a record which was first stored without sections keeps its bytes.
    pub(crate) fn append_if_any(&self, record: &mut Vec<u8>) {
        if !self.all.is_empty() {
            append(record, self);
        }
    }

    /// Adds a section if there is a value. Call it in the order of the numbers, so that equal records have equal bytes.
    #[inline]
    pub fn put<T: Serialize>(&mut self, number: u8, value: Option<T>) {
        if let Some(value) = value {
            self.push(number, &value);
        }
    }

    #[inline(never)]
    fn push<T: Serialize>(&mut self, number: u8, value: &T) {
        // Most sections fit, so the buffer seldom grows.
        let mut bytes = Vec::with_capacity(48);
        append(&mut bytes, value);
        self.all.push(Section {
            number,
            bytes: bytes.into(),
        });
        self.bits |= bit(number);
    }

    /// Inlined, because most sections are missing.
    #[inline]
    pub fn get<'s, T: Deserialize<'s>>(&'s self, what: &'static str, number: u8) -> Result<Option<T>, RecordError> {
        if self.bits & bit(number) == 0 {
            Ok(None)
        } else {
            self.find(what, number)
        }
    }

    #[inline(never)]
    fn find<'s, T: Deserialize<'s>>(&'s self, what: &'static str, number: u8) -> Result<Option<T>, RecordError> {
        let found = self.all.iter().find(|section| section.number == number);
        found.map(|section| whole(what, &section.bytes)).transpose()
    }

    #[inline]
    pub(super) fn has(&self, number: u8) -> bool {
        self.bits & bit(number) != 0 && self.numbers().any(|found| found == number)
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u8> {
        self.all.iter().map(|section| section.number)
    }

    /// Refuses sections that are not among the `known`.
    pub(super) fn check(&self, what: &'static str, known: &[u8]) -> Result<(), RecordError> {
        match self.numbers().find(|number| !known.contains(number)) {
            Some(section) => Err(RecordError::Section { what, section }),
            None => Ok(()),
        }
    }
}
