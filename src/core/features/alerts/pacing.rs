//! Keeps the messages to one *destination*, such as a chat robot, within its service's rate limit.
//!
//! The channels of many namespaces may lead to one destination, and different nodes send for them. So each asks the
//! directory's leader for a slot before it sends (`cluster/router/alerts.rs`).
//!
//! Slots are evenly spaced, and the spacing leaves a margin. A new leader therefore needs none of the old one's state,
//! whereas it would allow a second burst if bursts were allowed. Times are milliseconds of a monotonic clock.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::channel::{Channel, ChannelKind};

/// A waiting channel asks again after at most this long.
const WAIT_MS_MAX: u64 = 5_000;
/// A channel loses its place in the queue if it asks this much later than it was told to.
const GRACE_MS: u64 = 4_000;
/// The spacing for webhooks and mail servers, which document no limit.
const OWN_GAP_MS: u64 = 1_000;

/// A channel's request to send one message. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRequest {
    /// A hash of what identifies the destination.
    destination: u64,
    /// A hash of the channel's key.
    channel: u64,
    /// The shortest time between two messages to the destination.
    gap_ms: u64,
}

impl SlotRequest {
    /// `key` is the channel's key in the directory. The channel's secrets must be decrypted.
    pub fn new(key: &str, channel: &Channel) -> Self {
        let key_hash = xxh3_64(key.as_bytes());
        let (destination, gap_ms) = match service_gap_ms(channel.kind) {
            Some(gap_ms) => (xxh3_64(destination_of(channel).as_bytes()), gap_ms),
            None => (key_hash, OWN_GAP_MS),
        };
        Self {
            destination,
            channel: key_hash,
            gap_ms,
        }
    }

    /// Whether other channels may have the same destination. If not, the sending node can decide alone.
    pub fn is_shared(&self) -> bool {
        self.destination != self.channel
    }
}

/// The spacing that keeps a destination below the limit of its service. `None` if the service has no known limit.
fn service_gap_ms(kind: ChannelKind) -> Option<u64> {
    match kind {
        // One message a second.
        ChannelKind::Slack => Some(1_100),
        // 20 messages a minute.
        ChannelKind::Dingtalk | ChannelKind::Wecom => Some(3_400),
        // 100 messages a minute.
        ChannelKind::Feishu => Some(650),
        // A workflow posts 25 messages in five minutes. It accepts further requests, but may never post them.
        ChannelKind::Teams => Some(12_500),
        // These two publish no fixed limit, and respond with 429 when theirs is reached.
        ChannelKind::Discord => Some(2_100),
        ChannelKind::Pagerduty => Some(550),
        ChannelKind::Webhook | ChannelKind::Email => None,
    }
}

/// The parts of a channel by which its service counts messages. Other parameters, such as a thread, do not matter.
fn destination_of(channel: &Channel) -> String {
    let Ok(url) = Url::parse(&channel.url.0) else {
        return channel.url.0.clone();
    };
    let parameter = |wanted: &str| {
        let found = url.query_pairs().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.into_owned())
    };

    let robot = match channel.kind {
        ChannelKind::Dingtalk => parameter("access_token"),
        ChannelKind::Wecom => parameter("key"),
        ChannelKind::Pagerduty => channel.secret.as_ref().map(|routing_key| routing_key.0.clone()),
        _ => None,
    };
    let path = url.path().trim_end_matches('/');
    format!("{}{path} {}", channel.target, robot.unwrap_or_default())
}

/// Hands out the slots of all destinations. It holds at most one entry for each channel, and only for seconds.
#[derive(Debug, Default)]
pub struct Pacer(BTreeMap<u64, Destination>);

#[derive(Debug, Default)]
struct Destination {
    next_slot_ms: u64,
    /// The channels get their slots in this order, so that a busy one cannot starve the others.
    queue: VecDeque<WaitingChannel>,
}

#[derive(Debug)]
struct WaitingChannel {
    channel: u64,
    expires_ms: u64,
}

