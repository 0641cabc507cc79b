//! Composes and sends alert messages. Each namespace has one Raft group, its home, whose leader does this for all of
//! the namespace's rules. Each channel sends one message at a time, and waits only for the channels that have the
//! same destination (`core/features/alerts/pacing.rs`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::{AbortHandle, JoinSet};

use crate::features::alerts::leader::{ALL_ROWS, Leader, TICK};
use xcron_cluster::router::alerts::{AlertCalls, alert_rows};
use xcron_core::auxiliary::AuxKey;
use xcron_core::directory::Directory;
use xcron_core::features::alerts::channel::{Channel, ChannelKind, NotSent};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::features::alerts::rows::{Mailbox, SendFailure};
use xcron_core::features::alerts::rules::{GroupRule, RuleSet};
use xcron_core::features::alerts::sending::{
    MessageEnd, after_failure as assess_failure, failed as failure_record, is_digest_due, is_failure_outdated,
    message_to_send, next_to_send,
};
use xcron_core::features::alerts::shared::{EventInbox, SharedOp};
use xcron_core::op::alert::AlertOp;
use xcron_outbound::channels::Receipt;
use xcron_runtime::metrics::Held;
use xcron_storage::store::StoreError;
use xcron_types::limits::ALERT_MAILBOXES_PER_SECOND;

/// An alert about overdue work is delayed until no new event has arrived for this long, so that the events share one
/// message. Slightly longer than the pause between two searches for overdue work.
const GATHERING_QUIET_MS: u64 = 8_000;
const GATHERING_MAX: Duration = Duration::from_secs(30);

/// Sending state of one alert channel that has a mailbox (one rule's unsent events for the channel) in this Raft group.
#[derive(Default)]
struct ChannelState {
    sending: Option<AbortHandle>,
    /// While set, the channel is counted in the gauge of failing channels.
    failing: Option<Held>,
}

impl ChannelState {
    /// Counts the channel in the gauge of failing channels for as long as any of its mailboxes has a send failure.
    fn update_failing_gauge(&mut self, leader: &Leader, mailboxes: &[Mailbox]) {
        if mailboxes.iter().all(|mailbox| mailbox.failure.is_none()) {
            self.failing = None;
        } else if self.failing.is_none() {
            // The gauge counts the channel until this guard is dropped.
            self.failing = Some(leader.shared.parts.metrics.alert_channels_failing.hold());
        }
    }
}

struct Sender<'l> {
    leader: &'l Leader,
    channel_states: BTreeMap<String, ChannelState>,
    sends: JoinSet<()>,
    /// For each namespace, the earliest monotonic time at which its newly arrived alert events may next be distributed
    /// to its channels.
    distribution_paused_until: BTreeMap<String, Duration>,
    /// For each mailbox (one rule's unsent events for one channel), the monotonic time since which its message has been
    /// delayed to collect more events about overdue work.
    message_delayed_since: BTreeMap<AuxKey, Duration>,
}

