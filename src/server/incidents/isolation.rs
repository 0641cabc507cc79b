//! Tells people directly when the group that sends their alerts has no leader, as after the loss of a majority.
//!
//! Nothing can be stored then, so the state is in memory, and the channels are those that this node knew last. Of the
//! nodes that reach each other, only the one with the lowest id sends. Both sides of a partition can therefore send.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::ApiState;
use crate::incidents::{Subscription, subscriptions};
use crate::v1::channels::wait_for_shared_slot;
use xcron_core::directory::Directory;
use xcron_core::features::alerts::message::{AlertMessage, EventDigest};
use xcron_core::features::alerts::paging::{IncidentPage, PageState};
use xcron_types::cluster::ClusterStatus;
use xcron_types::id::{FireId, GroupId, NodeHex, NodeId, TaskKey};
use xcron_types::instant::duration;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the group must lack a leader. An election, or the start of a cluster, takes less.
const WAIT: Duration = Duration::from_mins(1);
/// The pause after a message that a channel has not taken.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// The number of times in a row that a message is tried before it waits for the next update.
const ATTEMPTS_MAX: u32 = 3;

/// The time during which one channel's home group has had no leader. All times are on the monotonic clock.
struct Outage {
    since: Duration,
    next_message: Duration,
    is_announced: bool,
    failures: u32,
}

impl Outage {
    fn begin(now: Duration) -> Self {
        Self {
            since: now,
            next_message: now + WAIT,
            is_announced: false,
            failures: 0,
        }
    }

    /// Plans the next message: soon after a failure, and otherwise at the intervals of any other incident.
    fn note_attempt(&mut self, is_sent: bool, now: Duration) {
        self.is_announced |= is_sent;
        // After `ATTEMPTS_MAX` failures the count wraps to 0, so that the next attempt waits for the regular update.
        self.failures = if is_sent { 0 } else { (self.failures + 1) % ATTEMPTS_MAX };

        let update_interval =
            (3 * now.saturating_sub(self.since)).clamp(Duration::from_hours(1), Duration::from_hours(24));
        self.next_message = now
            + if self.failures > 0 {
                RETRY_INTERVAL
            } else {
                update_interval
            };
    }
}

/// Tells the alert channels when the group that sends their alerts has lost its leader, and when it has one again.
pub(super) async fn watch(api: &ApiState, node: NodeId) -> Infallible {
    let mut outages = BTreeMap::<String, Outage>::new();
    loop {
        sleep(POLL_INTERVAL).await;
        let is_ready = api.readiness.borrow().reason().is_none();
        if is_ready && outages.is_empty() {
            continue;
        }

        if let Some(directory) = api.directory.known() {
            outages = update_outages(api, node, &directory, outages).await;
        }
    }
}

/// What this node knows at one check for Raft groups without a leader.
struct LeaderCheck<'a> {
    api: &'a ApiState,
    node: NodeId,
    directory: &'a Directory,
    status: &'a ClusterStatus,
    now: Duration,
}

/// Checks all alert channels concurrently for an outage, and notifies them if needed. A channel has an outage while the
/// Raft group that sends its alerts has no leader.
///
/// Takes the outages of the previous check, and returns the current ones. Both maps are indexed by channel key.
async fn update_outages(
    api: &ApiState,
    node: NodeId,
    directory: &Directory,
    mut previous_outages: BTreeMap<String, Outage>,
) -> BTreeMap<String, Outage> {
    let observed = api.cluster.observe().await;
    let check = &LeaderCheck {
        api,
        node,
        directory,
        status: &observed.status,
        now: api.clock.monotonic(),
    };

    let mut channel_checks = Vec::new();
    for (channel_key, subscription) in one_subscription_per_channel(directory) {
        let previous = previous_outages.remove(&channel_key);
        channel_checks.push(async move {
            let outage = check_and_notify_channel(check, &subscription, previous).await;
            (channel_key, outage)
        });
    }

    let mut current_outages = BTreeMap::new();
    for (channel_key, outage) in join_all(channel_checks).await {
        if let Some(outage) = outage {
            current_outages.insert(channel_key, outage);
        }
    }
    current_outages
}

/// Picks one subscription for each channel, by channel key, so that a channel gets one message however many rules name
/// it. Prefers a rule that covers the cluster, because its message has more details.
fn one_subscription_per_channel(directory: &Directory) -> BTreeMap<String, Subscription<'_>> {
    // The preferred rules sort last, so they replace the others in the map.
    let mut all_subscriptions = subscriptions(directory);
    all_subscriptions.sort_by_key(|subscription| subscription.rule.covers_cluster(&subscription.mailbox_id.namespace));
    all_subscriptions
        .into_iter()
        .map(|subscription| (subscription.mailbox_id.channel_key(), subscription))
        .collect()
}

