//! Keeps the alert rules stored in a Raft group equal to those in the directory (the replicated cluster settings), and
//! removes the rows of deleted rules. Also forwards alert events to their namespace's home group, the one Raft group
//! that sends that namespace's messages.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};

use crate::features::alerts::leader::{Leader, TICK};
use xcron_cluster::router::alerts::alert_rows;
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::alerts::incidents::IncidentLog;
use xcron_core::features::alerts::rows::{Collected, Mailbox, Outbox, OutboxId, SentMessages};
use xcron_core::features::alerts::rules::{RuleSet, home_of};
use xcron_core::features::alerts::shared::{EventInbox, SharedOp, SharedOutbox};
use xcron_core::op::alert::AlertOp;
use xcron_core::task::RuleId;
use xcron_storage::store::StoreError;

/// Maximum number of outboxes (stored queues of alert events) that are forwarded concurrently to the Raft groups that
/// send the messages.
const OUTBOXES_AT_ONCE: usize = 32;
/// How long the alert rules stored in a Raft group may be newer than this node's copy of the directory (the replicated
/// cluster settings). After that, the directory's leader is asked for the current rules.
const AHEAD_MAX: Duration = Duration::from_secs(3);

pub(super) struct Relay<'l> {
    leader: &'l Leader,
    /// The version of the alert rules stored in this Raft group, and the version of the cluster-wide rules, when the
    /// two sets were last found equal.
    agreed: Option<(u64, u64)>,
    /// Monotonic time since which the alert rules stored in this Raft group have been newer than this node's copy of
    /// the cluster-wide rules.
    ahead_since: Option<Duration>,
    /// The rule version for which obsolete rows have already been removed.
    tidied: Option<u64>,
    /// Applied log index at which the outboxes were found empty. They are not read again until the index changes.
    empty_at: Option<u64>,
}

impl<'l> Relay<'l> {
    pub fn new(leader: &'l Leader) -> Self {
        Self {
            leader,
            agreed: None,
            ahead_since: None,
            tidied: None,
            empty_at: None,
        }
    }