/// Sends the alerts of the namespaces that are assigned to the leader's Raft group, until the store fails. New events
/// are sorted into mailboxes, one per rule and channel, from which messages are composed and sent.
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let mut sender = Sender {
        leader,
        channel_states: BTreeMap::new(),
        sends: JoinSet::new(),
        distribution_paused_until: BTreeMap::new(),
        message_delayed_since: BTreeMap::new(),
    };

    // The applied log index at which there was nothing to send. Rows are not read again until it changes.
    let mut idle_at_index = None;
    loop {
        let applied_index = leader.group.applied_index();
        if idle_at_index != Some(applied_index) {
            let has_new_events = sender.move_new_events_to_mailboxes().await?;
            let has_unsent = sender.start_sends().await?;
            let is_idle = !has_new_events && !has_unsent;
            idle_at_index = is_idle.then_some(applied_index);
        }

        tokio::select! {
            biased;
            // A finished send frees its channel, so look for the next message without waiting for the tick.
            Some(_) = sender.sends.join_next() => idle_at_index = None,
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

impl Sender<'_> {
    /// Distributes new alert events from each namespace's inbox to its mailboxes, one per rule and channel. Returns
    /// whether any inbox had events.
    ///
    /// To limit the rate of writes, a namespace pauses after each distribution. Its events wait in the inbox meanwhile.
    async fn move_new_events_to_mailboxes(&mut self) -> Result<bool, StoreError> {
        let leader = self.leader;
        let rules = leader.rules()?;
        let now = leader.shared.parts.clock.monotonic();
        self.forget_ended_pauses(now);

        let mut inboxes = alert_rows::<EventInbox>(leader.group.store(), ALL_ROWS).await?;
        inboxes.retain(|(_, inbox)| has_events(inbox));

        let mut proposals = Vec::new();
        for (inbox_key, inbox) in &inboxes {
            let namespace = namespace_of_inbox(inbox_key);
            let is_pausing = self.distribution_paused_until.contains_key(&namespace);
            if is_pausing {
                continue;
            }

            let pause = pause_after_distribution(&rules, &namespace, inbox);
            self.distribution_paused_until.insert(namespace.clone(), now + pause);
            proposals.push(leader.propose(AlertOp::Shared(SharedOp::Distribute(namespace))));
        }

        join_all(proposals).await;
        Ok(!inboxes.is_empty())
    }

    fn forget_ended_pauses(&mut self, now: Duration) {
        self.distribution_paused_until.retain(|_, until| *until > now);
    }

    /// Starts a send on each alert channel that is ready for one. Returns whether any mailbox (one rule's stored events
    /// for one channel) still has unsent events or a recorded failure.
    async fn start_sends(&mut self) -> Result<bool, StoreError> {
        // Collect finished sends before reading the mailboxes, so that the mailboxes show their results.
        self.collect_finished_sends();

        let mut by_channel = BTreeMap::<String, Vec<Mailbox>>::new();
        for mailbox in self.refresh_mailboxes().await? {
            let key = mailbox.id.channel_key();
            by_channel.entry(key).or_default().push(mailbox);
        }
        // Forget the channels that no longer have a mailbox.
        self.channel_states.retain(|key, _| by_channel.contains_key(key));

        // The directory is the replicated store of the cluster settings.
        let cluster_settings = self.leader.shared.directory();
        for (key, mailboxes) in &by_channel {
            let channel_state = self.channel_states.entry(key.clone()).or_default();
            channel_state.update_failing_gauge(self.leader, mailboxes);
            self.start_send_if_ready(key, mailboxes, cluster_settings.as_deref());
        }

        let mut mailboxes = by_channel.values().flatten();
        Ok(mailboxes.any(|mailbox| mailbox.waiting() > 0 || mailbox.failure.is_some()))
    }

    /// Frees each channel whose send has finished.
    fn collect_finished_sends(&mut self) {
        for channel_state in self.channel_states.values_mut() {
            channel_state.sending.take_if(|send| send.is_finished());
        }
    }

    /// Starts sending the next message of the alert channel `key` in the background, if the channel is idle and may
    /// send one now. `mailboxes` are the channel's outgoing queues, one per alert rule.
    fn start_send_if_ready(&mut self, key: &str, mailboxes: &[Mailbox], cluster_settings: Option<&Directory>) {
        let leader = self.leader;
        let parts = &leader.shared.parts;

        let Some(channel_state) = self.channel_states.get_mut(key) else {
            return;
        };
        if channel_state.sending.is_some() {
            return;
        }

        // This node's copy of the cluster settings may not have the channel yet. A later call then sends the message.
        let Some(cluster_settings) = cluster_settings else {
            return;
        };
        let Some(channel) = cluster_settings.channels.get(key) else {
            return;
        };
        // Pick the message that has been due the longest. One that waits for its retry is not due.
        let Some(mailbox) = next_to_send(channel, mailboxes, parts.trusted_clock.best_ms()) else {
            return;
        };

        // Do not send while the channel is suspended, as when an operator has put callbacks on hold. Also wait until
        // the result can be recorded, or the message would be sent again and again.
        if !is_channel_suspended(cluster_settings, mailboxes) && can_record_send_result(leader) {
            let sending = send(leader.clone(), key.to_owned(), channel.clone(), mailbox.clone());
            channel_state.sending = Some(self.sends.spawn(sending));
        }
    }

    /// Whether to delay a message whose events are all about overdue work, because other Raft groups may be about to
    /// report more. Work that becomes overdue together, or that is first found after an upgrade, then results in one
    /// message.
    fn waits_for_more_overdue_events(&mut self, row: &AuxKey, Mailbox { pending, .. }: &Mailbox) -> bool {
        let parts = &self.leader.shared.parts;
        if pending.total_overdue() < pending.total() || parts.trusted_clock.is_frozen() {
            return false;
        }
        let now = parts.clock.monotonic();
        let is_arriving = parts.trusted_clock.best_ms() < pending.last_ms + GATHERING_QUIET_MS;
        is_arriving && now < *self.message_delayed_since.entry(row.clone()).or_insert(now) + GATHERING_MAX
    }

    /// Whether the mailbox's messages are composed by the review of incidents (`server/incidents.rs`).
    fn is_composed_by_incident_review(cluster_settings: &Directory, rule: &GroupRule, mailbox: &Mailbox) -> bool {
        let stored = cluster_settings.rules.get(&format!("{}/{}", rule.namespace, rule.name));
        let channel = cluster_settings.channels.get(&mailbox.id.channel_key());
        stored
            .zip(channel)
            .is_some_and(|(rule, channel)| rule.sends_incidents(channel.kind))
    }

    /// Whether to combine the pending events of `mailbox`, which is stored at `row`, into a message now.
    fn is_message_due(
        &mut self,
        cluster_settings: &Directory,
        rule: &GroupRule,
        row: &AuxKey,
        mailbox: &Mailbox,
        now_ms: u64,
    ) -> bool {
        is_digest_due(mailbox, rule.digest_ms, now_ms)
            && !Self::is_composed_by_incident_review(cluster_settings, rule, mailbox)
            && !self.waits_for_more_overdue_events(row, mailbox)
    }

    /// Forgets since when a mailbox's message has been delayed, once the mailbox has no pending events.
    fn forget_delays_of_empty_mailboxes(&mut self, mailboxes: &[(AuxKey, Mailbox)]) {
        self.message_delayed_since.retain(|delayed_key, _| {
            mailboxes
                .iter()
                .any(|(key, mailbox)| key == delayed_key && !mailbox.pending.is_empty())
        });
    }

    /// Combines the events of each mailbox into a message if one is due, and clears outdated send failures. A mailbox
    /// holds one rule's unsent events for one channel. Returns the updated mailboxes, except those of deleted rules.
    async fn refresh_mailboxes(&mut self) -> Result<Vec<Mailbox>, StoreError> {
        let leader = self.leader;
        let store = leader.group.store();
        let mut rows = alert_rows::<Mailbox>(store, ALL_ROWS).await?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }

        let rules = leader.rules()?;
        let at_ms = leader.shared.parts.trusted_clock.best_ms();
        let cluster_settings = leader.shared.directory();
        // `is_message_due` may delay a message for a limited time, to collect more events. Reset that time for the
        // mailboxes that have no events waiting.
        self.forget_delays_of_empty_mailboxes(&rows);

        let mut proposals = Vec::new();
        // Nothing is composed until this node has loaded the cluster settings.
        if let Some(cluster_settings) = &cluster_settings {
            for (row_key, mailbox) in &rows {
                if !cluster_state_allows_sending(cluster_settings, mailbox) {
                    continue;
                }

                if let Some(op) = op_to_clear_outdated_failure(cluster_settings, mailbox, at_ms) {
                    proposals.push(leader.propose(op));
                }

                if let Some(rule) = mailbox.id.rule_in(&rules)
                    && self.is_message_due(cluster_settings, rule, row_key, mailbox, at_ms)
                {
                    let mailbox = mailbox.id.clone();
                    proposals.push(leader.propose(AlertOp::Compose { mailbox, at_ms }));
                }
            }
        }

        let is_any_committed = join_all(proposals).await.contains(&true);
        if is_any_committed {
            rows = alert_rows(store, ALL_ROWS).await?;
        }

        let mailboxes = rows.into_iter().map(|(_, mailbox)| mailbox);
        Ok(mailboxes
            .filter(|mailbox| mailbox.id.rule_in(&rules).is_some())
            .collect())
    }
}

