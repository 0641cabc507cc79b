//! Routes the requests for alerts. Rules go to every group. Events go to their namespace's home group (the Raft group
//! that the hash of the namespace's name selects), which also tracks the delivery status of the namespace's channels.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::CallResult;
use crate::router::call::{GROUPS_AT_ONCE, Router, SPREAD_DEADLINE};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::directory::Directory;
use xcron_core::features::alerts::incidents::IncidentLog;
use xcron_core::features::alerts::pacing::SlotRequest;
use xcron_core::features::alerts::rows::{Delivery, KeptMessage, Mailbox, MailboxId, SentMessages};
use xcron_core::features::alerts::rules::{RuleSet, home_of};
use xcron_core::features::alerts::shared::SharedOp;
use xcron_core::op::alert::AlertOp;
use xcron_core::op::{Op, Reply};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::GroupId;

/// Number of rows that are read before yielding to other async tasks.
const ROWS_AT_ONCE: usize = 64;
/// Maximum number of attempts to commit a rule set as a diff.
const DIFF_ATTEMPTS_MAX: usize = 4;

/// The API's access to alerts.
pub trait AlertCalls: Send + Sync + 'static {
    /// Sends the alert rules in `directory` (the replicated cluster settings) to every Raft group, and returns the
    /// groups that did not confirm. The leaders of those groups fetch the rules later.
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>>;

    /// Returns the delivery status for each pair of alert rule and channel in the namespace. A rule appears only after
    /// its first event.
    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>>;

    /// The unsent messages of a rule, and the latest ones that it has sent.
    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>>;

    /// The number of the group that sends a namespace's alerts.
    fn home_group(&self, _namespace: &str) -> Option<GroupId> {
        None
    }

    /// Reads a mailbox and its incidents. `None` unless this node leads the group that holds them.
    fn led_mailbox(&self, _id: &MailboxId) -> Option<(Mailbox, IncidentLog)> {
        None
    }

    /// Proposes an operation on the incidents of a namespace, and returns whether it is known to have taken effect.
    fn edit_incidents(&self, _namespace: &str, _op: SharedOp) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Asks for a rate-limit slot. Returns zero if one message may be sent now, and otherwise when to ask again.
    fn ask_for_slot(&self, _request: SlotRequest) -> BoxFuture<'_, Duration> {
        Box::pin(std::future::ready(Duration::ZERO))
    }
}

