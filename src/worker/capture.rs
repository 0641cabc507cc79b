//! Keeps a bounded part of a command's output, and turns it into text without colour codes or secrets.
//!
//! The output stays as bytes until it is needed. So a talkative command costs little, and it does not matter where a
//! read splits a character, a colour code or a secret.

use std::collections::BTreeMap;
use std::mem;

use crate::encoding::Decoder;
use crate::secrets::Secrets;
use xcron_types::job_output::{CUT_MARK, OutputUpdate, plain_text, tail};
use xcron_types::limits::JOB_OUTPUT_BYTES_MAX;

/// The tail has more bytes than a report, because removing colour codes shortens it.
const TAIL_BYTES: usize = 2 * JOB_OUTPUT_BYTES_MAX;
const COPIED_LINE_BYTES_MAX: usize = 7 << 10;
/// Limits on the output that waits to be copied to the worker's log. Further lines are dropped and counted.
const WAITING_LINES_MAX: usize = 10_000;
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Turns a command's bytes into text that may leave the machine.
#[derive(Default)]
pub(crate) struct Cleaner {
    decoder: Decoder,
    secrets: Secrets,
}

impl Cleaner {
    pub(crate) fn new(environment: &BTreeMap<String, String>) -> Self {
        Self {
            decoder: Decoder::new(environment),
            secrets: Secrets::new(environment),
        }
    }

    pub(crate) fn clean(&mut self, bytes: &[u8]) -> String {
        let text = self.decode_to_plain_text(bytes);
        self.secrets.redact(&text)
    }

    fn decode_to_plain_text(&mut self, bytes: &[u8]) -> String {
        let text = self.decoder.decode(bytes);
        plain_text(&text)
    }
}

/// Where the kept bytes start within the whole output.
#[derive(Clone, Copy, Default)]
enum Start {
    #[default]
    Beginning,
    LaterLine,
    InsideLine,
}

/// The end of a command's output.
#[derive(Default)]
pub(crate) struct Tail {
    cleaner: Cleaner,
    bytes: Vec<u8>,
    start: Start,
    lines: u64,
    has_changed: bool,
}

