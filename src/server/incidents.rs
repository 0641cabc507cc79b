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
use crate::v1::health::gather;
use xcron_cluster::router::{Consistency, Failed, KnownDirectory};
use xcron_core::directory::Directory;
use xcron_core::features::alerts::event::excerpt;
use xcron_core::features::alerts::incidents::{Evidence, IncidentUpdate, Notice, Observations};
use xcron_core::features::alerts::rows::MailboxId;
use xcron_core::features::alerts::rule::Rule;
use xcron_core::features::alerts::rules::rule_id;
use xcron_core::features::alerts::shared::SharedOp;
use xcron_core::flow::parts_of;
use xcron_core::release::Feature;
use xcron_types::health::HealthFinding;
use xcron_types::id::{Namespace, NodeId, TaskId};

mod isolation;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL: Duration = Duration::from_secs(15);
/// While events keep arriving, reviews are at least this far apart, because each reads the whole health report.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel that gets incidents from a rule.
struct Subscription<'d> {
    mailbox: MailboxId,
    rule_name: &'d str,
    rule: &'d Rule,
}

fn subscriptions(directory: &Directory) -> Vec<Subscription<'_>> {
    // A rehearsal has the channels of the production cluster.
    if directory.is_rehearsal() {
        return Vec::new();
    }

    let mut found = Vec::new();
    for (key, rule) in &directory.rules {
        let (namespace, rule_name) = parts_of(key);
        for channel in &rule.channels {
            let mailbox = MailboxId {
                namespace: namespace.to_owned(),
                channel: channel.clone(),
                rule: rule_id(key, rule),
            };
            let channel = directory.channels.get(&mailbox.channel_key());
            if channel.is_some_and(|channel| rule.sends_incidents(channel.kind)) {
                found.push(Subscription {
                    mailbox,
                    rule_name,
                    rule,
                });
            }
        }
    }
    found
}

/// Reviews incidents, and reports a lost majority, until the future is dropped. Sets no timer while no rule needs that.
pub(crate) async fn run(api: &ApiState, node: NodeId, mut directory: KnownDirectory) -> Infallible {
    let has_subscriptions = |known: &Option<std::sync::Arc<Directory>>| {
        (known.as_ref()).is_some_and(|directory| !subscriptions(directory).is_empty())
    };

    loop {
        if directory.wait_for(has_subscriptions).await.is_err() {
            return std::future::pending().await;
        }
        tokio::select! {
            biased;
            _ = async { directory.wait_for(|known| !has_subscriptions(known)).await.is_ok() } => {}
            never = Box::pin(keep_reviewing(api)) => match never {},
            never = Box::pin(isolation::watch(api, node)) => match never {},
        }
    }
}

async fn keep_reviewing(api: &ApiState) -> Infallible {
    let mut next_review = api.clock.monotonic();
    let mut next_for_events = api.clock.monotonic();
    loop {
        sleep(POLL_INTERVAL).await;
        let now = api.clock.monotonic();
        let is_for_events = (now >= next_for_events || api.test_clock.is_some()) && has_new_events(api);
        if !is_for_events && now < next_review {
            continue;
        }

        review(api).await;
        next_review = api.clock.monotonic() + REVIEW_INTERVAL;
        if is_for_events {
            next_for_events = api.clock.monotonic() + BUSY_INTERVAL;
        }
    }
}

fn has_new_events(api: &ApiState) -> bool {
    let Some(directory) = api.directory.known().filter(|directory| !directory.holds_firing()) else {
        return false;
    };
    let subscriptions = subscriptions(&directory);
    let mut mailboxes = (subscriptions.iter()).filter_map(|own| api.alerts.led_mailbox(&own.mailbox));
    mailboxes.any(|(mailbox, _)| mailbox.message.is_none() && !mailbox.pending.is_empty())
}

/// Reviews every mailbox that this node is responsible for.
pub(crate) async fn review(api: &ApiState) {
    match &api.test_clock {
        Some(clock) => clock.between_advances(review_all(api)).await,
        None => review_all(api).await,
    }
}

