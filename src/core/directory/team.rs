//! Restricts how a namespace's API token may edit the directory (the replicated cluster settings): only within that
//! namespace, and only up to the namespace's fair share of the space.
//!
//! The check runs before an edit is logged, because applying an edit must give the same result in every release. Only
//! new entries count against a share, so stored entries can always be changed or removed.

use crate::access::Token;
use crate::directory::{Directory, Edit};
use crate::flow::{Pace, parts_of};
use crate::share::has_room;
use xcron_types::limits::{FLOW_NAMES_BYTES_MAX, FLOWS_MAX, TOKENS_MAX};

/// Why a namespace may not make an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("the namespace has reached its limit of {0} flows with limits or a pause: remove one first")]
    Flows(usize),
    #[error(
        "the names of the namespace's flows with limits would exceed {FLOW_NAMES_BYTES_MAX} bytes in total: remove the limits \
         of a flow first"
    )]
    FlowNames,
    #[error(
        "the namespace has reached its limit of {0} flows that were paused with an end within a week: pause their target instead"
    )]
    TimedPauses(usize),
    #[error("the namespace has reached its limit of {0} tokens: revoke one first")]
    Tokens(usize),
    /// The edit concerns another namespace, the whole cluster, or a token that does not exist.
    #[error("not found in this namespace")]
    NotOwn,
    #[error("the namespace has used up its share of the cluster's room for {0}: delete one first")]
    Share(&'static str),
}

impl Directory {
    /// Checks whether an API token of `namespace` may make `edit` to the cluster settings. The edit must concern only
    /// that namespace, which may use only a fair share of the cluster's limits on flows, tokens and other entries.
    pub fn allows(&self, namespace: &str, edit: &Edit) -> Result<(), Denied> {
        if self.namespace_affected_by(edit) != Some(namespace) {
            return Err(Denied::NotOwn);
        }
        self.check_room_for_edit(edit)
    }

    /// The namespace whose entry `edit` changes. `None` if the edit concerns the whole cluster, or a token that does
    /// not exist.
    fn namespace_affected_by<'a>(&'a self, edit: &'a Edit) -> Option<&'a str> {
        // An edit's owner tag only says who manages the entry, and grants no rights.
        match edit.without_owner() {
            Edit::AddToken(_, token) => token.namespace.as_deref(),
            Edit::RemoveToken(name) => self.tokens.get(name)?.namespace.as_deref(),
            _ => edit.namespace(),
        }
    }

    /// Checks that whatever `edit` adds to the cluster settings fits into its namespace's fair share.
    fn check_room_for_edit(&self, edit: &Edit) -> Result<(), Denied> {
        // An edit may come wrapped with the owner of its resource, which does not matter here.
        match edit.without_owner() {
            // Removals need no room. A flow's limits are removed by setting them to the default, which is unlimited.
            Edit::PaceFlow(_, limits) if *limits == Pace::default() => Ok(()),
            Edit::PauseFlow(_, None) | Edit::ResumeFlow(..) | Edit::RemoveToken(_) => Ok(()),

            Edit::PaceFlow(key, _) | Edit::PauseFlow(key, Some(_)) => self.check_room_for_flow(key),
            Edit::PauseFlowUntil(key, pause, _) => self.check_room_for_timed_pause(key, pause.at_ms),
            Edit::AddToken(_, token) => self.check_room_for_token(token),

            // Channels, alert rules and calendars each have a table that all namespaces share. The error names the
            // table in which this namespace would exceed its share. Edits that put nothing into these tables pass.
            _ => match self.table_over_fair_share(edit) {
                Some(table) => Err(Denied::Share(table)),
                None => Ok(()),
            },
        }
    }

    fn check_room_for_timed_pause(&self, key: &str, now_ms: u64) -> Result<(), Denied> {
        if self.timed_pauses.contains_key(key) {
            return Ok(());
        }

        let kept = self.timed_pauses.iter().filter(|(_, pauses)| pauses.is_kept(now_ms));
        let in_namespace = kept
            .clone()
            .filter(|(other, _)| parts_of(other).0 == parts_of(key).0)
            .count();
        if !has_room(in_namespace, kept.count(), FLOWS_MAX) {
            return Err(Denied::TimedPauses(in_namespace));
        }
        Ok(())
    }

    fn check_room_for_token(&self, new: &Token) -> Result<(), Denied> {
        // Expired tokens do not count, because they are removed when space is needed.
        let valid = self
            .tokens
            .values()
            .filter(|token| token.expire_ms.is_none_or(|expire_ms| expire_ms > new.created_ms));
        let in_namespace = valid.clone().filter(|token| token.namespace == new.namespace).count();

        if !has_room(in_namespace, valid.count(), TOKENS_MAX) {
            return Err(Denied::Tokens(in_namespace));
        }
        Ok(())
    }

