//! Which edits are in each other's way.
//!
//! An edit names the revision that its sender knew, so that a copy of it that arrives late cannot undo a later edit. If that had to
//! be the newest revision, whoever edits all the time would keep all others out. So the leader remembers what its latest edits were
//! about, and takes an older revision if none of them since then was about the same thing.

use std::collections::VecDeque;

use crate::directory::Edit;
use crate::flow::parts_of;

/// Most edits that are remembered.
const EDITS_KEPT: usize = 1_024;

/// What an edit changes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Token(String),

    Quota(Option<String>),
    Resource(&'static str, String),
    Cluster,
}

/// The latest edits that one leader has proposed.
#[derive(Debug, Default)]
pub struct EditLog {
    /// That of the leadership; `None` before its first edit.
    generation: Option<u64>,
    /// Every edit of this revision or a later one is remembered.
    since: u64,
    /// Each with the revision that it was made on, the oldest first.
    edits: VecDeque<(u64, Subject)>,
}

impl Edit {
    fn subject(&self) -> Subject {
        match self {
            Self::AddToken(name, _) | Self::RemoveToken(name) => Subject::Token(name.clone()),

            Self::LimitNamespace(name, _) => Subject::Quota(Some(name.clone())),
            Self::SetQuota(name, ..) => Subject::Quota(name.clone()),
            _ => (self.resource()).map_or(Subject::Cluster, |(word, key)| Subject::Resource(word, key.to_owned())),
        }
    }

    pub fn is_revocation(&self) -> bool {
        matches!(self, Self::RemoveToken(_))
    }

    /// The namespace of the resource that it changes, or of the token that it adds.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::AddToken(_, token) => token.namespace.as_deref(),
            _ => Some(parts_of(self.resource()?.1).0),
        }
    }
}

impl EditLog {
    /// Whether the leader of this `generation` may propose the edit, which it then remembers. The sender knew the revision `seen`,
    /// and the directory has `revision`.
    pub fn admit(&mut self, edit: &Edit, seen: u64, generation: u64, revision: u64) -> bool {
        if self.generation != Some(generation) {
            // Another leader may have made edits.
            *self = Self {
                generation: Some(generation),
                since: revision,
                edits: VecDeque::new(),
            };
        }
        let subject = edit.subject();
        let mut later = self.edits.iter().rev().take_while(|(on, _)| *on >= seen);
        let is_untouched = (self.since..revision).contains(&seen) && later.all(|(_, other)| *other != subject);
        if seen != revision && !is_untouched {
            return false;
        }
        if self.edits.len() >= EDITS_KEPT
            && let Some((forgotten, _)) = self.edits.pop_front()
        {
            self.since = forgotten + 1;
        }
        self.edits.push_back((revision, subject));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resume(key: &str) -> Edit {
        Edit::PauseFlow(key.to_owned(), None)
    }

    /// The leader of generation 1 has edited `a/x` on the revisions from 5 to before `revision`.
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
