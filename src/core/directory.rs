//! The directory: what all nodes of a cluster must agree on, besides tasks. A Raft group without tasks replicates it.
//!
//! Owns its content and the effect of an edit. `router/directory.rs` keeps the directory of each node up to date.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::access::Token;
use crate::core::flow::{FlowLimits, FlowPause, Pace};
use crate::core::instant::rfc3339_ms;
use crate::core::quota::Quota;
use crate::core::release::{FIRST, SECOND};
use crate::id::NodeId;
use crate::limits::{FLOWS_MAX, QUOTAS_MAX, TOKENS_MAX};

/// The time of the last backup is stored as the pause of a flow with this key, which no namespace can have. Release 0.1.0 refuses a
/// directory with a new section, and making a backup must not prevent a downgrade.
const LAST_BACKUP: &str = "xcron.internal/last-backup";
/// Most removed nodes that are remembered. A further one replaces the oldest.
pub const REMOVED_NODES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    /// Raised by each edit; 0 before the first one.
    pub revision: u64,
    /// Number of replicas that every group should have. `None`: the highest number that any node was started with.
    pub replicas: Option<u8>,
    /// The tokens of the API, by name.
    pub tokens: BTreeMap<String, Token>,
    /// The limits of flows, by `core/flow.rs::flow_key`. To list them, use [`Self::user_flows`].
    pub flows: BTreeMap<String, FlowLimits>,
    /// The quotas of namespaces, by name.
    pub quotas: BTreeMap<String, Quota>,
    /// Since when no node may begin a callback, in milliseconds since the Unix epoch. Only a restore or a recovery sets it.
    pub firing_held_ms: Option<u64>,
    /// The nodes that an operator has removed, the oldest first. They get no replicas.
    pub removed_nodes: Vec<NodeId>,
}

/// A change of the directory. Logs contain it: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Sets [`Directory::replicas`].
    Replicas(Option<u8>),
    /// Adds a token with this name.
    AddToken(String, Token),
    /// Removes the token with this name.
    RemoveToken(String),
    /// Sets the pace of a flow.
    PaceFlow(String, Pace),
    /// Pauses a flow, or resumes it.
    PauseFlow(String, Option<FlowPause>),
    /// Sets the quota of a namespace.
    LimitNamespace(String, Quota),
    /// Sets [`Directory::firing_held_ms`].
    HoldFiring(Option<u64>),
    /// Adds a node to [`Directory::removed_nodes`].
    RemoveNode(NodeId),
}

impl Edit {
    /// Records that a backup was completed at this instant.
    pub fn backed_up(at_ms: u64) -> Self {
        let note = String::new();
        Self::PauseFlow(LAST_BACKUP.to_owned(), Some(FlowPause { at_ms, note }))
    }

    /// The first release that can read this edit, and the directory after it.
    pub fn needs(&self) -> u16 {
        match self {
            Self::Replicas(_)
            | Self::AddToken(..)
            | Self::RemoveToken(_)
            | Self::PaceFlow(..)
            | Self::PauseFlow(..)
            | Self::LimitNamespace(..) => FIRST,
            Self::HoldFiring(_) | Self::RemoveNode(_) => SECOND,
        }
    }
}

impl Directory {
    /// The flows that users have limited, by key.
    pub fn user_flows(&self) -> impl Iterator<Item = (&String, &FlowLimits)> {
        self.flows.iter().filter(|(key, _)| *key != LAST_BACKUP)
    }

    /// When the last backup was completed, in milliseconds since the Unix epoch.
    pub fn last_backup_ms(&self) -> Option<u64> {
        Some(self.flows.get(LAST_BACKUP)?.pause.as_ref()?.at_ms)
    }

    /// The line in the cluster's status while firing is held.
    pub fn hold_problem(&self) -> Option<String> {
        let since = rfc3339_ms(self.firing_held_ms?);
        Some(format!(
            "firing has been held since {since}: no task fires until you run 'xcron cluster resume-firing'"
        ))
    }

    /// The directory after an edit. If the edit changes nothing, the revision stays as it is. `None`: there is something else with this
    /// name, or no room for more.
    #[must_use]
    pub fn edited(&self, edit: &Edit) -> Option<Self> {
        let mut next = self.clone();
        match edit {
            Edit::Replicas(replicas) => next.replicas = *replicas,
            Edit::AddToken(name, token) => {
                let is_expired = |old: &Token| old.expire_ms.is_some_and(|expire_ms| expire_ms <= token.created_ms);
                let is_full = next.tokens.len() >= TOKENS_MAX;
                next.tokens
                    .retain(|known, old| !is_expired(old) || !(is_full || known == name));
                put_new(&mut next.tokens, name, token, TOKENS_MAX)?;
            }
            Edit::RemoveToken(name) => drop(next.tokens.remove(name)),
            Edit::RemoveNode(node) if next.removed_nodes.contains(node) => {}
            Edit::RemoveNode(node) => {
                if next.removed_nodes.len() >= REMOVED_NODES_MAX {
                    next.removed_nodes.remove(0);
                }
                next.removed_nodes.push(*node);
            }
            Edit::PaceFlow(key, pace) => next.limit(key, |limits| limits.pace = *pace)?,
            Edit::LimitNamespace(name, quota) => {
                next.quotas.remove(name);
                if *quota != Quota::default() {
                    put_new(&mut next.quotas, name, quota, QUOTAS_MAX)?;
                }
            }
            Edit::PauseFlow(key, pause) => next.limit(key, |limits| limits.pause.clone_from(pause))?,
            Edit::HoldFiring(since_ms) => next.firing_held_ms = *since_ms,
        }
        if next != *self {
            next.revision += 1;
        }
        Some(next)
    }
}

