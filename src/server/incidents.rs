//! Reviews the incidents of the alert rules whose home group this node leads (`core/features/alerts/incidents.rs`).
//!
//! This is the one path from the health report to people, so a new finding needs no alert code. A review only queues
//! its notice in the mailbox, from which `fire/features/alerts/send.rs` sends it.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use crate::ApiState;
use crate::auth::url_visibility::UrlVisibility;
use crate::v1::health::build_health_report;
use xcron_cluster::router::{Consistency, Failed, KnownDirectory};
use xcron_core::directory::Directory;
use xcron_core::features::alerts::channel::{ChannelKind, render};
use xcron_core::features::alerts::event::excerpt;
use xcron_core::features::alerts::incidents::{Evidence, IncidentLog, IncidentUpdate, Notice, Observations};
use xcron_core::features::alerts::paging::gets_pages;
use xcron_core::features::alerts::rows::{Mailbox, MailboxId};
use xcron_core::features::alerts::rule::Rule;
use xcron_core::features::alerts::rules::rule_id;
use xcron_core::features::alerts::shared::SharedOp;
use xcron_core::features::alerts::successes::{Successes, targets_of};
use xcron_core::features::overdue::assess::has_overdue_work;
use xcron_core::flow::parts_of;
use xcron_types::health::HealthFinding;
use xcron_types::id::{Namespace, NodeId, TaskId};

mod isolation;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL: Duration = Duration::from_secs(15);
/// While events keep arriving, reviews are at least this far apart, because each reads the whole health report.
const EARLY_REVIEW_INTERVAL: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel that gets incidents from a rule.
struct Subscription<'d> {
    /// Identifies the stored queue of the rule's events and messages for the channel.
    mailbox_id: MailboxId,
    rule_name: &'d str,
    rule: &'d Rule,
}

/// Lists the pairs of an alert rule and a channel in which the rule sends incidents. An incident groups the events
/// that have one cause. Channels that get plain digests of events are left out.
fn subscriptions(directory: &Directory) -> Vec<Subscription<'_>> {
    // A cluster that was restored as a rehearsal has copies of the production channels, and must not send to them.
    if directory.is_rehearsal() {
        return Vec::new();
    }

    let mut subscriptions = Vec::new();
    for (key, rule) in &directory.rules {
        let (namespace, rule_name) = parts_of(key);
        for channel_name in &rule.channels {
            let mailbox_id = MailboxId {
                namespace: namespace.to_owned(),
                channel: channel_name.clone(),
                rule: rule_id(key, rule),
            };
            let channel = directory.channels.get(&mailbox_id.channel_key());
            if channel.is_some_and(|channel| rule.sends_incidents(channel.kind)) {
                subscriptions.push(Subscription {
                    mailbox_id,
                    rule_name,
                    rule,
                });
            }
        }
    }
    subscriptions
}

/// Runs the two polling loops that notify people: one reviews incidents, and the other reports a lost Raft majority.
///
/// The loops run only while there is a subscription, that is, while an alert rule sends incidents to a channel.
/// `directory` watches the cluster's replicated settings, which include those rules.
pub(crate) async fn run(api: &ApiState, node: NodeId, mut directory: KnownDirectory) -> Infallible {
    let has_subscriptions = |known: &Option<std::sync::Arc<Directory>>| {
        (known.as_ref()).is_some_and(|directory| !subscriptions(directory).is_empty())
    };

    loop {
        // The wait fails only if the sender is gone, so that the directory can no longer change.
        if directory.wait_for(has_subscriptions).await.is_err() {
            std::future::pending::<!>().await;
        }

        let last_subscription_removed = async {
            // Discard the result, because it holds a read lock on the directory.
            drop(directory.wait_for(|known| !has_subscriptions(known)).await);
        };
        // Both loops are endless, and are dropped when the last subscription is removed.
        tokio::select! {
            biased;
            () = last_subscription_removed => {}
            never = Box::pin(keep_reviewing(api)) => match never {},
            never = Box::pin(isolation::watch(api, node)) => match never {},
        }
    }
}

