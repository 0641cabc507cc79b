//! The directory: what all nodes of a cluster must agree on, besides tasks. A Raft group without tasks replicates it.
//!
//! Owns its content and the effect of an edit. `router/directory.rs` keeps the directory of each node up to date.
//!
//! The last backup's time is stored in the directory, because a backup job that never runs would report nothing. It
//! is one of the [`Marks`].
//!
//! A namespace's share of the directory is checked before the edit enters the log, so the limit can change without
//! changing how edits apply. An edit based on an older revision is accepted unless a later edit touched the same item.
//!
//! Cost: A team's edit takes one more round trip.
//!
//! Rejected:
//!
//! - Fixed shares: ten teams would take everything, and one could not use an empty cluster.
//! - Requiring the latest revision: a busy node would lock out the others.
//! - Global token names: a conflict would reveal another team's token.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::access::Token;
use crate::features::alerts::channel::Channel;
use crate::features::alerts::rule::Rule;
use crate::flow::{FlowLimits, FlowPause, Pace, TimedPauses};
use crate::quota::{FireQuota, FullQuota, Quota};
use crate::signing::{OriginMove, Signer, record_move};
use crate::task::Callback;
use xcron_schedule::{BusinessDays, Calendar};
use xcron_types::id::NodeId;
use xcron_types::limits::{FLOWS_MAX, QUOTAS_MAX, TOKENS_MAX};

mod alerting;
mod flows;
mod marking;
mod marks;
mod order;
pub mod resource;
mod revoked;
mod team;
mod timed_pauses;

pub use alerting::Conflict;
pub use marks::{Followed, Lineage, Marks, Restored, RevokedToken};
pub use order::EditLog;
pub use team::Denied;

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
    /// The limits of flows, by `core/flow.rs::flow_key`.
    pub flows: BTreeMap<String, FlowLimits>,
    pub marks: Marks,
    /// The limits on tasks that namespaces have themselves, by name. [`Self::quota`] has what holds.
    pub quotas: BTreeMap<String, Quota>,
    /// The same for callbacks.
    pub fire_quotas: BTreeMap<String, FireQuota>,
    /// Each of its limits holds for the namespaces that do not have that limit themselves.
    pub default_quota: FullQuota,
    /// Since when no node may begin a callback, in milliseconds since the Unix epoch. Only a restore or a recovery sets it.
    pub firing_held_ms: Option<u64>,
    /// The nodes that an operator has removed, the oldest first. They get no replicas.
    pub removed_nodes: Vec<NodeId>,
    /// Where alerts go, by namespace and name as `core/flow.rs::flow_key` joins them.
    pub channels: BTreeMap<String, Channel>,
    /// The alert rules, with keys of the same form. Each of their channels exists.
    pub rules: BTreeMap<String, Rule>,
    /// With keys of the same form.
    pub calendars: BTreeMap<String, Calendar>,
    /// Raised by each change or removal of a calendar; 0 before the first.
    pub calendar_version: u64,
    /// By the [`resource::Resource::WORD`] and the key of a resource that exists.
    pub owners: BTreeMap<(String, String), String>,
    /// The latest bulk moves of each namespace, oldest first.
    pub moves: BTreeMap<String, Vec<OriginMove>>,
    /// The pauses that have an end, by the same keys as `flows`, which has the pauses without one.
    pub timed_pauses: BTreeMap<String, TimedPauses>,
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
    /// Pauses a flow without an end, or resumes it without recording when.
    PauseFlow(String, Option<FlowPause>),
    /// Sets the quota of a namespace, without limits on callbacks.
    LimitNamespace(String, Quota),
    /// Sets [`Directory::firing_held_ms`].
    HoldFiring(Option<u64>),
    /// Adds a node to [`Directory::removed_nodes`].
    RemoveNode(NodeId),
    /// Sets the quota of a namespace, or the default quota.
    SetQuota(Option<String>, Quota, FireQuota),
    /// Adds or replaces the channel with this key.
    PutChannel(String, Box<Channel>),
    /// Removes a channel, unless a rule names it.
    RemoveChannel(String),
    /// Adds or replaces the alert rule with this key, if its channels exist.
    PutRule(String, Box<Rule>),
    RemoveRule(String),
    /// Adds or changes the calendar with this key, at this instant in milliseconds since the Unix epoch.
    PutCalendar(String, Box<BusinessDays>, u64),
    RemoveCalendar(String),
    /// Writes a resource, and sets its owner. An empty one is none.
    WithOwner(String, Box<Edit>),
    /// Adds a move of this namespace to [`Directory::moves`].
    RecordMove(String, OriginMove),
    /// Pauses a flow until this instant, in milliseconds since the Unix epoch.
    PauseFlowUntil(String, FlowPause, u64),
    /// Ends the pause of a flow at this instant, in milliseconds since the Unix epoch.
    ResumeFlow(String, u64),
}

