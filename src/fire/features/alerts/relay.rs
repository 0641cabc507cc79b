//! Keeps the alert rules stored in a Raft group equal to those in the directory (the replicated cluster settings), and
//! removes the rows of deleted rules. Also forwards alert events to their namespace's home group, the one Raft group
//! that sends that namespace's messages.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};

use crate::features::alerts::leader::{ALL_ROWS, Leader, TICK};
use xcron_cluster::router::alerts::alert_rows;
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::alerts::incidents::IncidentLog;
use xcron_core::features::alerts::rows::{BatchNumber, Collected, Mailbox, Outbox, OutboxId, SentMessages};
use xcron_core::features::alerts::rules::{RuleSet, home_of};
use xcron_core::features::alerts::shared::{Addressed, EventInbox, SharedOp, SharedOutbox};
use xcron_core::op::alert::AlertOp;
use xcron_core::task::RuleId;
use xcron_storage::store::{GroupStore, StoreError};

/// Maximum number of outboxes (stored queues of alert events) that are forwarded concurrently to the Raft groups that
/// send the messages.
const OUTBOXES_AT_ONCE: usize = 32;
/// How long the alert rules stored in a Raft group may be newer than this node's copy of the directory (the replicated
/// cluster settings). After that, the directory's leader is asked for the current rules.
const AHEAD_MAX: Duration = Duration::from_secs(3);

/// How the alert rules stored in a Raft group relate to those in this node's copy of the cluster settings.
enum RulesStatus {
    InSync,
    /// The settings have newer, different rules.
    GroupIsBehind,
    /// The group has a higher version, or other rules under the same version.
    GroupIsAhead,
}

impl RulesStatus {
    /// Compares the rules `stored` in a group with the `wanted` ones from the cluster settings.
    fn of(stored: &RuleSet, wanted: &RuleSet) -> Self {
        match stored.version.cmp(&wanted.version) {
            // Any change of the cluster settings raises `wanted.version`, so equal rules can have different versions.
            Ordering::Less | Ordering::Equal if stored.rules == wanted.rules => Self::InSync,
            Ordering::Less => Self::GroupIsBehind,
            Ordering::Equal | Ordering::Greater => Self::GroupIsAhead,
        }
    }
}

pub(super) struct Relay<'l> {
    leader: &'l Leader,
    /// The version of the alert rules stored in this Raft group, and the version of the cluster-wide rules, when the
    /// two sets were last found equal.
    versions_known_in_sync: Option<(u64, u64)>,
    /// Monotonic time since which the alert rules stored in this Raft group have been newer than this node's copy of
    /// the cluster-wide rules.
    ahead_since: Option<Duration>,
    /// The rule version for which obsolete rows have already been removed.
    cleaned_up_version: Option<u64>,
    /// Applied log index at which the outboxes were found empty. They are not read again until the index changes.
    empty_at_index: Option<u64>,
}

impl<'l> Relay<'l> {
    pub fn new(leader: &'l Leader) -> Self {
        Self {
            leader,
            versions_known_in_sync: None,
            ahead_since: None,
            cleaned_up_version: None,
            empty_at_index: None,
        }
    }