impl Directory {
    /// Changes the limits of a flow. A flow without limits is forgotten. `None`: there is no room for more.
    fn limit(&mut self, key: &str, change: impl FnOnce(&mut FlowLimits)) -> Option<()> {
        let mut limits = self.flows.remove(key).unwrap_or_default();
        change(&mut limits);
        if !limits.is_free() {
            self.flows.insert(key.to_owned(), limits);
        }
        (self.flows.len() <= FLOWS_MAX).then_some(())
    }
}

/// Adds a value, unless the name has another one or there are `most` already.
fn put_new<T: Clone + PartialEq>(values: &mut BTreeMap<String, T>, name: &str, value: &T, most: usize) -> Option<()> {
    match values.get(name) {
        // A repeated request.
        Some(found) if found == value => {}
        Some(_) => return None,
        None if values.len() >= most => return None,
        None => drop(values.insert(name.to_owned(), value.clone())),
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::access::{Scope, TokenDigest};

    fn token(text: &str) -> Token {
        Token {
            digest: TokenDigest::of(text),
            scope: Scope::Read,
            namespace: None,
            created_ms: 1,
            expire_ms: None,
        }
    }

    #[test]
    fn an_edit_that_changes_nothing_keeps_the_revision() {
        let edit =
            |directory: &Directory, replicas| directory.edited(&Edit::Replicas(replicas)).expect("always possible");
        let five = edit(&Directory::default(), Some(5));
        assert_eq!((five.revision, five.replicas), (1, Some(5)));
        assert_eq!(edit(&five, Some(5)), five);
        assert_eq!(edit(&five, None).revision, 2);
    }

    #[test]
    fn a_name_has_one_token_until_it_is_removed() {
        let add = |text: &str| Edit::AddToken("deploy".to_owned(), token(text));
        let one = Directory::default().edited(&add("a")).expect("the name is free");
        assert_eq!(
            one.edited(&add("a")),
            Some(one.clone()),
            "a repeated request is a success"
        );
        assert_eq!(one.edited(&add("b")), None, "the first token is not replaced");
        let none = one
            .edited(&Edit::RemoveToken("deploy".to_owned()))
            .expect("it is there");
        assert!(none.tokens.is_empty() && none.revision == 2);
        assert!(none.edited(&add("b")).is_some());
    }

    #[test]
    fn an_expired_token_makes_room() {
        let old = Token {
            expire_ms: Some(5),
            ..token("a")
        };
        let new = |created_ms| Token {
            created_ms,
            ..token("b")
        };
        let add = |name: &str, token| Edit::AddToken(name.to_owned(), token);
        let mut directory = Directory::default().edited(&add("deploy", old.clone())).expect("free");
        assert_eq!(directory.edited(&add("deploy", new(4))), None);
        assert!(directory.edited(&add("deploy", new(5))).is_some());
        for number in 1..TOKENS_MAX {
            directory.tokens.insert(number.to_string(), old.clone());
        }
        let one = directory
            .edited(&add("other", new(5)))
            .expect("the others have expired");
        assert_eq!(one.tokens.len(), 1);
    }

    #[test]
    fn a_flow_without_limits_is_forgotten() {
        let pace = |rate: Option<&str>| {
            let rate = rate.map(|text| text.parse().expect("a rate"));
            let concurrency = None;
            Edit::PaceFlow("default/api".to_owned(), Pace { rate, concurrency })
        };
        let pause = |pause| Edit::PauseFlow("default/api".to_owned(), pause);
        let (at_ms, note) = (1, String::new());
        let mut directory = Directory::default();
        for (edit, count) in [
            (pace(Some("5/s")), 1),
            (pause(Some(FlowPause { at_ms, note })), 1),
            (pace(None), 1),
            (pause(None), 0),
        ] {
            directory = directory.edited(&edit).expect("there is room");
            assert_eq!(directory.flows.len(), count, "{edit:?}");
        }
        assert_eq!(directory.revision, 4);
    }

    #[test]
    fn the_time_of_a_backup_is_no_flow_of_a_user_and_the_first_release_reads_it() {
        let edit = Edit::backed_up(7);
        let directory = Directory::default().edited(&edit).expect("there is room");
        assert_eq!(
            (directory.last_backup_ms(), directory.user_flows().count()),
            (Some(7), 0)
        );
        assert!(crate::id::Namespace::parse(crate::core::flow::parts_of(LAST_BACKUP).0).is_err());
        assert_eq!(edit.needs(), FIRST);
    }

    #[test]
    fn the_number_of_tokens_is_bounded() {
        let mut directory = Directory::default();
        for number in 0..TOKENS_MAX {
            directory.tokens.insert(number.to_string(), token("a"));
        }
        assert_eq!(
            directory.edited(&Edit::AddToken("one more".to_owned(), token("a"))),
            None
        );
    }
}
