//! Keeps the quotas of namespaces. Each node counts for the groups that it leads, and asks the others once a second.
//!
//! So a namespace may pass its quota by what is accepted in about two seconds. A leader asks [`Quotas::take`] before it proposes a new
//! task. Without any quota this costs one load of a flag.
//!
//! The default quota holds for any number of namespaces. One of them is counted in each round while it creates tasks, and otherwise in
//! turn with the other idle ones.

mod exchange;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::raft::Groups;
use xcron_core::directory::Directory;
use xcron_core::quota::{Exceeded, Quota};
use xcron_core::secondary_index::IndexTerm;
use xcron_types::limits::{IDLE_NAMESPACES_KEPT, IDLE_NAMESPACES_PER_ROUND};

/// How often the counts are exchanged.
const ROUND: Duration = Duration::from_secs(1);
/// Namespaces that are counted before other work of the thread has its turn.
const NAMES_AT_ONCE: usize = 8;

/// What the groups that a node leads have of a namespace. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub pending: u64,
    /// Creates that were wanted in the last round.
    pub wanted: u64,
}

/// The namespaces with quotas, as this node knows them.
#[derive(Debug, Default)]
pub struct Quotas {
    /// Whether there is any.
    is_limited: AtomicBool,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    /// The limits of namespaces without their own.
    default: Quota,
    by_name: BTreeMap<String, Account>,
    round: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    quota: Quota,
    /// Of this node, and of all nodes, as of the last round.
    own: Usage,
    all: Usage,
    /// Creates since then.
    wanted: u64,
    taken: u64,
    /// The round in which it was last counted; 0 before the first time.
    counted: u64,
}

impl Account {
    fn take(&mut self) -> Result<(), Exceeded> {
        self.wanted += 1;
        if let Some(most) = self.quota.pending
            && self.all.pending + self.taken >= most
        {
            return Err(Exceeded::Pending(self.all.pending + self.taken));
        }
        if let Some(most) = self.quota.creates_per_second {
            // This node's part is that of its creates in the last round. Without any, the whole: others have none either, or tell so soon.
            let part = (u64::from(most) * self.own.wanted).checked_div(self.all.wanted);
            if self.taken >= part.unwrap_or(most.into()).max(1) {
                return Err(Exceeded::Creates(most));
            }
        }
        self.taken += 1;
        Ok(())
    }
}

impl Accounts {
    /// The account of a namespace, if it has limits.
    fn open(&mut self, namespace: &str) -> Option<&mut Account> {
        if self.default != Quota::default() && !self.by_name.contains_key(namespace) {
            let account = Account {
                quota: self.default,
                ..Account::default()
            };
            self.by_name.insert(namespace.to_owned(), account);
        }
        self.by_name.get_mut(namespace)
    }

    /// Takes over the limits of the directory. Returns the namespaces to count in the round that begins.
    fn begin(&mut self, directory: &Directory) -> Vec<String> {
        self.round += 1;
        self.default = directory.default_quota.tasks();
        // Those with a token are counted before their first create, so that they see what they use.
        let teams = directory.tokens.values().filter_map(|token| token.namespace.as_ref());
        let named: BTreeSet<&String> = directory.quotas.keys().chain(teams).collect();
        for name in &named {
            self.by_name.entry((*name).clone()).or_default();
        }
        let (mut names, mut idle) = (Vec::new(), Vec::new());
        self.by_name.retain(|name, account| {
            account.quota = directory.quota(name).tasks();
            if account.quota == Quota::default() {
                return false;
            }
            if directory.quotas.contains_key(name) || account.wanted + account.own.wanted > 0 {
                names.push(name.clone());
                return true;
            }
            // Without its count, a namespace that creates seldom would always pass.
            let has_tasks = account.quota.pending.is_some() && account.all.pending > 0;
            let is_kept = named.contains(name) || has_tasks && idle.len() < IDLE_NAMESPACES_KEPT;
            if is_kept {
                idle.push((account.counted, name.clone()));
            }
            is_kept
        });
        if idle.len() > IDLE_NAMESPACES_PER_ROUND {
            idle.select_nth_unstable(IDLE_NAMESPACES_PER_ROUND);
        }
        names.extend(idle.into_iter().take(IDLE_NAMESPACES_PER_ROUND).map(|(_, name)| name));
        names
    }