fn has_events(inbox: &EventInbox) -> bool {
    let events_with_rule_ids = &inbox.events.0;
    !events_with_rule_ids.is_empty()
}

/// Returns the namespace that owns an inbox. Its name is the sort key (`order`) under which the inbox is stored.
fn namespace_of_inbox(inbox_key: &AuxKey) -> String {
    String::from_utf8_lossy(&inbox_key.order).into_owned()
}

/// Returns how long a namespace waits before it distributes alert events again. Distributing the `inbox` writes one
/// mailbox for each channel of each rule that has events, so the pause keeps those writes within their rate limit.
fn pause_after_distribution(rules: &RuleSet, namespace: &str, inbox: &EventInbox) -> Duration {
    let mailbox_count = rules
        .of_namespace(namespace)
        .filter(|rule| inbox.events.of(rule.id).next().is_some())
        .map(|rule| rule.channels.len() as u64)
        .sum();
    Duration::from_secs(mailbox_count) / ALERT_MAILBOXES_PER_SECOND
}

/// Whether the result of a send could be written to the Raft log now. If not, the message would stay marked as unsent,
/// and would be sent again without end.
fn can_record_send_result(leader: &Leader) -> bool {
    leader.group.may_alert()
}

/// Whether the cluster's state holds back all of a channel's `mailboxes`. If any of them may send, so may the others.
fn is_channel_suspended(cluster_settings: &Directory, mailboxes: &[Mailbox]) -> bool {
    !mailboxes
        .iter()
        .any(|mailbox| cluster_state_allows_sending(cluster_settings, mailbox))
}