impl Pacer {
    /// Returns 0 if the channel may send one message now, and otherwise how long it must wait before it asks again.
    pub fn ask(&mut self, request: SlotRequest, now_ms: u64) -> u64 {
        self.0.retain(|_, destination| {
            destination.queue.retain(|waiting| now_ms < waiting.expires_ms);
            now_ms < destination.next_slot_ms || !destination.queue.is_empty()
        });

        let Destination { next_slot_ms, queue } = self.0.entry(request.destination).or_default();
        let place = queue.iter().position(|waiting| waiting.channel == request.channel);
        let ahead = place.unwrap_or(queue.len()) as u64;
        let wait_ms = (next_slot_ms.saturating_sub(now_ms) + ahead * request.gap_ms).min(WAIT_MS_MAX);

        if wait_ms == 0 {
            queue.pop_front();
            *next_slot_ms = now_ms + request.gap_ms;
            return 0;
        }

        let waiting = WaitingChannel {
            channel: request.channel,
            expires_ms: now_ms + wait_ms + GRACE_MS,
        };
        match place {
            Some(place) => queue[place] = waiting,
            None => queue.push_back(waiting),
        }
        wait_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::channel::read;
    use xcron_types::alerts::ChannelDefinition;

    fn request(key: &str, kind: ChannelKind, url: &str) -> SlotRequest {
        SlotRequest::new(key, &read(ChannelDefinition::new(kind, url), None).expect("valid"))
    }

    fn robot(key: &str) -> SlotRequest {
        request(key, ChannelKind::Dingtalk, "http://h/send?access_token=a")
    }

    #[test]
    fn channels_share_a_destination_if_their_service_counts_them_together() {
        use ChannelKind::{Dingtalk, Discord, Webhook, Wecom};
        for (kind, one, other, is_shared) in [
            (Dingtalk, "h/s?access_token=a", "H:80/s/?x=1&access_token=a", true),
            (Dingtalk, "h/s?access_token=a", "h/s?access_token=b", false),
            (Wecom, "h/s?key=a", "h/s?key=b", false),
            (Discord, "h/1/a", "h/1/a?thread_id=7", true),
            (Discord, "h/1/a", "h/2/b", false),
            (Webhook, "h/a", "h/a", false),
        ] {
            let one = request("a/chat", kind, &format!("http://{one}"));
            let second = request("b/chat", kind, &format!("http://{other}"));
            assert_eq!(one.destination == second.destination, is_shared, "{other}");
        }
    }

    #[test]
    fn busy_channels_take_turns_and_stay_below_the_limit_across_a_failover() {
        let mut pacer = Pacer::default();
        let channels = ["a/chat", "b/chat", "c/chat"].map(robot);
        let mut asks_at_ms = [0; 3];
        let mut senders = Vec::new();

        for now_ms in (0..60_000).step_by(100) {
            if now_ms == 31_000 {
                pacer = Pacer::default();
            }
            for (index, channel) in channels.iter().enumerate() {
                if asks_at_ms[index] <= now_ms {
                    let wait_ms = pacer.ask(*channel, now_ms);
                    asks_at_ms[index] = now_ms + wait_ms;
                    senders.extend((wait_ms == 0).then_some(index));
                }
            }
        }
        assert_eq!(senders[..9], [0, 1, 2, 0, 1, 2, 0, 1, 2]);
        assert!((17..=20).contains(&senders.len()), "{senders:?}");
    }

    #[test]
    fn a_channel_that_stops_asking_loses_its_place() {
        let mut pacer = Pacer::default();
        assert_eq!(pacer.ask(robot("a/chat"), 0), 0);
        let wait_ms = pacer.ask(robot("gone/chat"), 0);

        assert_ne!(pacer.ask(robot("a/chat"), wait_ms), 0);
        assert_eq!(pacer.ask(robot("a/chat"), wait_ms + GRACE_MS), 0);
    }
}