/// Reviews the incidents of the alert rules at a fixed interval, and sooner when new events, such as failures, arrive.
async fn keep_reviewing(api: &ApiState) -> Infallible {
    let mut next_review = api.clock.monotonic();
    let mut next_early_review = api.clock.monotonic();
    loop {
        sleep(POLL_INTERVAL).await;
        let now = api.clock.monotonic();

        // Early reviews are rate-limited, except on a node with a test clock.
        let may_review_early = now >= next_early_review || api.test_clock.is_some();
        let is_early_review = may_review_early && has_new_events(api);
        let is_regular_review_due = now >= next_review;
        if !is_early_review && !is_regular_review_due {
            continue;
        }

        review(api).await;
        next_review = api.clock.monotonic() + REVIEW_INTERVAL;
        if is_early_review {
            next_early_review = api.clock.monotonic() + EARLY_REVIEW_INTERVAL;
        }
    }
}

fn has_new_events(api: &ApiState) -> bool {
    let Some(directory) = api.directory.known().filter(|directory| !directory.holds_firing()) else {
        return false;
    };
    let subscriptions = subscriptions(&directory);
    let mut mailboxes =
        (subscriptions.iter()).filter_map(|subscription| api.alerts.led_mailbox(&subscription.mailbox_id));
    mailboxes.any(|(mailbox, _)| mailbox.message.is_none() && !mailbox.pending.is_empty())
}

/// Reviews every mailbox that this node is responsible for.
pub(crate) async fn review(api: &ApiState) {
    match &api.test_clock {
        Some(clock) => clock.between_advances(review_all(api)).await,
        None => review_all(api).await,
    }
}

/// Reviews each mailbox that this node is responsible for: updates its incidents from the cluster's health, and queues
/// a notice if one is due.
///
/// A mailbox queues the events of one subscription, which is one alert rule paired with one channel.
async fn review_all(api: &ApiState) {
    let Some(directory) = api.directory.known() else {
        return;
    };

    let mailboxes = mailboxes_ready_for_review(api, &directory);

    // New events, such as failed runs, wait in the mailbox while all runs are on hold, as after a restore. The review
    // still takes place, so that problems in the health report are not missed.
    let are_runs_on_hold = directory.holds_firing();
    if !are_runs_on_hold {
        // Move the events before the review reads the health report, so that the report is at least as new as they are.
        move_pending_events_to_incidents(api, &mailboxes).await;
    }

    let review = Review::new(api, &directory);
    for mailbox in &mailboxes {
        review.review_mailbox(&mailbox.subscription).await;
    }
}

/// A mailbox that this node can review now.
struct ReadyMailbox<'d> {
    subscription: Subscription<'d>,
    has_pending_events: bool,
}

/// Lists the mailboxes whose Raft group this node leads, and that have room for a new message.
fn mailboxes_ready_for_review<'d>(api: &ApiState, directory: &'d Directory) -> Vec<ReadyMailbox<'d>> {
    let mut ready = Vec::new();
    for subscription in subscriptions(directory) {
        let Some((mailbox, _incidents)) = api.alerts.led_mailbox(&subscription.mailbox_id) else {
            // This node does not lead the mailbox's Raft group, or cannot read its store.
            continue;
        };

        // A mailbox holds one message at a time, so the previous one must be sent first.
        if mailbox.message.is_none() {
            ready.push(ReadyMailbox {
                subscription,
                has_pending_events: !mailbox.pending.is_empty(),
            });
        }
    }
    ready
}

/// Moves the pending events of each mailbox to its stored incidents, where the next review finds them.
async fn move_pending_events_to_incidents(api: &ApiState, mailboxes: &[ReadyMailbox<'_>]) {
    let mut writes = Vec::new();
    for mailbox in mailboxes {
        if mailbox.has_pending_events {
            let id = &mailbox.subscription.mailbox_id;
            let raft_op = SharedOp::TakeEvents(id.clone());
            writes.push(api.alerts.edit_incidents(&id.namespace, raft_op));
        }
    }
    join_all(writes).await;
}

struct Review<'a> {
    api: &'a ApiState,
    directory: &'a Directory,
    /// The findings of the health report with only those cluster problems that stop tasks. Read on first use.
    team_findings: OnceCell<Vec<HealthFinding>>,
    /// The findings including all problems of the cluster and its nodes. Read on first use.
    operator_findings: OnceCell<Vec<HealthFinding>>,
    /// The latest successes at the targets of those findings. Read on first use.
    successes: OnceCell<Successes>,
}

/// The state of the cluster, with only the details that one alert rule may report.
struct VisibleHealth<'a> {
    findings: &'a [HealthFinding],
    /// The id and the address of each node that does not respond.
    absent_nodes: Vec<(String, String)>,
}