/// Reads all of a group's rows of type `R` whose keys begin with `prefix`, yielding to other async tasks between pages.
///
/// The result is unbounded, so use this only for types with few rows, such as one per alert rule or namespace.
pub async fn alert_rows<R: AuxRow>(store: &GroupStore, prefix: &[u8]) -> Result<Vec<(AuxKey, R)>, StoreError> {
    let mut rows = Vec::new();
    let mut from = Vec::new();

    loop {
        let page = store.rows_bounded::<R>(prefix, &from, ROWS_AT_ONCE)?;
        let next = match page.found.get(ROWS_AT_ONCE - 1) {
            Some((last_of_full_page, _)) => Some(position_after(last_of_full_page)),
            // A short page is the last, unless the scan has stopped early after skipping many deleted rows.
            None => page.stopped_at,
        };
        rows.extend(page.found);

        match next {
            Some(next) => from = next,
            None => return Ok(rows),
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the first scan position after `key`: the bytes by which the key is sorted, followed by a zero byte.
fn position_after(key: &AuxKey) -> Vec<u8> {
    [&key.order[..], &key.home.0, &[0]].concat()
}

/// Returns the rule set that `op` stores, if a diff can do the same.
///
/// A diff can only move the rules to a higher version. So it cannot stand in for a rollback, which is a `SetRules` that
/// names the version that it `replaces`.
fn rules_suitable_for_diff(op: &AlertOp) -> Option<&RuleSet> {
    match op {
        AlertOp::SetRules { rules, replaces: None } => Some(rules),
        _ => None,
    }
}

/// The result of proposing a rule set as a diff.
enum DiffOutcome {
    Applied,
    /// The group's rules are at least as new.
    AlreadyUpToDate,
    /// The group's rules changed during every attempt.
    TooManyConflicts,
}

requests! { |replicas, group|
    /// Proposes an alert operation to a group. The reply says whether the operation took effect.
    ProposeAlert(id: GroupId, op: AlertOp) -> bool {
        wire: ([28, 0], [18, 0]),
        to: (Route::Write, id),
        serve: replicas.propose_alert(group, op).await?,
    }
    ReadDeliveries(namespace: String) -> Vec<Delivery> {
        wire: ([28, 1], [18, 1]),
        to: (Route::Leader, home_of(namespace)),
        serve: deliveries(group.store(), namespace).await?,
    }
    ReadMessages(namespace: String, rule: String) -> Vec<KeptMessage> {
        wire: ([28, 2], [18, 2]),
        to: (Route::Leader, home_of(namespace)),
        serve: messages(group.store(), namespace, rule)?,
    }
    /// Asks the one node that paces all shared destinations. The reply is the wait in milliseconds.
    AskForSlot(request: SlotRequest) -> u64 {
        wire: ([28, 16], [18, 16]),
        to: (Route::Leader, GroupId::DIRECTORY),
        serve: replicas.ask_pacer(*request),
    }
}

impl Router {
    /// Proposes an alert operation to the leader of `group`, on whichever node. Returns whether the operation took
    /// effect.
    pub async fn propose_alert(&self, group: GroupId, op: AlertOp) -> CallResult<bool> {
        self.call(ProposeAlert(group, op)).await
    }

    /// Reads the alert rules, including every edit acknowledged so far. Returns `None` if the directory's leader does
    /// not respond.
    pub async fn newest_rules(&self) -> Option<RuleSet> {
        Some(RuleSet::of(&self.newest_directory().await?))
    }

    /// Sends `rules` to the `lacking` groups, and removes each group that confirms them.
    ///
    /// Usually all groups store the same rules as any replica on this node, so one small diff suits them all. Only the
    /// groups that reject the diff get the rules of all namespaces.
    async fn send_rules(&self, rules: RuleSet, lacking: &mut BTreeSet<GroupId>) {
        let copies = self
            .groups()
            .with_tasks()
            .filter_map(|group| group.store().alert_rules().ok());
        let base = copies
            .filter(|copy| copy.version < rules.version)
            .max_by_key(|copy| copy.version);
        if let Some(base) = base {
            let diff = AlertOp::edit(&base, &rules);
            let requests = self.task_group_ids().map(|group| ProposeAlert(group, diff.clone()));
            self.scatter(requests, GROUPS_AT_ONCE, |group, is_applied| {
                if is_applied {
                    lacking.remove(&group);
                }
            })
            .await;
        }

        // A group rejects the whole set only if its own is at least as new, so a rejection counts as a confirmation.
        let whole = AlertOp::SetRules { rules, replaces: None };
        let requests = (lacking.clone().into_iter()).map(|group| ProposeAlert(group, whole.clone()));
        self.scatter(requests, GROUPS_AT_ONCE, |group, _| _ = lacking.remove(&group))
            .await;
    }
}

impl AlertCalls for Router {
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>> {
        Box::pin(async move {
            let rules = RuleSet::of(directory);
            let mut lacking: BTreeSet<GroupId> = self.task_group_ids().collect();
            drop(tokio::time::timeout(SPREAD_DEADLINE, self.send_rules(rules, &mut lacking)).await);
            lacking.into_iter().collect()
        })
    }

    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>> {
        Box::pin(self.call(ReadDeliveries(namespace.to_owned())))
    }

    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>> {
        Box::pin(self.call(ReadMessages(namespace.to_owned(), rule.to_owned())))
    }

    fn home_group(&self, namespace: &str) -> Option<GroupId> {
        Some(self.groups().group_of(home_of(namespace)))
    }

    fn led_mailbox(&self, id: &MailboxId) -> Option<(Mailbox, IncidentLog)> {
        let group = self.groups().get(self.home_group(&id.namespace)?)?;
        group.leads()?;

        // A fault of the store stops the node by itself.
        let mailbox = group.store().row(&id.row()).ok()?;
        let log = group.store().row(&IncidentLog::row(id)).ok()?;
        Some((
            mailbox.unwrap_or_else(|| Mailbox::new(id.clone())),
            log.unwrap_or_default(),
        ))
    }

    fn edit_incidents(&self, namespace: &str, op: SharedOp) -> BoxFuture<'_, bool> {
        let home = self.groups().group_of(home_of(namespace));
        Box::pin(async move { self.propose_alert(home, AlertOp::Shared(op)).await == Ok(true) })
    }

    fn ask_for_slot(&self, request: SlotRequest) -> BoxFuture<'_, Duration> {
        Box::pin(async move {
            if request.is_shared()
                && let Ok(wait_ms) = self.call(AskForSlot(request)).await
            {
                return Duration::from_millis(wait_ms);
            }
            // Alerts must get out even if the directory has no leader, so this node then paces its own messages.
            Duration::from_millis(self.0.replicas.ask_pacer(request))
        })
    }
}

async fn deliveries(store: &GroupStore, namespace: &str) -> Result<Vec<Delivery>, StoreError> {
    let rules = store.alert_rules()?;
    let mailboxes = alert_rows::<Mailbox>(store, &MailboxId::prefix(namespace)).await?;
    let deliveries = (mailboxes.into_iter()).filter_map(|(_, mailbox)| Delivery::of(mailbox, &rules));
    Ok(deliveries.collect())
}

/// Returns an alert rule's unsent messages, followed by its latest sent ones. Empty if the rule does not exist.
fn messages(store: &GroupStore, namespace: &str, rule_name: &str) -> Result<Vec<KeptMessage>, StoreError> {
    let rules = store.alert_rules()?;
    let Some(rule) = rules.of_namespace(namespace).find(|stored| stored.name == rule_name) else {
        return Ok(Vec::new());
    };

    // The unsent messages wait in one mailbox per channel.
    let mut messages = Vec::new();
    for channel in &rule.channels {
        let id = MailboxId {
            namespace: namespace.to_owned(),
            channel: channel.clone(),
            rule: rule.id,
        };
        let mailbox: Option<Mailbox> = store.row(&id.row())?;
        if let Some(mailbox) = mailbox {
            // A mailbox holds at most one message, which has no time of sending yet.
            let sent_ms = None;
            let unsent_message: Option<KeptMessage> = KeptMessage::of(&mailbox, sent_ms);
            messages.extend(unsent_message);
        }
    }

    let SentMessages(sent) = store.row(&SentMessages::row(namespace, rule.id))?.unwrap_or_default();
    messages.extend(sent);
    Ok(messages)
}

impl Replicas {
    /// Proposes an alert operation, and returns whether it took effect.
    ///
    /// A new rule set is proposed as a diff against the group's stored rules if possible. That keeps the log entry
    /// small, because the set has the rules of all namespaces.
    async fn propose_alert(&self, group: &Group, op: &AlertOp) -> Result<bool, Refusal> {
        // A diff can only move the rules to a higher version, so a rollback is proposed whole.
        if let Some(rules) = rules_suitable_for_diff(op) {
            match self.propose_rules_as_diff(group, rules).await? {
                DiffOutcome::Applied => return Ok(true),
                DiffOutcome::AlreadyUpToDate => return Ok(false),
                // Fall back to proposing the whole rule set.
                DiffOutcome::TooManyConflicts => {}
            }
        }

        let reply = self.propose(group, &Op::Alert(Box::new(op.clone()))).await?;
        Ok(reply == Reply::Done)
    }

    /// Proposes the difference between the group's stored alert rules and `rules`.
    ///
    /// A diff is rejected if the stored rules have changed since they were read. That is common, because a background
    /// task proposes the same rules. So this tries several times.
    async fn propose_rules_as_diff(&self, group: &Group, rules: &RuleSet) -> Result<DiffOutcome, Refusal> {
        for _ in 0..DIFF_ATTEMPTS_MAX {
            let stored = group.store().alert_rules()?;
            if stored.version >= rules.version {
                return Ok(DiffOutcome::AlreadyUpToDate);
            }

            let diff = Op::Alert(Box::new(AlertOp::edit(&stored, rules)));
            if self.propose(group, &diff).await? == Reply::Done {
                return Ok(DiffOutcome::Applied);
            }
        }
        Ok(DiffOutcome::TooManyConflicts)
    }
}
