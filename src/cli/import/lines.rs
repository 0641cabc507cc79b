//! Reads the lines of an export, and checks their length, their version, and that none is missing at the end.

use std::fmt;
use std::io::{BufRead, Read};

use anyhow::{Context, bail};

use xcron_core::export::{LINE_BYTES_MAX, LINE_V1, LINE_V2, LimitLine};
use xcron_types::text_file::{BYTE_ORDER_MARK, NotText};

/// The top level of an exported record: its version, and the setting that it holds, if any. A task stays unparsed.
type Envelope = LimitLine;

pub(super) struct Lines<R> {
    input: R,
    /// Number of the last line that was read.
    line_number: u64,
    is_empty: bool,
    /// The number of exports that have begun with the mark `first`, and have not ended with `last`. The input may be
    /// several files in a row, and an export may have no marks.
    unended_exports: u64,
}

/// The error at the end of an input that may lack tasks. All its lines are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incomplete {
    Empty,
    Truncated,
}

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "the input is empty: the export has failed, or had nothing to export",
            Self::Truncated => {
                "the export is truncated: its last line is missing, so it may lack tasks. Export again, and repeat the import"
            }
        })
    }
}

impl std::error::Error for Incomplete {}

pub(super) struct Line {
    pub(super) number: u64,
    pub(super) text: Vec<u8>,
    pub(super) envelope: Box<Envelope>,
}

impl Line {
    pub(super) fn is_task(&self) -> bool {
        let envelope = &self.envelope;
        envelope.flow.is_none()
            && envelope.quota.is_none()
            && envelope.channel.is_none()
            && envelope.alert.is_none()
            && envelope.calendar.is_none()
            && envelope.moved.is_none()
    }
}

/// The error context for an invalid line with this line number.
pub(super) fn invalid(number: u64) -> String {
    let advice = if number == 1 {
        "for a crontab or dkron's jobs, pass --from"
    } else {
        "the lines before it were imported"
    };
    format!("line {number} is not valid xcron export output; {advice}")
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            line_number: 0,
            is_empty: true,
            unended_exports: 0,
        }
    }

    /// Reads the export's next JSON record, skipping blank lines. `None` at the end of the input, unless that
    /// is [`Incomplete`].
    pub(super) fn read(&mut self) -> anyhow::Result<Option<Line>> {
        let mut text = Vec::new();
        while text.trim_ascii().is_empty() {
            text.clear();
            if !self.append_line(&mut text)? {
                self.check_end()?;
                return Ok(None);
            }
        }

        let number = self.line_number;
        if text.contains(&0) {
            return Err(NotText::zero_byte(usize::try_from(number)?).into());
        }

        // The envelope is the record's top level, which has its format version. Parsing may append lines to `text`.
        let envelope = self.parse_multiline_record(&mut text, number)?;
        if !(LINE_V1..=LINE_V2).contains(&envelope.v) {
            bail!(
                "line {number} has version {}: this release reads {LINE_V1} and {LINE_V2}",
                envelope.v
            );
        }

        self.is_empty = false;
        self.unended_exports += u64::from(envelope.first);
        self.unended_exports = self.unended_exports.saturating_sub(envelope.last.into());
        Ok(Some(Line { number, text, envelope }))
    }

    fn check_end(&self) -> Result<(), Incomplete> {
        if self.is_empty {
            return Err(Incomplete::Empty);
        }
        if self.unended_exports > 0 {
            return Err(Incomplete::Truncated);
        }
        Ok(())
    }

    /// Appends the next line of the input to `record`. Returns `false` at the end of the input.
    ///
    /// A JSON record is normally one line, but may span several. The size limit applies to the whole record.
    fn append_line(&mut self, record: &mut Vec<u8>) -> anyhow::Result<bool> {
        self.line_number += 1;

        // One byte past the limit is enough to detect an overlong record.
        let bytes_allowed = (LINE_BYTES_MAX + 1 - record.len()) as u64;
        let bytes_read = self.input.by_ref().take(bytes_allowed).read_until(b'\n', record)?;
        if record.len() > LINE_BYTES_MAX {
            bail!(
                "line {} is longer than {LINE_BYTES_MAX} bytes: is it an export?",
                self.line_number
            );
        }

        // Windows editors put a byte order mark at the start of a file. The input may be several files in a row.
        if record.starts_with(BYTE_ORDER_MARK) {
            record.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(bytes_read > 0)
    }

    /// Parses the JSON record that starts in `text`, and appends further lines to `text` until the record is complete.
    /// An export may have the line breaks of a callback body unchanged, so one task can span several lines.
    ///
    /// `first_line` is the line number that is reported if the JSON is invalid.
    fn parse_multiline_record(&mut self, text: &mut Vec<u8>, first_line: u64) -> anyhow::Result<Box<Envelope>> {
        loop {
            let incomplete = match Envelope::from_json(text) {
                Err(error) if error.is_eof() => error,
                result => return result.with_context(|| invalid(first_line)),
            };

            // Do not parse again after every line, because that would be slow for a long body.
            if !self.append_until_possible_record_end(text)? {
                return Err(incomplete).with_context(|| invalid(first_line));
            }
        }
    }

    /// Appends lines to `text` until it ends in `}}`, as a task's record does: `{"v":1,"task":{...},"state":{...}}`.
    /// Returns `false` if the input ends first.
    fn append_until_possible_record_end(&mut self, text: &mut Vec<u8>) -> anyhow::Result<bool> {
        while self.append_line(text)? {
            if text.trim_ascii_end().ends_with(b"}}") {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
