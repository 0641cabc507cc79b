//! The entries of the audit log that wait for the disk. A share may add one while it holds less than is free.

use std::collections::BTreeMap;

/// Most shares whose losses are counted apart. Further ones are counted together.
const LOSERS_MAX: usize = 1_000;

pub(super) struct Queue {
    bytes_max: usize,
    lines: String,
    /// The bytes of each share.
    held: BTreeMap<String, usize>,
    /// For each share that has had no room: its latest entry, and the number of those before it that are lost.
    lost: BTreeMap<String, (String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    Kept,
    /// It is the first of its share to be lost since the disk has taken some.
    FirstLost,
    Lost,
}

impl Queue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            lines: String::new(),
            held: BTreeMap::new(),
            lost: BTreeMap::new(),
        }
    }

    /// `line` is a JSON object.
    pub(super) fn push(&mut self, share: &str, line: &str) -> Pushed {
        let (bytes, free) = (line.len() + 1, self.bytes_max - self.lines.len());
        let held = self.held.get(share).copied().unwrap_or(0);
        if held + bytes <= free && !self.lost.contains_key(share) {
            self.held.insert(share.to_owned(), held + bytes);
            self.lines.extend([line, "\n"]);
            return Pushed::Kept;
        }
        let is_apart = self.lost.len() < LOSERS_MAX || self.lost.contains_key(share);
        let share = if is_apart { share } else { "" };
        let lost = self.lost.get(share).map_or(0, |(_, lost)| lost + 1);
        self.lost.insert(share.to_owned(), (line.to_owned(), lost));
        match lost {
            0 => Pushed::Kept,
            1 => Pushed::FirstLost,
            _ => Pushed::Lost,
        }
    }

    /// All lines. The first entry behind a gap has the size of the gap in `lost_before`.
    pub(super) fn take(&mut self) -> String {
        let Self { mut lines, lost, .. } = std::mem::replace(self, Self::new(self.bytes_max));
        for (line, lost) in lost.into_values() {
            match line.strip_suffix('}').filter(|_| lost > 0) {
                Some(fields) => lines.extend([fields, ",\"lost_before\":", &lost.to_string(), "}\n"]),
                None => lines.extend([&line, "\n"]),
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
        // Ten bytes with the end of the line.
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