impl Edit {
    /// Sets the quota of a namespace, or the default quota.
    pub fn quota(namespace: Option<String>, quota: FullQuota) -> Self {
        match namespace {
            Some(name) if quota.fires() == FireQuota::default() => Self::LimitNamespace(name, quota.tasks()),
            namespace => Self::SetQuota(namespace, quota.tasks(), quota.fires()),
        }
    }
}

impl Directory {
    /// The namespaces that have limits of their own.
    pub fn with_quotas(&self) -> BTreeSet<&String> {
        self.quotas.keys().chain(self.fire_quotas.keys()).collect()
    }

    /// The limits that the namespace has itself.
    pub fn own_quota(&self, namespace: &str) -> FullQuota {
        FullQuota::new(
            self.quotas.get(namespace).copied().unwrap_or_default(),
            self.fire_quotas.get(namespace).copied().unwrap_or_default(),
        )
    }

    /// The limits that hold for the namespace: its own, and for the rest those of the default quota.
    pub fn quota(&self, namespace: &str) -> FullQuota {
        self.own_quota(namespace).or(self.default_quota)
    }

    /// The part of [`Self::quota`] that limits callbacks.
    pub fn fire_quota(&self, namespace: &str) -> FireQuota {
        self.quota(namespace).fires()
    }

    /// The signer for a request to `url`, which is one of the URLs of `callback`.
    pub fn signer(&self, namespace: &str, callback: &Callback, url: &str) -> Signer {
        Signer::of(callback, url, self.moves.get(namespace).map_or(&[], Vec::as_slice))
    }

    /// Whether the callbacks of any namespace are limited.
    pub fn has_fire_quotas(&self) -> bool {
        !self.fire_quotas.is_empty() || self.default_quota.fires() != FireQuota::default()
    }

    /// The directory after an edit. If the edit changes nothing, the revision stays as it is. `None`: there is something else with this
    /// name, no room for more, or another [`Conflict`].
    #[must_use]
    pub fn edited(&self, edit: &Edit) -> Option<Self> {
        self.check_alerting(edit).ok()?;
        let mut next = self.clone();
        if let Some(resource) = edit.resource().map(|(word, key)| (word.to_owned(), key.to_owned())) {
            match edit {
                Edit::WithOwner(owner, _) if !owner.is_empty() && !edit.is_removal() => {
                    next.owners.insert(resource, owner.clone())
                }
                _ if edit.is_removal() || edit.without_owner() != edit => next.owners.remove(&resource),
                _ => None,
            };
        }
        match edit.without_owner() {
            Edit::WithOwner(..) => return None,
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
            Edit::LimitNamespace(name, tasks) => next.set_quota(name, *tasks, FireQuota::default())?,
            Edit::SetQuota(Some(name), tasks, fires) => next.set_quota(name, *tasks, *fires)?,
            Edit::SetQuota(None, tasks, fires) => next.default_quota = FullQuota::new(*tasks, *fires),
            Edit::PauseFlow(key, Some(pause)) => next.replace_flow_pause(key, Some(pause), pause.at_ms)?,
            Edit::PauseFlow(key, None) => next.replace_flow_pause(key, None, 0)?,
            Edit::PauseFlowUntil(key, pause, until_ms) => next.pause_flow_until(key, pause, *until_ms)?,
            Edit::ResumeFlow(key, at_ms) => next.replace_flow_pause(key, None, *at_ms)?,
            Edit::HoldFiring(since_ms) => next.firing_held_ms = *since_ms,
            Edit::PutChannel(key, channel) => drop(next.channels.insert(key.clone(), Channel::clone(channel))),
            Edit::RemoveChannel(key) => drop(next.channels.remove(key)),
            Edit::PutRule(key, rule) => drop(next.rules.insert(key.clone(), self.as_stored(key, rule))),
            Edit::RemoveRule(key) => drop(next.rules.remove(key)),
            Edit::PutCalendar(key, days, at_ms) => {
                let calendar = self.calendar_after(key, days, *at_ms);
                next.calendar_version = next.calendar_version.max(calendar.version);
                next.calendars.insert(key.clone(), calendar);
            }
            Edit::RecordMove(namespace, new) => record_move(&mut next.moves, namespace, new),
            Edit::RemoveCalendar(key) => next.calendar_version += u64::from(next.calendars.remove(key).is_some()),
        }
        if next != *self {
            next.revision += 1;
        }
        Some(next)
    }
}