/// Checks whether the Raft group that sends one channel's alerts has a leader, and sends the channel an alarm or an
/// all-clear if one is due.
///
/// `previous` is the outage that the last check found. Returns the ongoing outage, or `None` if the group has a leader.
async fn check_and_notify_channel(
    check: &LeaderCheck<'_>,
    subscription: &Subscription<'_>,
    previous: Option<Outage>,
) -> Option<Outage> {
    let LeaderCheck {
        api,
        node,
        directory,
        status,
        now,
    } = *check;

    let home_group = api.alerts.home_group(&subscription.mailbox_id.namespace);
    if has_leader(status, home_group) {
        // Only a channel that has heard of the outage needs the all-clear.
        if let Some(outage) = previous
            && outage.is_announced
        {
            let text = all_clear_text(now.saturating_sub(outage.since));
            // Only this message resolves a pager's alert, so a failed one is repeated.
            for _ in 0..ATTEMPTS_MAX {
                if send_outage_notice(api, directory, subscription, text.clone(), PageState::Resolved).await {
                    break;
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
        return None;
    }

    let mut outage = previous.unwrap_or_else(|| Outage::begin(now));
    if now >= outage.next_message && is_designated_sender(node, status) {
        let text = alarm_text(status, subscription, now.saturating_sub(outage.since));
        let is_sent = send_outage_notice(api, directory, subscription, text, PageState::Open).await;
        outage.note_attempt(is_sent, now);
    }
    Some(outage)
}

fn has_leader(status: &ClusterStatus, group: Option<GroupId>) -> bool {
    let mut groups = status.groups.iter();
    groups.any(|known| Some(GroupId(known.group)) == group && known.leader.is_some())
}

/// Whether this node has the lowest id among those that respond. Only that node sends, to avoid duplicate alarms.
fn is_designated_sender(own: NodeId, status: &ClusterStatus) -> bool {
    let responding = status.nodes.iter().filter(|node| node.responds);
    responding
        .min_by_key(|node| &node.id)
        .is_none_or(|node| node.id == NodeHex(own).to_string())
}

/// Returns the text of the alarm about a lost Raft majority. It has details about the nodes only if the subscription's
/// rule covers the cluster's problems.
fn alarm_text(status: &ClusterStatus, subscription: &Subscription<'_>, outage_duration: Duration) -> String {
    let responding = status.nodes.iter().filter(|node| node.responds).count();
    let mut text = format!(
        "xcron: the cluster has lost its majority, as far as one node can see\n\n\
         For {}, this node has found no leader for some tasks, or for their alerts. If the other nodes are down, those \
         tasks do not run. If only this node is cut off, the others carry on.",
        minutes(outage_duration)
    );

    if subscription.rule.covers_cluster(&subscription.mailbox_id.namespace) {
        let total = status.node_ids().len();
        let mut lines = vec![format!("\nNodes that respond: {responding} of {total}")];
        lines.extend(status.problems.iter().cloned());
        text = format!(
            "{text}\n{}\n\nRun on each machine: xcron cluster status",
            lines.join("\n")
        );
    }
    text
}

fn all_clear_text(age: Duration) -> String {
    format!(
        "xcron: resolved: the cluster has a majority again\n\nThis node found no leader for {}. Work that is late \
         because of that is reported separately.",
        minutes(age)
    )
}

fn minutes(age: Duration) -> String {
    duration(age.as_secs() / 60 * 60_000)
}

/// Sends `text`, an alarm or an all-clear about the cluster's majority, to the subscription's channel. Returns whether
/// the channel has accepted it. `state` is open for an alarm, and resolved for an all-clear.
///
/// Without a majority the message cannot be stored in a queue, so it is sent directly, in a single attempt.
async fn send_outage_notice(
    api: &ApiState,
    directory: &Directory,
    subscription: &Subscription<'_>,
    text: String,
    state: PageState,
) -> bool {
    let key = subscription.mailbox_id.channel_key();
    let Some(channel) = directory.channels.get(&key) else {
        return false;
    };

    wait_for_shared_slot(api, api.channels.messenger.slot_request(&key, channel)).await;

    let now_ms = api.clock.wall_ms();
    let mut message = AlertMessage {
        id: message_id(&key, now_ms),
        namespace: subscription.mailbox_id.namespace.clone(),
        rule: subscription.rule_name.to_owned(),
        created_ms: now_ms,
        events: EventDigest::default(),
    };
    // Every node gives the page the same key, so that a pager opens one alert even if both sides of a partition send.
    let page_name = format!("{key}/{:?}/majority", subscription.mailbox_id.rule.0);
    let page = IncidentPage::untracked(&page_name, state, "the cluster has lost its majority", &text);
    let open_incidents = u64::from(state == PageState::Open);
    message.set_notice(text, open_incidents);
    message.attach_pages(&[page]);

    let sent = api.channels.messenger.send(&key, channel, &message).await;
    if let Err(failure) = &sent {
        tracing::warn!(
            channel = key,
            cause = failure.cause,
            "cannot tell a channel of the lost majority"
        );
    }
    sent.is_ok()
}

/// A message's id has the form of a run's id. An outage belongs to no run, so only the channel and the time count.
fn message_id(channel_key: &str, now_ms: u64) -> FireId {
    let revision = 0;
    let trigger = None;
    FireId::new(TaskKey::of(channel_key.as_bytes()), revision, now_ms, trigger)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_alarm_is_tried_three_times_and_a_sent_one_waits_an_hour() {
        let mut outage = Outage::begin(Duration::ZERO);

        let pauses = [false, false, false, true].map(|is_sent| {
            outage.note_attempt(is_sent, WAIT);
            outage.next_message.saturating_sub(WAIT).as_secs()
        });
        assert_eq!(pauses, [20, 20, 3_600, 3_600]);
    }
}