    /// Syncs rules and forwards events on every tick. Returns once there are no rules.
    pub(crate) async fn run_while_rules_exist(&mut self) -> Result<(), StoreError> {
        while self.sync_rules().await? {
            self.forward_all().await?;
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Updates the alert rules stored in this Raft group from the cluster settings, and removes the queued events and
    /// other rows that deleted rules have left. Returns whether the group or the settings have any rules.
    pub(crate) async fn sync_rules(&mut self) -> Result<bool, StoreError> {
        let leader = self.leader;
        let stored = leader.rules()?;
        let Some(wanted) = leader.shared.cluster_rules() else {
            // This node has not loaded the cluster settings yet.
            return Ok(!stored.rules.is_empty());
        };
        let has_rules = !stored.rules.is_empty() || !wanted.rules.is_empty();

        // The update can fail or be postponed. Which rows are unneeded is known only once it has succeeded.
        let updated = self.update_stored_rules(stored, &wanted).await?;
        let is_cleaned_up = self.cleaned_up_version == Some(updated.version);
        if !is_cleaned_up && updated.rules == wanted.rules {
            let has_removed_all = self.remove_unneeded_alert_rows(&updated).await?;
            if has_removed_all {
                self.cleaned_up_version = Some(updated.version);
            }
        }

        Ok(has_rules)
    }

    /// Tries to make the rules `stored` in this Raft group equal to the `wanted` ones from the cluster settings.
    /// Returns the rules that the group stores afterwards.
    async fn update_stored_rules(
        &mut self,
        stored: Arc<RuleSet>,
        wanted: &RuleSet,
    ) -> Result<Arc<RuleSet>, StoreError> {
        // Do not compare all rules again while neither side has changed.
        let versions = (stored.version, wanted.version);
        if self.versions_known_in_sync == Some(versions) {
            return Ok(stored);
        }

        match RulesStatus::of(&stored, wanted) {
            RulesStatus::InSync => {
                self.ahead_since = None;
                self.versions_known_in_sync = Some(versions);
            }
            RulesStatus::GroupIsBehind => {
                self.ahead_since = None;
                let op = AlertOp::SetRules {
                    rules: wanted.clone(),
                    // Only a rollback has to name the version that it replaces. An upgrade needs none.
                    replaces: None,
                };
                self.propose_rules(op).await;
            }
            // Usually this node's copy of the settings only lags, and catches up soon. If the group stays ahead, the
            // settings may have been rolled back, and the group's rules have to follow.
            RulesStatus::GroupIsAhead => self.wait_for_settings_or_roll_back(&stored).await,
        }
        self.leader.rules()
    }

    /// Handles `stored` rules that are ahead of this node's copy of the cluster settings.
    ///
    /// Usually that copy only lags, so the calls do nothing at first. If the group is still ahead after `AHEAD_MAX`, a
    /// disaster recovery may have rolled the settings back, and the group has to follow.
    async fn wait_for_settings_or_roll_back(&mut self, stored: &RuleSet) {
        let now = self.leader.shared.parts.clock.monotonic();
        let ahead_since = self.ahead_since.unwrap_or(now);

        if now < ahead_since + AHEAD_MAX {
            self.ahead_since = Some(ahead_since);
        } else {
            self.ahead_since = None;
            self.adopt_rules_of_settings_leader(stored).await;
        }
    }

    /// Replaces the `stored` rules by those of the node that leads the cluster settings, even if their version is
    /// lower. That is safe, because that node's response includes every edit made so far.
    async fn adopt_rules_of_settings_leader(&self, stored: &RuleSet) {
        let Some(current) = self.leader.shared.parts.router.newest_rules().await else {
            // That node has not responded. A later call asks again.
            return;
        };
        if current == *stored {
            return;
        }

        let op = AlertOp::SetRules {
            rules: current,
            // Compare and swap: the operation has no effect if the group's rules have changed meanwhile.
            replaces: Some(stored.version),
        };
        self.propose_rules(op).await;
    }

    /// Proposes an operation that sets this group's rules. A failure is only logged, because the next sync retries.
    async fn propose_rules(&self, op: AlertOp) {
        let group = self.leader.group.id();
        if let Err(failed) = self.leader.shared.parts.router.propose_alert(group, op).await {
            tracing::debug!(group = group.0, ?failed, "cannot update the alert rules; retrying");
        }
    }

    /// Removes alert rows that `rules` no longer need. Returns whether every removal succeeded.
    async fn remove_unneeded_alert_rows(&self, rules: &RuleSet) -> Result<bool, StoreError> {
        let store = self.leader.group.store();

        // A Raft group needs one copy of the rules, but has several if a restore has merged groups.
        let mut unneeded = surplus_rule_copies(store).await?;
        add_rows_of_deleted_rules(&mut unneeded, store, rules).await?;
        add_rows_of_namespaces_without_rules(&mut unneeded, store, rules).await?;
        add_orphaned_mailboxes(&mut unneeded, store, rules).await?;

        // A removal takes effect only if the rules still have this version, because newer rules may need the row.
        let version = rules.version;
        let discards = unneeded
            .into_iter()
            .map(|row| self.leader.propose(AlertOp::Discard { row, version }));
        Ok(join_all(discards).await.into_iter().all(|is_done| is_done))
    }

    /// Forwards one batch from each of the group's outboxes (stored queues of alert events) to the Raft group that
    /// sends the messages. An [`Outbox`] belongs to one rule, and a [`SharedOutbox`] to all rules of a namespace.
    async fn forward_all(&mut self) -> Result<(), StoreError> {
        let leader = self.leader;

        // Empty outboxes stay empty until the group applies another log entry.
        let applied_index = leader.group.applied_index();
        if self.empty_at_index == Some(applied_index) {
            return Ok(());
        }

        let rule_outboxes = keys(alert_rows::<Outbox>(leader.group.store(), ALL_ROWS).await?);
        let shared_outboxes = keys(alert_rows::<SharedOutbox>(leader.group.store(), ALL_ROWS).await?);
        // An outbox's row is removed when its last event has been forwarded.
        let is_empty = rule_outboxes.is_empty() && shared_outboxes.is_empty();
        self.empty_at_index = is_empty.then_some(applied_index);

        let mut transfers = Vec::new();
        for row in shared_outboxes {
            transfers.push(forward_shared_outbox(leader, row).boxed());
        }
        for id in rule_outboxes.iter().filter_map(OutboxId::of_row) {
            transfers.push(forward_rule_outbox(leader, id).boxed());
        }

        let mut results = stream::iter(transfers).buffer_unordered(OUTBOXES_AT_ONCE);
        while let Some(result) = results.next().await {
            result?;
        }
        Ok(())
    }
}

/// Returns the keys of the surplus copies of the alert rules in this Raft group's store.
///
/// Each group stores one copy, whose key contains the group's `home`. But restoring a backup of 8 groups into 4 leaves
/// each new group with the copies of two old ones.
async fn surplus_rule_copies(store: &GroupStore) -> Result<Vec<AuxKey>, StoreError> {
    let mut copies = keys(alert_rows::<RuleSet>(store, ALL_ROWS).await?);
    copies.retain(|copy| copy.home != store.home());
    Ok(copies)
}

/// Adds to `unneeded` the keys of the rows that belong to a rule that is no longer in `rules`.
async fn add_rows_of_deleted_rules(
    unneeded: &mut Vec<AuxKey>,
    store: &GroupStore,
    rules: &RuleSet,
) -> Result<(), StoreError> {
    let outboxes = keys(alert_rows::<Outbox>(store, ALL_ROWS).await?);
    let last_batch_numbers = keys(alert_rows::<Collected>(store, ALL_ROWS).await?);
    let sent_messages = keys(alert_rows::<SentMessages>(store, ALL_ROWS).await?);

    for row in outboxes.into_iter().chain(last_batch_numbers).chain(sent_messages) {
        // The sort key (`order`) of such a row begins with the id of its rule.
        let rule = row.order.first_chunk().and_then(|id| rules.get(RuleId(*id)));
        if rule.is_none() {
            unneeded.push(row);
        }
    }
    Ok(())
}

/// Adds to `unneeded` the keys of the event queues that a namespace's rules share, if it has no rule left.
async fn add_rows_of_namespaces_without_rules(
    unneeded: &mut Vec<AuxKey>,
    store: &GroupStore,
    rules: &RuleSet,
) -> Result<(), StoreError> {
    let shared_outboxes = keys(alert_rows::<SharedOutbox>(store, ALL_ROWS).await?);
    let inboxes = keys(alert_rows::<EventInbox>(store, ALL_ROWS).await?);

    for row in shared_outboxes.into_iter().chain(inboxes) {
        // The sort key (`order`) of such a row is the name of its namespace.
        let has_rule = rules.rules.iter().any(|rule| rule.namespace.as_bytes() == row.order);
        if !has_rule {
            unneeded.push(row);
        }
    }
    Ok(())
}

/// Adds to `unneeded` the keys of the mailboxes that no rule uses any more, and of their incident logs. A mailbox holds
/// one rule's unsent events for one channel. Logs a warning if that drops any events.
async fn add_orphaned_mailboxes(
    unneeded: &mut Vec<AuxKey>,
    store: &GroupStore,
    rules: &RuleSet,
) -> Result<(), StoreError> {
    for (row, mailbox) in alert_rows::<Mailbox>(store, ALL_ROWS).await? {
        if mailbox.id.rule_in(rules).is_some() {
            continue;
        }

        if mailbox.waiting() > 0 {
            tracing::warn!(
                namespace = mailbox.id.namespace,
                channel = mailbox.id.channel,
                events = mailbox.waiting(),
                "dropping unsent alerts: their rule was deleted or no longer names the channel"
            );
        }

        let incident_log = IncidentLog::row(&mailbox.id);
        if store.auxiliary(&incident_log)?.is_some() {
            unneeded.push(incident_log);
        }
        unneeded.push(row);
    }
    Ok(())
}

fn keys<R>(rows: Vec<(AuxKey, R)>) -> Vec<AuxKey> {
    rows.into_iter().map(|(key, _)| key).collect()
}

/// Forwards one batch of alert events to the namespace's home group, the Raft group that sends its messages. The batch
/// stays in this group's outbox (its stored queue of events) until the home group has committed it.
async fn forward_rule_outbox(leader: &Leader, id: OutboxId) -> Result<(), StoreError> {
    let parts = &leader.shared.parts;
    let rules = leader.rules()?;
    let Some(rule) = rules.get(id.rule) else {
        // The rule was deleted. `remove_unneeded_alert_rows` removes its outbox.
        return Ok(());
    };

    // Seal the next batch, unless one is left from an earlier try. Sealing freezes the batch's events and numbers the
    // batch, so that the home group can recognise a repeated transfer.
    let read_sealed = || -> Result<_, StoreError> {
        let outbox = leader.group.store().row::<Outbox>(&id.row())?;
        Ok(outbox.and_then(|outbox| outbox.sealed))
    };
    if read_sealed()?.is_none() {
        leader.propose(AlertOp::Seal(id)).await;
    }
    // If sealing has failed, there is still no batch, and a later call tries again.
    let Some(batch) = read_sealed()? else { return Ok(()) };

    let home = parts.groups.group_of(home_of(&rule.namespace));
    let number = batch.number;
    let has_arrived = parts.router.propose_alert(home, AlertOp::Collect(id, batch)).await == Ok(true);
    if has_arrived {
        // Remove the batch from the outbox. If that fails, a later call repeats the transfer, which is harmless.
        leader.propose(AlertOp::Acknowledge(id, number)).await;
    }
    Ok(())
}

/// Moves one batch of a namespace's alert events to the Raft group that sends its messages. The events come from the
/// shared outbox, which is a stored queue for all of the namespace's rules. They stay there until the destination has
/// committed them.
async fn forward_shared_outbox(leader: &Leader, outbox_key: AuxKey) -> Result<(), StoreError> {
    // Sealing freezes and numbers the batch, so that the destination can recognise a repeated transfer.
    let Some((number, mut events)) = seal_next_shared_batch(leader, &outbox_key).await? else {
        // Sealing has failed. A later call tries again, if the outbox still exists.
        return Ok(());
    };

    let rules = leader.rules()?;
    drop_events_of_deleted_rules(&mut events, &rules);

    let has_arrived = transfer_shared_batch(leader, &outbox_key, number, events).await;
    if has_arrived {
        // If the removal fails, a later call repeats the transfer, which is harmless.
        let remove_batch = SharedOp::Acknowledge(outbox_key, number);
        leader.propose(AlertOp::Shared(remove_batch)).await;
    }
    Ok(())
}

/// Returns the batch to forward from a shared outbox: one that is left from an earlier try, or else a newly sealed one.
/// Sealing freezes the batch's events and numbers the batch, so that the destination can recognise a repeated transfer.
async fn seal_next_shared_batch(
    leader: &Leader,
    outbox_key: &AuxKey,
) -> Result<Option<(BatchNumber, Addressed)>, StoreError> {
    let read_sealed = || -> Result<_, StoreError> {
        let outbox = leader.group.store().row::<SharedOutbox>(outbox_key)?;
        Ok(outbox.and_then(|outbox| outbox.sealed))
    };

    if read_sealed()?.is_none() {
        let seal = SharedOp::Seal(outbox_key.clone());
        leader.propose(AlertOp::Shared(seal)).await;
    }
    read_sealed()
}

/// Adds a batch of `events` to its namespace's inbox, in the Raft group that sends the namespace's messages. Returns
/// whether that group has committed it.
async fn transfer_shared_batch(leader: &Leader, outbox_key: &AuxKey, number: BatchNumber, events: Addressed) -> bool {
    let parts = &leader.shared.parts;

    // The sort key (`order`) of an outbox's row is the name of its namespace.
    let namespace = String::from_utf8_lossy(&outbox_key.order).into_owned();
    // A row's `home` is a hash that selects the Raft group that stores it: here, the group that raised the events.
    let source = outbox_key.home;

    // The inbox's `home` is the hash of the namespace's name.
    let inbox_home = home_of(&namespace);
    let destination = parts.groups.group_of(inbox_home);

    let collect = SharedOp::Collect {
        namespace,
        source,
        number,
        events,
    };
    parts.router.propose_alert(destination, AlertOp::Shared(collect)).await == Ok(true)
}

/// Removes the deleted rules from each event's list of rules, and drops the events that have no rule left.
fn drop_events_of_deleted_rules(events: &mut Addressed, rules: &RuleSet) {
    let events_with_rule_ids = &mut events.0;
    events_with_rule_ids.retain_mut(|(rule_ids, _event)| {
        rule_ids.retain(|rule| rules.get(*rule).is_some());
        !rule_ids.is_empty()
    });
}