    /// Checks that a namespace may store limits for one more flow (a group of tasks that share a rate limit). A flow
    /// that has limits already always passes.
    fn check_room_for_flow(&self, key: &str) -> Result<(), Denied> {
        if self.flows.contains_key(key) {
            return Ok(());
        }

        let (namespace, name) = parts_of(key);
        let mut own_flows = 0;
        let mut name_bytes = name.len();
        for other in self.flows.keys() {
            let (other_namespace, other_name) = parts_of(other);
            if other_namespace == namespace {
                own_flows += 1;
                name_bytes += other_name.len();
            }
        }

        // All namespaces share `FLOWS_MAX` slots. `has_room` allows a namespace fewer of them as the free ones run out.
        if !has_room(own_flows, self.flows.len(), FLOWS_MAX) {
            return Err(Denied::Flows(own_flows));
        }
        if name_bytes > FLOW_NAMES_BYTES_MAX {
            return Err(Denied::FlowNames);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Scope, TokenDigest};
    use crate::flow::{FlowLimits, FlowPause};
    use crate::quota::FullQuota;
    use xcron_types::limits::FLOW_NAME_BYTES_MAX;

    fn pause(key: &str) -> Edit {
        let (at_ms, note) = (1, String::new());
        Edit::PauseFlow(key.to_owned(), Some(FlowPause { at_ms, note }))
    }

    fn add(namespace: Option<&str>, name: &str, created_ms: u64) -> Edit {
        let token = Token {
            digest: TokenDigest::of(name),
            scope: Scope::Read,
            namespace: namespace.map(str::to_owned),
            created_ms,
            expire_ms: Some(created_ms + 10),
        };
        Edit::AddToken(name.to_owned(), token)
    }

    /// Applies edits for the namespace `a` until one is denied. Returns the directory, the number of edits applied, and
    /// the denial.
    fn filled(edit: impl Fn(usize) -> Edit) -> (Directory, usize, Denied) {
        let (mut directory, mut made) = (Directory::default(), 0);
        loop {
            if let Err(denied) = directory.allows("a", &edit(made)) {
                return (directory, made, denied);
            }
            directory = directory.edited(&edit(made)).expect("a share is less than all");
            made += 1;
        }
    }

    #[test]
    fn a_namespace_that_has_its_share_of_flows_leaves_room_for_others() {
        let (directory, made, denied) = filled(|number| pause(&format!("a/{number}")));
        assert_eq!((made, denied), (250, Denied::Flows(250)));
        assert_eq!(directory.allows("b", &pause("b/0")), Ok(()));
    }

    #[test]
    fn long_names_use_up_the_share_sooner() {
        let (directory, made, denied) = filled(|number| pause(&format!("a/{number:0FLOW_NAME_BYTES_MAX$}")));
        assert_eq!(
            (made * FLOW_NAME_BYTES_MAX, denied),
            (FLOW_NAMES_BYTES_MAX, Denied::FlowNames)
        );
        assert_eq!(directory.allows("a", &pause("a/x")), Err(Denied::FlowNames));
        assert_eq!(directory.allows("b", &pause("b/x")), Ok(()));
    }

    #[test]
    fn flows_that_are_stored_beyond_the_share_can_be_changed_resumed_and_removed() {
        let mut directory = Directory::default();
        let keys = (0..FLOWS_MAX).map(|number| format!("a/{number}"));
        directory.flows = keys.map(|key| (key, FlowLimits::default())).collect();
        for key in ["a/7", "a/unknown"] {
            for edit in [
                Edit::PauseFlow(key.to_owned(), None),
                Edit::PaceFlow(key.to_owned(), Pace::default()),
            ] {
                assert_eq!(directory.allows("a", &edit), Ok(()), "{edit:?}");
            }
        }
        assert_eq!(directory.allows("a", &pause("a/7")), Ok(()));
        assert_eq!(
            directory.allows("a", &pause("a/unknown")),
            Err(Denied::Flows(FLOWS_MAX))
        );
    }

    #[test]
    fn a_namespace_has_a_share_of_the_tokens_that_have_not_expired() {
        let (directory, made, denied) = filled(|number| add(Some("a"), &number.to_string(), 0));
        assert_eq!((made, denied), (250, Denied::Tokens(250)));
        assert_eq!(directory.allows("b", &add(Some("b"), "other", 0)), Ok(()));
        assert_eq!(directory.allows("a", &add(Some("a"), "later", 10)), Ok(()));
    }

    #[test]
    fn a_namespace_edits_nothing_of_others() {
        let tokens = [
            add(Some("a"), "own", 0),
            add(Some("b"), "foreign", 0),
            add(None, "ops", 0),
        ];
        let directory = tokens
            .iter()
            .fold(Directory::default(), |all, add| all.edited(add).expect("room"));
        let remove = |name: &str| Edit::RemoveToken(name.to_owned());
        assert_eq!(directory.allows("a", &remove("own")), Ok(()));
        for edit in [
            remove("foreign"),
            remove("ops"),
            remove("nobody"),
            add(Some("b"), "new", 0),
            add(None, "new", 0),
            pause("b/x"),
            Edit::quota(Some("a".to_owned()), FullQuota::default()),
        ] {
            assert_eq!(directory.allows("a", &edit), Err(Denied::NotOwn), "{edit:?}");
        }
    }
}