impl<'a> Review<'a> {
    fn new(api: &'a ApiState, directory: &'a Directory) -> Self {
        Self {
            api,
            directory,
            team_findings: OnceCell::new(),
            operator_findings: OnceCell::new(),
            successes: OnceCell::new(),
        }
    }

    /// Brings a subscription's incidents up to date with the cluster's health, and queues a notice if one is due.
    ///
    /// A subscription pairs an alert rule with a channel, such as a chat room. Its mailbox stores the incidents and the
    /// unsent notices. An incident is one cause of trouble, such as a failing task.
    async fn review_mailbox(&self, subscription: &Subscription<'_>) {
        let Subscription { mailbox_id, rule, .. } = subscription;
        let api = self.api;

        let health = self.health_visible_to(subscription).await;
        // Only the leader of the mailbox's Raft group may review it.
        let Some((mailbox, old_incidents)) = api.alerts.led_mailbox(mailbox_id) else {
            // This node no longer leads the mailbox's Raft group, or cannot read its store.
            return;
        };
        let observations = self.collect_observations(subscription, &old_incidents, &health).await;

        // `IncidentLog::review` updates the incidents in place, and returns a notice for the channel if one is due.
        let mut new_incidents = old_incidents.clone();
        let mut notice = new_incidents.review(observations, &mailbox, rule.digest_ms, api.clock.wall_ms());
        if let Some(notice) = &mut notice {
            self.add_receiver_responses(notice).await;
            self.add_unsent_titles(mailbox_id, notice).await;
        }

        // A failed write needs no handling, because the next review comes to the same conclusions.
        if notice.is_some() || new_incidents != old_incidents {
            let update = IncidentUpdate::new(mailbox_id.clone(), new_incidents, notice.as_ref());
            let raft_op = match &notice {
                Some(notice) if self.keeps_pages(&mailbox) => update.into_op_with_pages(notice, &mailbox),
                _ => update.into_op(notice.as_ref()),
            };
            api.alerts.edit_incidents(&mailbox_id.namespace, raft_op).await;
        }
    }

    /// Whether the mailbox's notices come with pages.
    fn keeps_pages(&self, mailbox: &Mailbox) -> bool {
        let channel = self.directory.channels.get(&mailbox.id.channel_key());
        channel.is_some_and(|channel| gets_pages(channel.kind))
    }

