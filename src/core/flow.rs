//! The limits of a flow: how often its callbacks begin, how many run at the same time, and whether it is paused.
//!
//! All callbacks to one target are a flow, unless their tasks name one. The limits hold in the whole cluster: one node keeps the
//! [`FlowLedger`] of a flow, and the others ask it before they begin.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use url::Url;

use crate::target::{Target, flow_of, target_in};
use crate::task::Definition;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::Language;

mod ledger;
mod seniority;
mod turns;

pub use ledger::{Ask, FlowLedger, Grant, TELL_US};
pub use turns::{RateLimitSlot, RateLimitSlots};

/// So many callbacks in a time, evenly spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// From 1 to [`FIRES_MAX`].
    fires: u32,
    /// In milliseconds: one of [`UNITS`].
    per_ms: u32,
}

const UNITS: [(&str, u32); 4] = [("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
/// Highest rate in any unit.
const FIRES_MAX: u32 = 100_000;

/// How fast a flow may go. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    pub rate: Option<Rate>,
    /// Most callbacks at the same time, at least 1.
    pub concurrency: Option<u32>,
}

/// The limits of a flow, as the directory stores them. Frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowLimits {
    pub pace: Pace,
    /// A pause without an end. To ask whether a flow is paused, use `Directory::is_flow_paused`.
    pub pause: Option<FlowPause>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowPause {
    /// In milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The client's note.
    pub note: String,
}

/// How long a flow's pauses stay stored after the last has ended.
pub(crate) const PAUSES_KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// The current or latest pause with an end of one flow, and those before it. Stored: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedPauses {
    /// From the start to the end of each pause, in milliseconds since the Unix epoch, oldest first.
    pub(crate) spans: Vec<Range<u64>>,
    /// The client's note on the latest pause.
    pub(crate) note: String,
}

impl TimedPauses {
    pub(crate) fn current(&self, now_ms: u64) -> Option<&Range<u64>> {
        self.spans.last().filter(|span| now_ms < span.end)
    }

    pub(crate) fn is_kept(&self, now_ms: u64) -> bool {
        self.current(now_ms.saturating_sub(PAUSES_KEPT_MS)).is_some()
    }
}

/// The text is not a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rate such as 100/s, 10/m or 5/h, of at most {FIRES_MAX}")]
pub struct NotARate;

impl Rate {
    /// The time from one callback to the next, in microseconds.
    pub fn interval_us(self) -> u64 {
        u64::from(self.per_ms) * 1_000 / u64::from(self.fires)
    }
}

impl Pace {
    /// The pace of callbacks that must keep both this pace and `other`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let rates = self.rate.into_iter().chain(other.rate);
        Self {
            rate: rates.max_by_key(|rate| rate.interval_us()),
            concurrency: self.concurrency.into_iter().chain(other.concurrency).min(),
        }
    }
}

impl FromStr for Rate {
    type Err = NotARate;

    fn from_str(text: &str) -> Result<Self, NotARate> {
        let (fires, unit) = text.split_once('/').ok_or(NotARate)?;
        let fires = fires.parse().ok().filter(|fires| (1..=FIRES_MAX).contains(fires));
        let unit = UNITS.iter().find(|(name, _)| *name == unit);
        match (fires, unit) {
            (Some(fires), Some((_, per_ms))) => Ok(Self { fires, per_ms: *per_ms }),
            _ => Err(NotARate),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = UNITS.iter().find(|(_, per_ms)| *per_ms == self.per_ms);
        write!(f, "{}/{}", self.fires, unit.map_or("?", |(name, _)| name))
    }
}

impl FlowLimits {
    /// A sentence about the flow with this name.
    pub fn in_words(&self, name: &str, language: Language) -> String {
        if let Some(FlowPause { at_ms, note }) = &self.pause {
            let note = if note.is_empty() {
                String::new()
            } else {
                format!(" ({note})")
            };
            let at = rfc3339_ms(*at_ms);
            let told = if name.contains("://") {
                language.t("Its target {} has been paused since {}{}: no callbacks start until it is resumed.")
            } else {
                language.t("Its flow {} has been paused since {}{}: no callbacks start until it is resumed.")
            };
            return told.with(name).with(at).with(note).into();
        }
        let rate = self.pace.rate.map(|rate| language.t("begin at most {}").with(rate));
        let concurrency = self
            .pace
            .concurrency
            .map(|most| language.t("run at most {} at a time").with(most));
        let limits: Vec<String> = rate.into_iter().chain(concurrency).map(String::from).collect();
        let told = language.t("Callbacks in its flow {} {}, so they may have to wait.");
        told.with(name)
            .with(limits.join(&language.t(", and ").to_string()))
            .into()
    }