/// Returns whether the cluster's state allows the alerts in `mailbox` to be sent.
///
/// While an operator has put callbacks on hold, alerts wait too. Alerts about newly overdue work are an exception,
/// because the operator may have forgotten to lift the hold.
fn cluster_state_allows_sending(cluster_settings: &Directory, mailbox: &Mailbox) -> bool {
    // A cluster that was restored to rehearse a recovery has the alert channels of the production cluster.
    if cluster_settings.is_rehearsal() {
        return false;
    }
    if !cluster_settings.holds_firing() {
        return true;
    }

    // The code that composes incident notices has already taken the hold into account.
    let message = mailbox.message.as_ref();
    let is_incident_notice = message.is_some_and(|message| message.notice().is_some());
    is_incident_notice || reports_overdue_work_since(mailbox, cluster_settings.firing_held_ms)
}

/// Whether the mailbox's composed message, or its pending events, report overdue work and have an event after
/// `since_ms`. If `since_ms` is `None`, events of any age count.
fn reports_overdue_work_since(mailbox: &Mailbox, since_ms: Option<u64>) -> bool {
    let composed_events = mailbox.message.as_ref().map(|message| &message.events);
    let mut event_sets = composed_events.into_iter().chain([&mailbox.pending]);
    event_sets.any(|events| {
        let is_recent = since_ms.is_none_or(|since_ms| events.last_ms > since_ms);
        events.total_overdue() > 0 && is_recent
    })
}

/// Returns the operation that clears the send failure of an abandoned message, once that failure is old or the
/// channel's settings have changed.
fn op_to_clear_outdated_failure(cluster_settings: &Directory, mailbox: &Mailbox, at_ms: u64) -> Option<AlertOp> {
    let channel = cluster_settings.channels.get(&mailbox.id.channel_key())?;
    is_failure_outdated(mailbox, channel, at_ms).then(|| AlertOp::Close {
        mailbox: mailbox.id.clone(),
        message: None,
        at_ms,
        ending: MessageEnd::Forgotten,
    })
}

/// Makes one attempt to send the next message of the mailbox (one rule's outgoing queue for one channel), and writes
/// the result to the Raft log.
///
/// If the destination has no free slot, this only waits. The next call then has the newest message and settings.
async fn send(leader: Leader, channel_key: String, channel: Channel, mailbox: Mailbox) {
    let parts = &leader.shared.parts;
    // A panic here is reported as a fault of the node, which would otherwise look healthy and send nothing.
    let _guard = parts.failure.on_panic("sending an alert");

    let slot_request = parts.messenger.slot_request(&channel_key, &channel);
    let wait = parts.router.ask_for_slot(slot_request).await;
    if !wait.is_zero() {
        return tokio::time::sleep(wait).await;
    }

    // The caller only picks mailboxes that have a message.
    let Some(message) = &message_to_send(&mailbox, &channel, parts.trusted_clock.best_ms()) else {
        return;
    };

    let result = parts.messenger.send_with_receipt(&channel_key, &channel, message).await;
    let at_ms = parts.trusted_clock.best_ms();
    let label = if result.is_ok() { "sent" } else { "failed" };
    parts.metrics.alert_messages.inc(label);

    let attempt = SendAttempt {
        channel_key: &channel_key,
        channel: &channel,
        mailbox: &mailbox,
        message,
        at_ms,
    };
    let op = attempt.op_for_result(result);
    // If this write fails, the message stays in the mailbox and is sent again.
    leader.propose(op).await;
}