    /// Reads the cluster's health. Only a rule that covers the whole cluster gets the details about its nodes.
    async fn health_visible_to(&self, subscription: &Subscription<'_>) -> VisibleHealth<'_> {
        let covers_cluster = subscription.rule.covers_cluster(&subscription.mailbox_id.namespace);
        let findings = self.findings(covers_cluster).await;
        let absent_nodes = absent_nodes(self.api, covers_cluster).await;
        VisibleHealth { findings, absent_nodes }
    }

    /// Collects what is currently known about each incident. The sources are the health report's findings, the new
    /// events that `incidents` has recorded, and the state of the incident's task.
    async fn collect_observations(
        &self,
        subscription: &Subscription<'_>,
        incidents: &IncidentLog,
        health: &VisibleHealth<'_>,
    ) -> Observations {
        let Subscription {
            mailbox_id,
            rule_name,
            rule,
        } = subscription;

        let read_successes = || self.api.cluster.successes(targets_of(health.findings));
        let mut evidence = Evidence::new(mailbox_id, rule_name, rule, self.directory, health.findings);
        evidence.absent_nodes = &health.absent_nodes;
        evidence.successes = Some(self.successes.get_or_init(read_successes).await);
        evidence.now_ms = self.api.clock.wall_ms();

        let mut observations = incidents.observe(&evidence);
        self.add_task_states(mailbox_id, &mut observations).await;
        observations
    }

    /// Returns the findings of the health report for all namespaces. An operator gets all of the cluster's problems,
    /// and a team only those that stop tasks.
    ///
    /// The report is costly, so each of the two variants is built at most once per review.
    async fn findings(&self, is_for_operator: bool) -> &[HealthFinding] {
        let cache = if is_for_operator {
            &self.operator_findings
        } else {
            &self.team_findings
        };

        let read = async || {
            let only_namespace = None;
            let report = Box::pin(build_health_report(
                self.api,
                only_namespace,
                is_for_operator,
                UrlVisibility::Masked,
            ))
            .await;
            report.findings
        };
        cache.get_or_init(read).await
    }

    /// Reads each task that has an incident, and adds its current state to `observations`. The state shows whether the
    /// task has recovered.
    async fn add_task_states(&self, mailbox: &MailboxId, observations: &mut Observations) {
        let ids = observations
            .tasks_to_read()
            .into_iter()
            .filter_map(|(namespace, id)| task_id(namespace, id));
        let reads: Vec<_> = ids
            .map(|id| timeout(READ_TIMEOUT, self.api.tasks.read(id, Consistency::Linearizable)))
            .collect();

        for read in join_all(reads).await {
            match read {
                Ok(Ok(view)) => {
                    let now_ms = self.api.clock.wall_ms();
                    observations.add_task(&view, mailbox.rule, now_ms, || has_overdue_work(&view, now_ms));
                }
                // The task was deleted, so it has no state that could keep its incident open.
                Ok(Err(Failed::Rejected(_))) => {}
                // The read has failed or timed out, so the task may still be in trouble. This marks all of
                // `observations` as incomplete, so that missing information does not end an incident.
                _ => observations.add_unread_task(),
            }
        }
    }

    /// Adds the receiver's latest response to each entry of `notice` that describes a failing task. The notice is sent
    /// without the responses that cannot be read.
    async fn add_receiver_responses(&self, notice: &mut Notice) {
        let mut reads = Vec::new();
        for entry in notice.detailed_entries() {
            let finding = entry.failing_finding();
            let Some(id) = finding.and_then(|finding| task_id(finding.namespace.as_ref()?, finding.task.as_ref()?))
            else {
                continue;
            };
            reads.push(async move {
                if let Ok(Some(response)) = timeout(READ_TIMEOUT, self.last_response(id)).await {
                    entry.set_response(response);
                }
            });
        }
        join_all(reads).await;
    }

    /// Quotes to the operator what a team's failing channel has missed, because that work may have left the health report
    /// before the operator's rule took over.
    async fn add_unsent_titles(&self, mailbox: &MailboxId, notice: &mut Notice) {
        for entry in notice.detailed_entries() {
            if let Some((namespace, rule)) = entry.newly_unheard_rule()
                && namespace != mailbox.namespace
                && let Ok(Ok(messages)) = timeout(READ_TIMEOUT, self.api.alerts.messages(namespace, rule)).await
                && let Some(unsent) = messages.iter().find(|kept| kept.sent_ms.is_none())
            {
                // Mail has no escapes. The notice gets those of its own channel later.
                let title = render(&unsent.message, ChannelKind::Email, None).title;
                entry.set_response(format!("Not delivered: {title}"));
            }
        }
    }

    /// The response to the latest attempt of a task that has not succeeded.
    async fn last_response(&self, id: TaskId) -> Option<String> {
        const RUNS_SEARCHED: usize = 8;
        let history = self.api.tasks.history(id, u64::MAX, RUNS_SEARCHED).await.ok()?;

        let waiting = history.open.iter().filter(|run| !run.live.is_running());
        let failed = history.ended.fires.iter().filter(|run| run.outcome.is_undone());
        let runs = waiting.map(|run| &run.attempts).chain(failed.map(|run| &run.attempts));
        let mut attempts = runs.flat_map(|attempts| attempts.iter().rev());
        attempts.find_map(|attempt| history.detail(attempt)).map(excerpt)
    }
}

fn task_id(namespace: &str, id: &str) -> Option<TaskId> {
    let namespace = Namespace::parse(namespace).ok()?;
    Some(TaskId::parse(id).ok()?.within(&namespace))
}

/// Returns the id and the address of each node that does not respond. The address is empty if it is unknown, or if
/// `shows_addresses` is false.
async fn absent_nodes(api: &ApiState, shows_addresses: bool) -> Vec<(String, String)> {
    let observed = api.cluster.observe().await;
    let status = &observed.status;

    let mut absent = Vec::new();
    for id in status.node_ids() {
        let address = match status.nodes.iter().find(|node| node.id == *id) {
            Some(node) if node.responds => continue,
            Some(node) if shows_addresses => node.peer.clone(),
            // `None` is a node that is no longer in the member list, but still holds replicas.
            Some(_) | None => String::new(),
        };
        absent.push((id.clone(), address));
    }
    absent
}