    /// Whether it has no limit at all, so that nothing need be stored.
    pub fn is_free(&self) -> bool {
        *self == Self::default()
    }
}

/// The key of a flow in the directory. `name` is that of the tasks' field `flow`, or a target as scheme, host and port.
pub fn flow_key(namespace: &Namespace, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// The key of the flow to which a task with these fields belongs.
pub fn flow_key_of(task: &TaskId, flow: Option<&str>, url: &str) -> String {
    let target = || Url::parse(url).map_or_default(|url| url.origin().ascii_serialization());
    let namespace = Namespace::parse(task.namespace()).unwrap_or_default();
    flow_key(&namespace, &flow.map_or_else(target, str::to_owned))
}

/// The keys of the flows whose pause holds a task: first its own, for a timer also `timers-HASH`, and its target's.
pub fn flow_keys_of(task: &TaskId, definition: &Definition) -> Vec<String> {
    let flow = definition.flow.as_deref();
    let names = [flow, flow.and_then(timers_flow_of), None];

    let mut keys = Vec::from(names.map(|name| flow_key_of(task, name, &definition.callback.url)));
    keys.dedup();
    keys
}

/// Whether a flow's name or key is a pattern, such as `customer-*`. No task can have such a flow.
pub fn is_pattern(name: &str) -> bool {
    name.ends_with('*') && !name.contains("://")
}

/// Whether a flow's name could be meant as a host, such as `api.example`, `localhost` or `shop:8080`.
pub fn looks_like_host(name: &str) -> bool {
    let has_port = name
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let is_host = has_port || name.contains('.') || name == "localhost";
    is_host && !name.contains("://") && !is_pattern(name) && timers_flow_of(name).is_none()
}

/// Returns `timers-HASH` for that name itself, and for the flow `timers-HASH:HANDLER` of one of its handlers.
pub fn timers_flow_of(name: &str) -> Option<&str> {
    name.split(':').next().filter(|start| is_timers_flow(start))
}

/// Whether this is the name of the flow in which an SDK puts the transactional timers of one URL. No person has chosen
/// that flow, so it does not exempt its tasks from the limits of their target.
pub fn is_timers_flow(name: &str) -> bool {
    let hash = name.strip_prefix("timers-");
    hash.is_some_and(|hash| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Namespace and name of a key.
pub fn parts_of(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or_default()
}

/// The target by which the due index and the queues know the flow with this key.
pub fn target_of_flow(key: &str) -> Target {
    let (namespace, name) = parts_of(key);
    let other = Some(namespace).filter(|name| *name != Namespace::default().as_str());
    if name.contains("://") {
        target_in(other, name)
    } else {
        flow_of(other.unwrap_or_default(), name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_written_as_it_was_read() {
        for (text, interval_us) in [
            ("100/s", 10_000),
            ("100000/s", 10),
            ("7/m", 8_571_428),
            ("1/h", 3_600_000_000),
            ("2/d", 43_200_000_000),
        ] {
            let rate: Rate = text.parse().expect(text);
            assert_eq!((rate.to_string().as_str(), rate.interval_us()), (text, interval_us));
        }
        for wrong in ["", "100", "0/s", "100001/s", "1/w", "1/ s", "-1/s", "1.5/s"] {
            assert_eq!(wrong.parse::<Rate>(), Err(NotARate), "{wrong}");
        }
    }

    #[test]
    fn limits_are_told_in_words() {
        let pace = Pace {
            rate: Some("5/s".parse().expect("a rate")),
            concurrency: Some(2),
        };
        let mut limits = FlowLimits { pace, pause: None };
        let both =
            "Callbacks in its flow api begin at most 5/s, and run at most 2 at a time, so they may have to wait.";
        assert_eq!(limits.in_words("api", Language::English), both);
        let (at_ms, note) = (0, "repair".to_owned());
        limits.pause = Some(FlowPause { at_ms, note });
        let paused = "Its flow api has been paused since 1970-01-01T00:00:00.000Z (repair): no callbacks start until it is resumed.";
        assert_eq!(limits.in_words("api", Language::English), paused);
    }

    #[test]
    fn a_key_leads_to_the_target_of_its_tasks() {
        let billing = Namespace::parse("billing").expect("a name");
        let own = Namespace::default();
        for (key, target) in [
            (flow_key(&own, "api"), flow_of("", "api")),
            (flow_key(&billing, "api"), flow_of("billing", "api")),
            (
                flow_key(&own, "https://a.example"),
                target_in(None, "https://a.example/x"),
            ),
            (
                flow_key(&billing, "https://a.example"),
                target_in(Some("billing"), "https://a.example/x"),
            ),
        ] {
            assert_eq!(target_of_flow(&key), target, "{key}");
        }
        assert_eq!(parts_of("billing/https://a.example"), ("billing", "https://a.example"));
    }
}
