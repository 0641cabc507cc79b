//! Pauses of flows that have an end: planned maintenance (doc/guides/rate-limits.md#pause-for-maintenance).
//!
//! No edit ends such a pause. Each node compares the end with its clock, so the flow resumes whichever nodes are down.
//! The pause stays stored afterwards, because the deadlines of the work that it held count from its end.
//!
//! Times are in milliseconds since the Unix epoch.

use std::ops::Range;

use crate::directory::Directory;
use crate::flow::{FlowPause, flow_keys_of};
use crate::task::Task;
use xcron_types::limits::FLOWS_MAX;

/// Maximum number of pauses stored for one flow. A further one replaces the oldest.
const SPANS_MAX: usize = 8;

impl Directory {
    /// The pause that holds the flow at `now_ms`, with or without an end.
    pub fn flow_pause(&self, key: &str, now_ms: u64) -> Option<FlowPause> {
        let Some(span) = self.current_timed_pause(key, now_ms) else {
            return self.flows.get(key)?.pause.clone();
        };
        Some(FlowPause {
            at_ms: span.start,
            note: self.timed_pauses[key].note.clone(),
        })
    }

    /// When the flow resumes by itself. `None` if it is not paused, or its pause has no end.
    pub fn flow_pause_end_ms(&self, key: &str, now_ms: u64) -> Option<u64> {
        Some(self.current_timed_pause(key, now_ms)?.end)
    }

    pub fn is_flow_paused(&self, key: &str, now_ms: u64) -> bool {
        self.current_timed_pause(key, now_ms).is_some()
            || self.flows.get(key).is_some_and(|limits| limits.pause.is_some())
    }

    fn current_timed_pause(&self, key: &str, now_ms: u64) -> Option<&Range<u64>> {
        self.timed_pauses.get(key)?.current(now_ms)
    }

    /// The past and future ends of all stored pauses.
    pub fn flow_pause_ends_ms(&self) -> impl Iterator<Item = u64> {
        let spans = self.timed_pauses.values().flat_map(|pauses| &pauses.spans);
        spans.map(|span| span.end)
    }

    /// The pauses with an end that hold or have held the task's callbacks, sorted by their start.
    pub fn timed_pauses_of(&self, task: &Task) -> Vec<Range<u64>> {
        // This is called for every attempt, and building the keys parses a URL.
        if self.timed_pauses.is_empty() {
            return Vec::new();
        }

        let mut spans = Vec::new();
        for key in flow_keys_of(&task.id, &task.definition) {
            if let Some(pauses) = self.timed_pauses.get(&key) {
                spans.extend_from_slice(&pauses.spans);
            }
        }
        spans.sort_by_key(|span| span.start);
        spans
    }

    /// The latest end among [`Self::timed_pauses_of`] the task, or 0 if there is none.
    pub fn paused_until_ms(&self, task: &Task) -> u64 {
        let spans = self.timed_pauses_of(task);
        spans.iter().map(|span| span.end).max().unwrap_or(0)
    }

    /// Pauses a flow until `until_ms`, or moves the end of its current pause. `None` means that there is no room.
    pub(super) fn pause_flow_until(&mut self, key: &str, pause: &FlowPause, until_ms: u64) -> Option<()> {
        self.timed_pauses.retain(|_, pauses| pauses.is_kept(pause.at_ms));

        let note = match self.flow_pause(key, pause.at_ms) {
            Some(current) if pause.note.is_empty() => current.note,
            _ => pause.note.clone(),
        };
        self.limit(key, |limits| limits.pause = None)?;

        let pauses = self.timed_pauses.entry(key.to_owned()).or_default();
        pauses.note = note;
        match pauses.spans.last_mut() {
            Some(current) if pause.at_ms < current.end => current.end = until_ms,
            _ => pauses.spans.push(pause.at_ms..until_ms),
        }
        if pauses.spans.len() > SPANS_MAX {
            pauses.spans.remove(0);
        }
        (self.timed_pauses.len() <= FLOWS_MAX).then_some(())
    }

    /// Gives a flow a pause without an end, or no pause. A pause with an end that it has at `at_ms` ends then.
    pub(super) fn replace_flow_pause(&mut self, key: &str, pause: Option<&FlowPause>, at_ms: u64) -> Option<()> {
        if let Some(pauses) = self.timed_pauses.get_mut(key)
            && let Some(latest) = pauses.spans.last_mut()
        {
            latest.end = latest.end.min(at_ms);
        }
        self.limit(key, |limits| limits.pause = pause.cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::Edit;
    use crate::flow::PAUSES_KEPT_MS;
    use crate::stored::{decode_directory, encode_directory};

    fn pause(key: &str, at_ms: u64, until_ms: u64) -> Edit {
        let note = "x".to_owned();
        Edit::PauseFlowUntil(key.to_owned(), FlowPause { at_ms, note }, until_ms)
    }

    fn after(edits: &[Edit]) -> Directory {
        let apply = |directory: Directory, edit| directory.edited(edit).expect("room");
        edits.iter().fold(Directory::default(), apply)
    }

    #[test]
    fn the_edits_and_their_section_are_frozen() {
        let edits = [pause("n/f", 1, 9), Edit::ResumeFlow("n/f".to_owned(), 5)];
        let bytes = postcard::to_vec(&edits).expect("they encode");
        assert_eq!(bytes, b"\x11\x03n/f\x01\x01x\x09\x12\x03n/f\x05");

        let frozen = b"\x01\x02\x01\x0e\x0a\x01\x03n/f\x01\x01\x05\x01x";
        assert_eq!(encode_directory(&after(&edits)), frozen);
        assert_eq!(decode_directory(frozen), Ok(after(&edits)));
    }

    #[test]
    fn a_new_pause_forgets_those_that_ended_long_ago() {
        let directory = after(&[pause("n/old", 1, 2), pause("n/new", PAUSES_KEPT_MS + 2, u64::MAX)]);
        assert_eq!(directory.timed_pauses.keys().collect::<Vec<_>>(), ["n/new"]);
    }
}