    /// Syncs rules and forwards events on every tick. Returns once there are no rules.
    pub async fn run(&mut self) -> Result<(), StoreError> {
        while self.keep_rules().await? {
            self.forward_all().await?;
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Updates the alert rules stored in this Raft group from the directory (the replicated cluster settings), and
    /// removes obsolete rows. Returns whether the group or the directory has any rules.
    pub async fn keep_rules(&mut self) -> Result<bool, StoreError> {
        let shared = &self.leader.shared;
        let (mut copy, wanted) = (self.leader.rules()?, shared.wanted());
        let Some(wanted) = wanted else {
            return Ok(!copy.rules.is_empty());
        };
        let has_rules = !copy.rules.is_empty() || !wanted.rules.is_empty();
        if !shared.parts.router.supports_alerts() {
            if has_rules
                && shared
                    .log_limit
                    .line("release", shared.parts.clock.monotonic())
                    .is_some()
            {
                tracing::warn!("alerts are delayed while a node has an older release or sets downgrade_to");
            }
            return Ok(has_rules);
        }
        if self.agreed != Some((copy.version, wanted.version)) {
            self.update(&copy, &wanted).await;
            copy = self.leader.rules()?;
        }
        if self.tidied != Some(copy.version) && copy.rules == wanted.rules && self.tidy(&copy).await? {
            self.tidied = Some(copy.version);
        }
        Ok(has_rules)
    }

    async fn update(&mut self, copy: &RuleSet, wanted: &RuleSet) {
        let parts = &self.leader.shared.parts;
        let (group, now) = (self.leader.group.id(), parts.clock.monotonic());
        let ahead_since = self.ahead_since.take().unwrap_or(now);
        let op = if copy.version <= wanted.version && copy.rules == wanted.rules {
            self.agreed = Some((copy.version, wanted.version));
            return;
        } else if copy.version < wanted.version {
            let (rules, replaces) = (wanted.clone(), None);
            AlertOp::SetRules { rules, replaces }
        } else if now < ahead_since + AHEAD_MAX {
            self.ahead_since = Some(ahead_since);
            return;
        } else {
            // The group's rules have stayed newer than this node's cluster settings, perhaps because a disaster
            // recovery rolled the settings back. Rules fetched from the settings' leader after reading the group's
            // rules are current, even if their version is lower.
            let Some(rules) = parts.router.newest_rules().await.filter(|newest| newest != copy) else {
                return;
            };
            let replaces = Some(copy.version);
            AlertOp::SetRules { rules, replaces }
        };
        if let Err(failed) = parts.router.propose_alert(group, op).await {
            tracing::debug!(group = group.0, ?failed, "cannot update the alert rules; retrying");
        }
    }

    /// Removes alert rows that `rules` no longer need. Returns whether every removal succeeded.
    async fn tidy(&self, rules: &RuleSet) -> Result<bool, StoreError> {
        let store = self.leader.group.store();
        let has_no_rule = |row: &AuxKey| row.order.first_chunk().and_then(|id| rules.get(RuleId(*id))).is_none();
        // A restore into a different number of groups leaves rule copies that belonged to the old groups.
        let mut unneeded = keys(alert_rows::<RuleSet>(store, &[]).await?);
        unneeded.retain(|row| row.home != store.home());
        let outboxes = keys(alert_rows::<Outbox>(store, &[]).await?);
        let collected = keys(alert_rows::<Collected>(store, &[]).await?);
        let sent = keys(alert_rows::<SentMessages>(store, &[]).await?);
        unneeded.extend(outboxes.into_iter().chain(collected).chain(sent).filter(has_no_rule));
        let shared = [
            keys(alert_rows::<SharedOutbox>(store, &[]).await?),
            keys(alert_rows::<EventInbox>(store, &[]).await?),
        ];
        unneeded.extend(
            shared
                .into_iter()
                .flatten()
                .filter(|row| rules.rules.iter().all(|rule| rule.namespace.as_bytes() != row.order)),
        );
        for (row, mailbox) in alert_rows::<Mailbox>(store, &[]).await? {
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
            if store.auxiliary(&IncidentLog::row(&mailbox.id))?.is_some() {
                unneeded.push(IncidentLog::row(&mailbox.id));
            }
            unneeded.push(row);
        }
        let version = rules.version;
        let discards = (unneeded.into_iter()).map(|row| self.leader.propose(AlertOp::Discard { row, version }));
        Ok(join_all(discards).await.into_iter().all(|is_done| is_done))
    }

    async fn forward_all(&mut self) -> Result<(), StoreError> {
        let (leader, position) = (self.leader, self.leader.group.applied_index());
        if self.empty_at == Some(position) {
            return Ok(());
        }
        let rows = keys(alert_rows::<Outbox>(leader.group.store(), &[]).await?);
        let shared = keys(alert_rows::<SharedOutbox>(leader.group.store(), &[]).await?);
        self.empty_at = (rows.is_empty() && shared.is_empty()).then_some(position);
        let outboxes: Vec<OutboxId> = rows.iter().filter_map(OutboxId::of_row).collect();
        let mut forwarded: Vec<_> = shared
            .into_iter()
            .map(|row| forward_shared(leader, row).boxed())
            .collect();
        forwarded.extend(outboxes.into_iter().map(|outbox| forward(leader, outbox).boxed()));
        let mut forwarded = stream::iter(forwarded).buffer_unordered(OUTBOXES_AT_ONCE);
        while forwarded.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

fn keys<R>(rows: Vec<(AuxKey, R)>) -> Vec<AuxKey> {
    rows.into_iter().map(|(key, _)| key).collect()
}

/// Forwards one batch of alert events to the namespace's home group, the Raft group that sends its messages. The batch
/// stays in this group's outbox (its stored queue of events) until the home group has committed it.
async fn forward(leader: &Leader, id: OutboxId) -> Result<(), StoreError> {
    let (parts, rules) = (&leader.shared.parts, leader.rules()?);
    let Some(rule) = rules.get(id.rule) else {
        return Ok(());
    };
    let sealed = || {
        Ok::<_, StoreError>(
            leader
                .group
                .store()
                .row::<Outbox>(&id.row())?
                .and_then(|row| row.sealed),
        )
    };
    if sealed()?.is_none() {
        leader.propose(AlertOp::Seal(id)).await;
    }
    let Some(batch) = sealed()? else { return Ok(()) };
    let (home, number) = (parts.groups.group_of(home_of(&rule.namespace)), batch.number);
    if parts.router.propose_alert(home, AlertOp::Collect(id, batch)).await == Ok(true) {
        leader.propose(AlertOp::Acknowledge(id, number)).await;
    }
    Ok(())
}

/// Like [`forward`], but for an outbox whose events are shared by several rules.
async fn forward_shared(leader: &Leader, row: AuxKey) -> Result<(), StoreError> {
    let sealed = || {
        Ok::<_, StoreError>(
            leader
                .group
                .store()
                .row::<SharedOutbox>(&row)?
                .and_then(|row| row.sealed),
        )
    };
    if sealed()?.is_none() {
        leader.propose(AlertOp::Shared(SharedOp::Seal(row.clone()))).await;
    }
    let Some((number, mut events)) = sealed()? else {
        return Ok(());
    };
    let (parts, rules) = (&leader.shared.parts, leader.rules()?);
    events.0.retain_mut(|(audience, _)| {
        audience.retain(|rule| rules.get(*rule).is_some());
        !audience.is_empty()
    });
    let namespace = String::from_utf8_lossy(&row.order).into_owned();
    let home = parts.groups.group_of(home_of(&namespace));
    let collect = SharedOp::Collect {
        namespace,
        source: row.home,
        number,
        events,
    };
    if parts.router.propose_alert(home, AlertOp::Shared(collect)).await == Ok(true) {
        leader
            .propose(AlertOp::Shared(SharedOp::Acknowledge(row, number)))
            .await;
    }
    Ok(())
}