    /// Notes what this node has of a namespace.
    fn count(&mut self, name: &str, pending: u64) {
        if let Some(account) = self.by_name.get_mut(name) {
            let wanted = std::mem::take(&mut account.wanted);
            (account.own, account.taken, account.counted) = (Usage { pending, wanted }, 0, self.round);
        }
    }

    fn learn(&mut self, names: &[String], answers: &[Vec<Usage>]) {
        for (place, name) in names.iter().enumerate() {
            let Some(account) = self.by_name.get_mut(name) else {
                continue;
            };
            let others = answers.iter().filter_map(|usages| usages.get(place));
            account.all = others.fold(account.own, |sum, other| Usage {
                pending: sum.pending + other.pending,
                wanted: sum.wanted + other.wanted,
            });
        }
    }
}

impl Quotas {
    /// Counts a new task, unless the namespace has or creates too many.
    pub(super) fn take(&self, namespace: &str) -> Result<(), Exceeded> {
        if !self.is_limited.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.accounts.lock().open(namespace).map_or(Ok(()), Account::take)
    }

    /// Refuses a task that is larger than its namespace allows.
    pub(super) fn check_bytes(&self, namespace: &str, bytes: usize) -> Result<(), Exceeded> {
        let most = self
            .accounts
            .lock()
            .open(namespace)
            .and_then(|account| account.quota.task_bytes);
        let bytes = bytes as u64;
        match most {
            Some(most) if bytes > most.into() => Err(Exceeded::TaskBytes { bytes, most }),
            _ => Ok(()),
        }
    }

    /// Whether the namespace has a quota.
    pub(super) fn has(&self, namespace: &str) -> bool {
        self.is_limited.load(Ordering::Relaxed) && self.accounts.lock().open(namespace).is_some()
    }

    /// What this node has of each namespace.
    pub(super) fn usage_on_this_node(&self, groups: &Groups, names: &[String]) -> Vec<Usage> {
        let counted = |name: &String| {
            let accounts = self.accounts.lock();
            let account = accounts.by_name.get(name)?;
            // The present round may not have reached it yet.
            (account.counted > 0 && account.counted + 1 >= accounts.round).then_some(account.own)
        };
        let idle = |name: &String| Usage {
            pending: pending(groups, name),
            wanted: 0,
        };
        names
            .iter()
            .map(|name| counted(name).unwrap_or_else(|| idle(name)))
            .collect()
    }

    /// Pending tasks of a namespace with a quota, in the whole cluster, if they were counted.
    pub fn pending(&self, namespace: &str) -> Option<u64> {
        let accounts = self.accounts.lock();
        let account = accounts.by_name.get(namespace)?;
        (account.counted > 0).then_some(account.all.pending)
    }

    /// A new round begins. Returns the namespaces that it has counted.
    async fn begin(&self, directory: &Directory, groups: &Groups) -> Vec<String> {
        let names = self.accounts.lock().begin(directory);
        let is_limited = !directory.quotas.is_empty() || directory.default_quota.tasks() != Quota::default();
        self.is_limited.store(is_limited, Ordering::Relaxed);
        let mut counts = Vec::new();
        for part in names.chunks(NAMES_AT_ONCE) {
            counts.extend(part.iter().map(|name| pending(groups, name)));
            tokio::task::yield_now().await;
        }
        let mut accounts = self.accounts.lock();
        for (name, pending) in names.iter().zip(counts) {
            accounts.count(name, pending);
        }
        names
    }
}