/// A finished attempt to send the alert `message` from `mailbox`.
struct SendAttempt<'a> {
    channel_key: &'a str,
    channel: &'a Channel,
    mailbox: &'a Mailbox,
    message: &'a AlertMessage,
    /// When the attempt ended.
    at_ms: u64,
}

impl SendAttempt<'_> {
    /// Returns the Raft log operation that records the attempt's `result`. Also logs failures and recoveries for the
    /// operator.
    fn op_for_result(&self, result: Result<Receipt, NotSent>) -> AlertOp {
        match result {
            Ok(receipt) if receipt.is_partial => self.op_for_partial_delivery(receipt.reply),
            Ok(_) => self.op_for_delivery(),
            Err(error) => self.op_for_failure(error),
        }
    }

    /// Returns the operation that marks the message or its page as sent. Logs if this ends a failure of the channel.
    fn op_for_delivery(&self) -> AlertOp {
        if self.mailbox.failure.is_some() {
            let rule = self.message.rule.as_str();
            tracing::info!(channel = self.channel_key, rule, "an alert channel works again");
        }

        if self.channel.kind == ChannelKind::Pagerduty
            && self.message.notice().is_some()
            && let Some(key) = self.mailbox.next_page_unless_last()
        {
            return AlertOp::Shared(SharedOp::PageSent {
                mailbox: self.mailbox.id.clone(),
                message: self.message.id,
                key,
            });
        }
        AlertOp::Sent {
            mailbox: self.mailbox.id.clone(),
            message: self.message.id,
            at_ms: self.at_ms,
        }
    }

    /// Returns the operation for a mail that has reached only some recipients. It is not retried, because those would
    /// get it twice. The mail server's `reply` is stored as a failure, so that the channel is shown as failing.
    fn op_for_partial_delivery(&self, reply: String) -> AlertOp {
        tracing::warn!(
            channel = self.channel_key,
            rule = self.message.rule.as_str(),
            reply,
            "the mail server refused some recipients of an alert"
        );

        // The refusal is no lasting fault of the channel, and does not continue an earlier series of failures.
        let error = NotSent::transient(reply);
        let previous_failure = None;
        let failure = failure_record(previous_failure, self.channel, error, self.at_ms);
        self.op_to_close_message(MessageEnd::Partly(failure))
    }

    /// Returns the operation that records a failed attempt, and either schedules a retry or gives the message up.
    fn op_for_failure(&self, error: NotSent) -> AlertOp {
        let rule = self.message.rule.as_str();
        let (failure, reason_to_give_up) = assess_failure(self.mailbox, self.channel, error, self.at_ms);

        if let Some(reason) = reason_to_give_up {
            tracing::warn!(
                channel = self.channel_key,
                rule,
                cause = failure.cause.as_str(),
                "cannot send an alert; later ones no longer wait for it"
            );
            return self.op_to_close_message(reason);
        }

        log_retry(self.channel_key, rule, &failure);
        AlertOp::NotSent {
            mailbox: self.mailbox.id.clone(),
            message: self.message.id,
            failure,
        }
    }

    /// Returns the operation that takes the message out of its mailbox, although it was not fully delivered.
    fn op_to_close_message(&self, ending: MessageEnd) -> AlertOp {
        AlertOp::Close {
            mailbox: self.mailbox.id.clone(),
            message: Some(self.message.id),
            at_ms: self.at_ms,
            ending,
        }
    }
}

/// Logs that a message will be retried, ever more rarely while its channel keeps failing.
fn log_retry(channel_key: &str, rule: &str, failure: &SendFailure) {
    let attempts = failure.attempts;
    let cause = failure.cause.as_str();
    if attempts.is_power_of_two() {
        tracing::warn!(
            channel = channel_key,
            rule,
            attempts,
            cause,
            "cannot send an alert; retrying"
        );
    }
}
