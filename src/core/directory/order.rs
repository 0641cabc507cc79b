//! Detects conflicts between concurrent edits of the directory (the replicated cluster settings).
//!
//! Each edit carries the directory revision that its sender saw, so that a delayed duplicate cannot undo a later edit.
//! Requiring the newest revision would let one busy client starve all others. The leader therefore remembers the
//! subjects of its latest edits, and accepts an older revision if no edit since then had the same subject.

use std::collections::VecDeque;

use crate::directory::Edit;
use crate::flow::parts_of;

/// Maximum number of recent edits that the leader remembers.
const EDITS_KEPT: usize = 1_024;

/// The part of the directory that an edit changes. Edits conflict only if their subjects are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Token(String),

    Quota(Option<String>),
    Resource(&'static str, String),
    Moves(String),
    Cluster,
}

/// The latest edits that one leader has proposed.
#[derive(Debug, Default)]
pub struct EditLog {
    /// The leader generation in which these edits were proposed. `None` before the first edit.
    generation: Option<u64>,
    /// The directory revision from which `edits` is complete. Older edits may be missing.
    since: u64,
    /// The subject of each edit, with the directory revision that it was applied to, oldest first.
    edits: VecDeque<(u64, Subject)>,
}

impl Edit {
    fn subject(&self) -> Subject {
        match self {
            Self::AddToken(name, _) | Self::RemoveToken(name) => Subject::Token(name.clone()),

            Self::LimitNamespace(name, _) => Subject::Quota(Some(name.clone())),
            Self::SetQuota(name, ..) => Subject::Quota(name.clone()),
            Self::RecordMove(namespace, _) => Subject::Moves(namespace.clone()),
            _ => (self.resource()).map_or(Subject::Cluster, |(word, key)| Subject::Resource(word, key.to_owned())),
        }
    }

    pub fn is_revocation(&self) -> bool {
        matches!(self, Self::RemoveToken(_))
    }

    /// The namespace of the resource that this edit changes, or of the token that it adds. `None` for other edits.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::AddToken(_, token) => token.namespace.as_deref(),
            Self::RecordMove(namespace, _) => Some(namespace),
            _ => Some(parts_of(self.resource()?.1).0),
        }
    }
}

impl EditLog {
    /// Returns whether the leader may propose `edit` to the cluster settings, and if so adds it to this list of recent
    /// edits. The edit is refused if its subject, such as one token or calendar, may have changed since the sender read
    /// the settings at `seen_revision`.
    ///
    /// `generation` identifies the leader's term of office.
    pub fn admit(&mut self, edit: &Edit, seen_revision: u64, generation: u64, current_revision: u64) -> bool {
        if self.generation != Some(generation) {
            // Start afresh, because another leader may have made edits that this list lacks.
            *self = Self {
                generation: Some(generation),
                since: current_revision,
                edits: VecDeque::new(),
            };
        }

        let subject = edit.subject();
        let is_sender_up_to_date = seen_revision == current_revision;
        if !is_sender_up_to_date && !self.is_known_unchanged(&subject, seen_revision, current_revision) {
            return false;
        }

        self.remember(subject, current_revision);
        true
    }

    /// Whether this log has all edits from `seen_revision` to `current_revision`, and none of them changed `subject`.
    fn is_known_unchanged(&self, subject: &Subject, seen_revision: u64, current_revision: u64) -> bool {
        let has_all_unseen_edits = (self.since..current_revision).contains(&seen_revision);
        let mut unseen_edits = self
            .edits
            .iter()
            .rev()
            .take_while(|(revision, _)| *revision >= seen_revision);

        has_all_unseen_edits && unseen_edits.all(|(_, edited)| edited != subject)
    }

    /// Adds an edit of `subject` that is applied to `revision`. If the log is full, forgets the oldest edit.
    fn remember(&mut self, subject: Subject, revision: u64) {
        if self.edits.len() >= EDITS_KEPT
            && let Some((forgotten_revision, _)) = self.edits.pop_front()
        {
            self.since = forgotten_revision + 1;
        }
        self.edits.push_back((revision, subject));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resume(key: &str) -> Edit {
        Edit::PauseFlow(key.to_owned(), None)
    }

    /// A log in which the leader of generation 1 has edited `a/x` at each revision in `5..revision`.
    fn flooded(revision: u64) -> EditLog {
        let mut log = EditLog::default();
        assert!((5..revision).all(|on| log.admit(&resume("a/x"), on, 1, on)));
        log
    }

    #[test]
    fn edits_of_other_things_are_not_in_the_way() {
        assert!(flooded(50).admit(&resume("b/x"), 5, 1, 50));
        assert!(flooded(50).admit(&Edit::RemoveToken("a/x".to_owned()), 5, 1, 50));
    }

    #[test]
    fn an_edit_needs_to_know_the_last_one_of_the_same_thing() {
        assert!(!flooded(50).admit(&resume("a/x"), 49, 1, 50));
        assert!(flooded(50).admit(&resume("a/x"), 50, 1, 50));
    }

    #[test]
    fn what_a_leader_does_not_remember_may_have_been_the_same_thing() {
        assert!(!flooded(50).admit(&resume("b/x"), 4, 1, 50), "before it led");
        assert!(!flooded(50).admit(&resume("b/x"), 50, 3, 51), "while another node led");
        let revision = 6 + EDITS_KEPT as u64;
        assert!(!flooded(revision).admit(&resume("b/x"), 5, 1, revision), "too long ago");
        assert!(flooded(revision).admit(&resume("b/x"), 6, 1, revision));
    }
}