/// Pending tasks of a namespace in the groups that this node leads.
fn pending(groups: &Groups, namespace: &str) -> u64 {
    let index_term = IndexTerm::pending(namespace);
    let led = groups.with_tasks().filter(|group| group.leads().is_some());
    // A group that cannot be read stops the node by itself.
    led.filter_map(|group| group.store().index_count(index_term).ok())
        .map(|count| count.tasks)
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(quota: Quota, own: u64, all: u64) -> Account {
        let usage = |wanted| Usage { pending: 7, wanted };
        Account {
            quota,
            own: usage(own),
            all: usage(all),
            ..Account::default()
        }
    }

    fn taken(mut account: Account) -> usize {
        (0..100).filter(|_| account.take().is_ok()).count()
    }

    #[test]
    fn a_namespace_has_no_more_pending_tasks_than_its_quota() {
        let quota = |pending| Quota {
            pending: Some(pending),
            ..Quota::default()
        };
        assert_eq!(taken(account(quota(10), 0, 0)), 3);
        assert_eq!(taken(account(quota(5), 0, 0)), 0);
        assert_eq!(taken(account(Quota::default(), 0, 0)), 100);
    }

    /// Accounts under a default quota of two pending tasks.
    fn with_default() -> (Directory, Accounts) {
        let (mut directory, mut accounts) = (Directory::default(), Accounts::default());
        directory.default_quota.pending = Some(2);
        assert_eq!(accounts.begin(&directory), [""; 0]);
        (directory, accounts)
    }

    /// A round in which other nodes have so many tasks of each namespace.
    fn round(accounts: &mut Accounts, directory: &Directory, pending: u64) -> Vec<String> {
        let names = accounts.begin(directory);
        for name in &names {
            accounts.count(name, 0);
        }
        accounts.learn(&names, &[vec![Usage { pending, wanted: 0 }; names.len()]]);
        names
    }

    fn take(accounts: &mut Accounts, name: &str) -> Result<(), Exceeded> {
        accounts.open(name).expect("it has limits").take()
    }

    #[test]
    fn the_default_quota_holds_for_a_namespace_that_creates_seldom() {
        let (directory, mut accounts) = with_default();
        assert_eq!(take(&mut accounts, "a"), Ok(()));
        for _ in 0..100 {
            round(&mut accounts, &directory, 2);
        }
        assert_eq!(take(&mut accounts, "a"), Err(Exceeded::Pending(2)));
    }

    #[test]
    fn a_namespace_without_tasks_or_limits_is_forgotten() {
        let (directory, mut accounts) = with_default();
        assert_eq!(take(&mut accounts, "a"), Ok(()));
        let counted = [(); 3].map(|()| round(&mut accounts, &directory, 0).len());
        assert_eq!((counted, accounts.by_name.len()), ([1, 1, 0], 0));
        assert_eq!(take(&mut accounts, "a"), Ok(()));
        round(&mut accounts, &Directory::default(), 1);
        assert!(accounts.open("a").is_none());
    }

    #[test]
    fn idle_namespaces_are_counted_in_turn_and_their_number_is_bounded() {
        let (directory, mut accounts) = with_default();
        for number in 0..=IDLE_NAMESPACES_KEPT {
            accounts.open(&number.to_string()).expect("it has limits").all.pending = 1;
        }
        let counted: BTreeSet<String> = (0..3).flat_map(|_| round(&mut accounts, &directory, 1)).collect();
        assert_eq!(counted.len(), 3 * IDLE_NAMESPACES_PER_ROUND);
        assert_eq!(accounts.by_name.len(), IDLE_NAMESPACES_KEPT);
    }

    #[test]
    fn each_node_has_the_part_of_the_creates_that_it_gets() {
        let quota = Quota {
            creates_per_second: Some(30),
            ..Quota::default()
        };
        assert_eq!(taken(account(quota, 0, 0)), 30);
        assert_eq!(taken(account(quota, 50, 150)), 10);
        assert_eq!(taken(account(quota, 0, 150)), 1, "a node that had none can begin");
    }
}