impl Directory {
    /// Changes the limits of a flow, or a mark. `None` means that there is no room for more.
    fn limit(&mut self, key: &str, change: impl FnOnce(&mut FlowLimits)) -> Option<()> {
        if Marks::is_key(key) {
            let mut stored = self.marks.stored().clone();
            change_limits(&mut stored, key, change);
            self.marks = Marks::decode(stored);
        } else {
            change_limits(&mut self.flows, key, change);
        }

        // Marks are stored among the flows, and logged edits must apply as they did, so they count too.
        (self.flows.len() + self.marks.stored().len() <= FLOWS_MAX).then_some(())
    }

    /// Replaces the quota of a namespace. An empty part is not stored. `None`: there is no room for more.
    fn set_quota(&mut self, name: &str, tasks: Quota, fires: FireQuota) -> Option<()> {
        self.quotas.remove(name);
        self.fire_quotas.remove(name);
        if tasks != Quota::default() {
            self.quotas.insert(name.to_owned(), tasks);
        }
        if fires != FireQuota::default() {
            self.fire_quotas.insert(name.to_owned(), fires);
        }
        (self.with_quotas().len() <= QUOTAS_MAX).then_some(())
    }
}

/// Changes an entry of `flows`. A flow without limits is forgotten.
fn change_limits(flows: &mut BTreeMap<String, FlowLimits>, key: &str, change: impl FnOnce(&mut FlowLimits)) {
    let mut limits = flows.remove(key).unwrap_or_default();
    change(&mut limits);
    if !limits.is_free() {
        flows.insert(key.to_owned(), limits);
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
    use crate::access::{Scope, TokenDigest};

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

    fn quota(pending: Option<u64>, attempts_per_second: Option<u32>) -> FullQuota {
        FullQuota {
            pending,
            attempts_per_second,
            ..FullQuota::default()
        }
    }

    fn with_quota(directory: &Directory, name: Option<&str>, quota: FullQuota) -> Option<Directory> {
        directory.edited(&Edit::quota(name.map(str::to_owned), quota))
    }

    #[test]
    fn the_default_quota_gives_each_limit_that_a_namespace_lacks() {
        let own = with_quota(&Directory::default(), Some("a"), quota(Some(100), None)).expect("room");
        assert!(!own.has_fire_quotas());
        let both = with_quota(&own, None, quota(Some(5), Some(7))).expect("room");
        assert_eq!(both.quota("a"), quota(Some(100), Some(7)));
        assert_eq!(both.quota("b"), quota(Some(5), Some(7)));
        assert_eq!(both.fire_quota("b").attempts_per_second, Some(7));
        assert!(both.has_fire_quotas());
    }

    #[test]
    fn a_quota_without_limits_on_callbacks_removes_them_and_the_first_release_reads_it() {
        let limited = with_quota(&Directory::default(), Some("a"), quota(Some(1), Some(2))).expect("room");
        assert!(limited.has_fire_quotas());
        let plain = with_quota(&limited, Some("a"), quota(Some(1), None)).expect("room");
        assert!(!plain.has_fire_quotas());
    }

    #[test]
    fn quotas_of_both_kinds_share_one_bound() {
        let mut directory = Directory::default();
        for number in 1..QUOTAS_MAX {
            let fires = quota(None, Some(1)).fires();
            directory.fire_quotas.insert(number.to_string(), fires);
        }
        let full = with_quota(&directory, Some("last"), quota(Some(1), None)).expect("the last place");
        assert_eq!(with_quota(&full, Some("more"), quota(Some(1), None)), None);
        assert!(with_quota(&full, Some("1"), quota(Some(1), Some(1))).is_some());
        assert!(with_quota(&full, None, quota(Some(1), None)).is_some());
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
