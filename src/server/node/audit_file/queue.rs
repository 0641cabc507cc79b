//! Buffers audit log entries until they are written to disk. Each entry belongs to a share, such as one team's task
//! writes. A share may add entries only while it uses less of the buffer than is free, so a flood loses only its own
//! entries.

use std::collections::BTreeMap;

/// Maximum number of shares (per-caller partitions of the audit log) whose dropped entries are counted separately.
/// Further shares use one common counter.
const LOSS_COUNTERS_MAX: usize = 1_000;

/// The key in `Queue::overflow` for all shares beyond `LOSS_COUNTERS_MAX`.
const OTHER_SHARES: &str = "";

pub(super) struct Queue {
    bytes_max: usize,
    lines: String,
    /// The bytes of queued entries for each share (per-caller partition) of the audit log.
    queued_bytes: BTreeMap<String, usize>,
    /// For each share (per-caller partition) of the audit log that has overflowed the queue: its latest entry, and how
    /// many entries were dropped before that one.
    overflow: BTreeMap<String, (String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    Kept,
    /// An audit entry was dropped. It is the first that this caller's share of the log has lost since the queue was
    /// last drained.
    FirstLost,
    Lost,
}

impl Queue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            lines: String::new(),
            queued_bytes: BTreeMap::new(),
            overflow: BTreeMap::new(),
        }
    }

    /// Queues `line`, a JSON object, for `share` (a per-caller partition of the audit log), and returns whether an
    /// entry was dropped.
    ///
    /// A share may hold at most as many bytes as the queue still has free. So one share alone can fill about half of
    /// the queue, a second one half of the rest, and a flood leaves room for other callers.
    pub(super) fn push(&mut self, share: &str, line: &str) -> Pushed {
        let line_bytes = line.len() + 1;
        let free_bytes = self.bytes_max - self.lines.len();
        let share_bytes = self.queued_bytes.get(share).copied().unwrap_or(0) + line_bytes;

        // After an overflow, even a short entry stays out of the queue, so that the share's entries remain in order.
        if share_bytes > free_bytes || self.overflow.contains_key(share) {
            return self.keep_as_latest_overflow(share, line);
        }

        self.queued_bytes.insert(share.to_owned(), share_bytes);
        self.lines.extend([line, "\n"]);
        Pushed::Kept
    }

    /// Sets aside an entry that does not fit into the queue. This drops the share's previous such entry, if any.
    fn keep_as_latest_overflow(&mut self, share: &str, line: &str) -> Pushed {
        let has_own_counter = self.overflow.len() < LOSS_COUNTERS_MAX || self.overflow.contains_key(share);
        let share = if has_own_counter { share } else { OTHER_SHARES };
        let dropped = self.overflow.get(share).map_or(0, |(_, dropped)| dropped + 1);
        self.overflow.insert(share.to_owned(), (line.to_owned(), dropped));

        match dropped {
            0 => Pushed::Kept,
            1 => Pushed::FirstLost,
            _ => Pushed::Lost,
        }
    }

    /// Drains the queue, and returns its lines. An entry that follows dropped ones gets their number in the field
    /// `lost_before`.
    pub(super) fn take(&mut self) -> String {
        let Self {
            mut lines, overflow, ..
        } = std::mem::replace(self, Self::new(self.bytes_max));
        for (line, dropped) in overflow.into_values() {
            match line.strip_suffix('}') {
                Some(fields) if dropped > 0 => lines.extend([fields, ",\"lost_before\":", &dropped.to_string(), "}\n"]),
                _ => lines.extend([&line, "\n"]),
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_loses_only_its_own_entries_and_the_file_says_how_many() {
        let mut queue = Queue::new(200);
        // Each entry takes ten bytes, including the newline.
        let pushed: Vec<_> = (100..200).map(|n| queue.push("a", &format!("{{\"n\":{n}}}"))).collect();
        assert_eq!(pushed[10..13], [Pushed::Kept, Pushed::FirstLost, Pushed::Lost]);
        assert_eq!(queue.push("b", r#"{"n":"b"}"#), Pushed::Kept);
        let lines = queue.take();
        let lines: Vec<_> = lines.lines().collect();
        assert_eq!(
            lines[9..],
            [r#"{"n":109}"#, r#"{"n":"b"}"#, r#"{"n":199,"lost_before":89}"#]
        );
        queue.push("a", "{}");
        assert_eq!(queue.take(), "{}\n");
    }
}