impl Tail {
    pub(crate) fn new(cleaner: Cleaner) -> Self {
        Self {
            cleaner,
            ..Self::default()
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.lines += String::from_utf8_lossy(bytes).matches('\n').count() as u64;
        self.has_changed = true;

        if self.bytes.len() > 2 * TAIL_BYTES {
            self.drop_start();
        }
    }

    fn drop_start(&mut self) {
        let excess = &self.bytes[..self.bytes.len() - TAIL_BYTES];
        let mut length = excess.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.start = Start::LaterLine;

        let line = &excess[length..];
        if line.len() > JOB_OUTPUT_BYTES_MAX {
            length += self.cleaner.decoder.last_boundary(line);
            self.start = Start::InsideLine;
        }
        self.bytes.drain(..length);
    }

    /// Returns the live output, if the command has written anything since the last call.
    pub(crate) fn take_update(&mut self) -> Option<OutputUpdate> {
        if !mem::take(&mut self.has_changed) {
            return None;
        }

        let mut update = OutputUpdate::new(self.text_hiding_partial_secret());
        update.lines = Some(self.lines);
        Some(update)
    }

    /// The output of a command that has exited by itself, cut to fit a report.
    pub(crate) fn text(&mut self) -> String {
        self.render(Secrets::redact)
    }

    /// The output of a command that is running or was killed, and so may have written half a secret.
    pub(crate) fn text_hiding_partial_secret(&mut self) -> String {
        self.render(Secrets::redact_unfinished)
    }

    fn render(&mut self, redact: fn(&Secrets, &str) -> String) -> String {
        let text = self.cleaner.decode_to_plain_text(&self.bytes);
        let secrets = &self.cleaner.secrets;
        let text = redact(secrets, &text);

        let text = match self.start {
            Start::Beginning => text,
            Start::LaterLine => format!("{CUT_MARK}{text}"),
            Start::InsideLine => format!("{CUT_MARK}{}", secrets.trim_cut_secret(&text)),
        };
        tail(&text, JOB_OUTPUT_BYTES_MAX).into_owned()
    }
}

/// The lines that wait to be copied to the worker's log.
#[derive(Default)]
pub(crate) struct CopyQueue {
    cleaner: Cleaner,
    open_line: Vec<u8>,
    waiting_lines: Vec<Vec<u8>>,
    waiting_bytes: usize,
    dropped_lines: u64,
}

impl CopyQueue {
    pub(crate) fn new(cleaner: Cleaner) -> Self {
        Self {
            cleaner,
            ..Self::default()
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = COPIED_LINE_BYTES_MAX - self.open_line.len();
            self.open_line.extend_from_slice(&part[..part.len().min(room)]);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    pub(crate) fn end_line(&mut self) {
        if self.open_line.is_empty() {
            return;
        }

        if self.waiting_lines.len() < WAITING_LINES_MAX && self.waiting_bytes < WAITING_BYTES_MAX {
            self.waiting_bytes += self.open_line.len();
            self.waiting_lines.push(self.open_line.clone());
        } else {
            self.dropped_lines += 1;
        }
        self.open_line.clear();
    }

    /// Empties the queue, and returns its lines without newlines and with secrets redacted. A note in brackets is added
    /// where a line was too long, and at the end if lines were dropped because the queue was full.
    pub(crate) fn take_lines(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for bytes in self.waiting_lines.drain(..) {
            let text = self.cleaner.decode_to_plain_text(&bytes);
            // A line that was truncated may end in the first half of a secret, which must be hidden too.
            let mut line = self.cleaner.secrets.redact_unfinished(&text);

            let is_at_length_limit = bytes.len() == COPIED_LINE_BYTES_MAX;
            if line.ends_with('\n') {
                line.pop();
            } else if is_at_length_limit {
                line += " [rest of line omitted]";
            }
            lines.push(line);
        }
        self.waiting_bytes = 0;

        if self.dropped_lines > 0 {
            lines.push(format!("[lines omitted: {}]", mem::take(&mut self.dropped_lines)));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::GBK;

    use super::*;

    fn text(bytes: &[u8]) -> String {
        let mut tail = Tail::default();
        for chunk in bytes.chunks(1_001) {
            tail.push(chunk);
            assert!(tail.bytes.len() <= 2 * TAIL_BYTES);
        }
        tail.push(b"end");
        tail.text()
    }

    #[test]
    fn output_that_fits_is_kept_whole() {
        assert_eq!(text(b"a\xff\n"), "a\u{fffd}\nend");
        assert!(text(&b"a".repeat(JOB_OUTPUT_BYTES_MAX - 3)).starts_with("aa"));
    }

    #[test]
    fn one_long_line_keeps_its_end_in_whole_characters() {
        for (bytes, character) in [
            (b"a".repeat(JOB_OUTPUT_BYTES_MAX), 'a'),
            ("料".repeat(40_000).into_bytes(), '料'),
            (GBK.encode("料").0.repeat(60_000), '料'),
            (b"\xff".repeat(6_000), '\u{fffd}'),
        ] {
            let text = text(&bytes);
            assert!((JOB_OUTPUT_BYTES_MAX - 3..=JOB_OUTPUT_BYTES_MAX).contains(&text.len()));
            let rest = text.strip_prefix(CUT_MARK).expect("marked as cut");
            assert_eq!(rest.trim_start_matches(character), "end");
        }
    }

    #[test]
    fn live_output_never_has_a_part_of_a_colour_code_or_of_a_secret() {
        let environment = BTreeMap::from([("TOKEN".to_owned(), "hunter2".to_owned())]);
        let mut tail = Tail::new(Cleaner::new(&environment));
        for byte in b"a \x1b[1;31mhun\x1b[0mter2\n" {
            tail.push(&[*byte]);
            let output = tail.take_update().expect("it has changed").output;
            assert!("a ***\n".starts_with(&output), "{output:?}");
        }
    }

    #[test]
    fn copied_output_is_bounded_and_marks_what_it_omits() {
        let mut queue = CopyQueue::default();
        queue.push(&b"a".repeat(2 * COPIED_LINE_BYTES_MAX));
        queue.push(&b"b\n".repeat(WAITING_LINES_MAX + 5));

        let lines = queue.take_lines();
        assert!(lines[0].ends_with("a [rest of line omitted]"));
        assert_eq!(lines[WAITING_LINES_MAX - 1..], ["b", "[lines omitted: 5]"]);
    }
}