async fn review_all(api: &ApiState) {
    let Some(directory) = api.directory.known() else {
        return;
    };
    if !api.tasks.supports(Feature::Incidents) {
        return;
    }

    // Events are taken before the report is read, so that the report is at least as new as they are.
    let mut own = Vec::new();
    let mut takes = Vec::new();
    for subscription in subscriptions(&directory) {
        let id = &subscription.mailbox;
        let led = api.alerts.led_mailbox(id);
        let Some((mailbox, _)) = led.filter(|(mailbox, _)| mailbox.message.is_none()) else {
            continue;
        };

        if !mailbox.pending.is_empty() && !directory.holds_firing() {
            takes.push(
                api.alerts
                    .edit_incidents(&id.namespace, SharedOp::TakeEvents(id.clone())),
            );
        }
        own.push(subscription);
    }
    join_all(takes).await;

    let review = Review {
        api,
        directory: &directory,
        reports: Default::default(),
    };
    for subscription in &own {
        review.of_mailbox(subscription).await;
    }
}

struct Review<'a> {
    api: &'a ApiState,
    directory: &'a Directory,
    /// The findings as teams see them, and as operators do. Each report is read at most once.
    reports: [OnceCell<Vec<HealthFinding>>; 2],
}

impl Review<'_> {
    async fn of_mailbox(
        &self,
        Subscription {
            mailbox: id,
            rule_name,
            rule,
        }: &Subscription<'_>,
    ) {
        let api = self.api;
        let sees_cluster = rule.covers_cluster(&id.namespace);
        let findings = self.findings(sees_cluster).await;
        let absent_nodes = absent_nodes(api, sees_cluster).await;
        let Some((mailbox, stored)) = api.alerts.led_mailbox(id) else {
            return;
        };

        let mut evidence = Evidence::new(id, rule_name, rule, self.directory, findings);
        evidence.absent_nodes = &absent_nodes;
        let mut seen = stored.observe(&evidence);
        self.read_tasks(id, &mut seen).await;

        let mut log = stored.clone();
        let mut notice = log.review(seen, &mailbox, rule.digest_ms, api.clock.wall_ms());
        if let Some(notice) = &mut notice {
            self.read_responses(id, notice).await;
        }

        // If the write fails, the next review comes to the same conclusions.
        if notice.is_some() || log != stored {
            let update = IncidentUpdate::new(id.clone(), log, notice.as_ref());
            let op = SharedOp::UpdateIncidents(Box::new(update));
            api.alerts.edit_incidents(&id.namespace, op).await;
        }
    }

    async fn findings(&self, sees_cluster: bool) -> &[HealthFinding] {
        let read = async || {
            Box::pin(gather(self.api, None, sees_cluster, UrlVisibility::Masked))
                .await
                .findings
        };
        self.reports[usize::from(sees_cluster)].get_or_init(read).await
    }

    async fn read_tasks(&self, mailbox: &MailboxId, seen: &mut Observations) {
        let ids = seen.tasks().into_iter().filter_map(|id| task_id(mailbox, &id));
        let reads: Vec<_> = ids
            .map(|id| timeout(READ_TIMEOUT, self.api.tasks.read(id, Consistency::Linearizable)))
            .collect();

        for read in join_all(reads).await {
            match read {
                Ok(Ok(view)) => seen.add_task(&view, mailbox.rule, self.api.clock.wall_ms()),
                // The task was deleted.
                Ok(Err(Failed::Rejected(_))) => {}
                _ => seen.add_unread_task(),
            }
        }
    }

    /// Adds what the receivers have responded. The notice is sent without the responses that cannot be read.
    async fn read_responses(&self, mailbox: &MailboxId, notice: &mut Notice) {
        let mut reads = Vec::new();
        for entry in notice.detailed_entries() {
            let Some(id) = entry.failing_task().and_then(|id| task_id(mailbox, id)) else {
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

fn task_id(mailbox: &MailboxId, id: &str) -> Option<TaskId> {
    let namespace = Namespace::parse(&mailbox.namespace).ok()?;
    Some(TaskId::parse(id).ok()?.within(&namespace))
}

/// The id and the address of each node that does not respond, including those that gossip has forgotten but that still
/// hold replicas. An address is empty if it is unknown, or if the rule is a team's.
async fn absent_nodes(api: &ApiState, sees_cluster: bool) -> Vec<(String, String)> {
    let observed = api.cluster.observe().await;
    let status = &observed.status;

    let mut absent = Vec::new();
    for id in status.node_ids() {
        let address = match status.nodes.iter().find(|node| node.id == *id) {
            Some(node) if node.responds => continue,
            Some(node) if sees_cluster => node.peer.clone(),
            _ => String::new(),
        };
        absent.push((id.clone(), address));
    }
    absent
}
