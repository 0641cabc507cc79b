//! The facts that a node sends about itself, and the key-value pairs that carry them.
//!
//! Owns the text format. Received values are not trusted: they may come from another version or from a faulty node. The
//! facts are only hints and never decide which node owns a group.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::gossip::health::Health;
use xcron_runtime::version;
use xcron_types::cluster::is_node_name;
use xcron_types::id::{GroupCount, GroupId, NodeHex, NodeId};
use xcron_types::limits::{SHARDS, ZONE_BYTES_MAX};

/// Longest version text that a node may send, in bytes.
pub const VERSION_BYTES_MAX: usize = 64;
/// Maximum number of led groups that a node sends. For further groups there is no hint, so their replicas must be asked
/// for the leader. Only small clusters with very many groups reach this limit.
pub const LED_MAX: usize = 512;
/// Maximum number of unreachable nodes that a node names.
pub const UNREACHABLE_MAX: usize = 128;
/// The value of `commands` for a release that does not send it.
const COMMANDS_FIRST: u16 = 1;
/// Longest value that is parsed, in bytes. [`LED_MAX`] groups with the largest numbers fit into it.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// Facts that are constant while the process runs: `{"api":..,"zone":..,"version":..,"commands":..,"replicas":..,"name":..}`.
const ABOUT: &str = "about";
/// Facts that can change: `{"cluster":..,"groups":..,"draining":..,"ready":..,"left":..}`, and `"health"`, `"unreachable"`
/// and `"halted"` if something is wrong.
const STATE: &str = "state";
/// Offset of the wall clock in milliseconds, as a decimal number.
const CLOCK: &str = "clock";
/// The led groups as `group:generation`, in ascending order and separated by commas.
const LED: &str = "led";

/// The facts that a node sends about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The id of the node.
    pub node: NodeId,
    /// Its name, which is empty if it has none. `None` if its release knows no names.
    pub name: Option<String>,
    /// The address for peers: TCP for calls, UDP for gossip.
    pub peer: SocketAddr,
    /// The address for clients.
    pub api: SocketAddr,
    /// The zone of the node, which is used to spread the replicas. May be empty.
    pub zone: String,
    /// The program's version.
    pub version: String,
    /// The commit that it was built from, and the release of its time zone rules, if it says so.
    pub commit: Option<String>,
    pub tzdata: Option<String>,
    /// The newest version of the log's operations that it can read (`core/op.rs`).
    pub commands: u16,
    /// Its cluster. `None` while it is joining.
    pub cluster: Option<u128>,
    /// The number of groups of that cluster.
    pub groups: Option<GroupCount>,
    /// The configured number of replicas of each group. 0 if the node does not send it. The highest value of all nodes
    /// is used.
    pub replicas: u8,
    /// Whether it is being drained, so that the plan must leave it out.
    pub draining: bool,
    /// Whether it is ready to serve.
    pub ready: bool,
    /// Whether it would fire nothing in the groups that it leads.
    pub halted: bool,
    /// How fit it is to lead groups.
    pub health: Health,
    /// The live nodes that it cannot reach over TCP, at most [`UNREACHABLE_MAX`].
    pub unreachable: Vec<NodeId>,
    /// The groups that it leads, with their generations.
    pub led: Vec<(GroupId, u64)>,
    /// The offset of its wall clock from the median of its peers, in milliseconds.
    pub clock_offset_ms: i64,
}

/// Why facts cannot be read or sent.
#[derive(Debug, thiserror::Error)]
pub enum FactsError {
    /// The name of the member is not a node id.
    #[error("{0:?} is not a node id: must be 16 hex digits")]
    Node(String),
    /// A value is missing.
    #[error("value {0} is missing")]
    Missing(&'static str),
    /// A value is longer than any valid one.
    #[error("value {key} is {bytes} bytes; the limit is {VALUE_BYTES_MAX}")]
    Long { key: &'static str, bytes: usize },
    /// A value is not the expected JSON.
    #[error("value {key}: {error}")]
    Json {
        key: &'static str,
        /// What is wrong with the value.
        error: serde_json::Error,
    },
    /// The zone or the version is too long, or has control characters.
    #[error("{what} must be at most {bytes_max} bytes, without control characters")]
    Text {
        what: &'static str,
        /// Maximum length in bytes.
        bytes_max: usize,
    },
    /// The cluster id or the number of groups is not valid, or only one of them is present.
    #[error(
        "cluster and groups must be set together; the cluster id must be 32 hex digits and not 0, and the number of \
         groups must divide {SHARDS}"
    )]
    Cluster,
    /// The clock's offset is not a number.
    #[error("value {CLOCK} is not a number of milliseconds")]
    Clock,
    /// The list of led groups is not valid.
    #[error("value {LED} is not a list of at most {LED_MAX} ascending group:generation")]
    Led,
}

/// The content of a member's key-value pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub(super) facts: Facts,
    /// The node has announced its stop. It counts as dead immediately.
    pub(super) has_left: bool,
}

#[derive(Serialize, Deserialize)]
struct About {
    api: SocketAddr,
    zone: String,
    version: String,
    #[serde(default = "commands_first")]
    commands: u16,
    #[serde(default)]
    replicas: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commit: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tzdata: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

fn commands_first() -> u16 {
    COMMANDS_FIRST
}

// New fields need `#[serde(default)]`, because not every peer sends them during an upgrade. Unknown fields are ignored.
#[derive(Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the JSON")]
struct State {
    cluster: Option<String>,
    groups: Option<u16>,
    draining: bool,
    ready: bool,
    left: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    health: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unreachable: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    halted: bool,
}

/// The name of a node in chitchat.
pub(super) fn name(node: NodeId) -> String {
    NodeHex(node).to_string()
}

/// Parses the node id in a member's name.
pub(super) fn node_of(text: &str) -> Result<NodeId, FactsError> {
    let node = NodeId::from_str_radix(text, 16).ok().filter(|node| name(*node) == text);
    node.ok_or_else(|| FactsError::Node(text.chars().take(32).collect()))
}

impl Facts {
    /// Its name, if it has one.
    pub(crate) fn given_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.is_empty())
    }

    /// Checks that other nodes will be able to read these facts.
    pub(super) fn check(&self) -> Result<(), FactsError> {
        text("zone", &self.zone, ZONE_BYTES_MAX)?;
        text("version", &self.version, VERSION_BYTES_MAX)?;
        if self.cluster.is_some() != self.groups.is_some() || self.cluster == Some(0) {
            return Err(FactsError::Cluster);
        }
        Ok(())
    }

    /// Sorts the led groups for sending. If a group is listed twice, the highest generation is kept.
    pub(super) fn sort_led(&mut self) {
        self.led.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
        self.led.dedup_by_key(|(group, _)| *group);
        self.led.truncate(LED_MAX);
    }

    /// The key-value pairs that carry the facts. The node's id and address are part of the member's name.
    pub(super) fn encode(&self, has_left: bool) -> [(&'static str, String); 4] {
        let about = About {
            api: self.api,
            name: self.name.clone(),
            zone: self.zone.clone(),
            version: self.version.clone(),
            commit: self.commit.clone(),
            tzdata: self.tzdata.clone(),
            commands: self.commands,
            replicas: self.replicas,
        };
        let state = State {
            cluster: self.cluster.map(|cluster| format!("{cluster:032x}")),
            groups: self.groups.map(GroupCount::get),
            draining: self.draining,
            ready: self.ready,
            halted: self.halted,
            left: has_left,
            health: (self.health != Health::Healthy).then(|| self.health.label().to_owned()),
            unreachable: self.unreachable.clone(),
        };
        let led: Vec<String> = self
            .led
            .iter()
            .map(|(group, generation)| format!("{group}:{generation}"))
            .collect();
        [
            (ABOUT, json(&about)),
            (STATE, json(&state)),
            (CLOCK, self.clock_offset_ms.to_string()),
            (LED, led.join(",")),
        ]
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a struct of texts, numbers and booleans is JSON")
}

/// Parses the facts of the member `node` at `peer`. `value` returns the text of a key.
pub fn decode<'a>(
    node: NodeId,
    peer: SocketAddr,
    value: impl Fn(&str) -> Option<&'a str>,
) -> Result<Received, FactsError> {
    let value = |key: &'static str| {
        let text = value(key).ok_or(FactsError::Missing(key))?;
        let bytes = text.len();
        if bytes > VALUE_BYTES_MAX {
            return Err(FactsError::Long { key, bytes });
        }
        Ok(text)
    };
    let about: About = serde_json::from_str(value(ABOUT)?).map_err(|error| FactsError::Json { key: ABOUT, error })?;
    let state: State = serde_json::from_str(value(STATE)?).map_err(|error| FactsError::Json { key: STATE, error })?;
    let facts = Facts {
        node,
        peer,
        name: about.name.filter(|name| name.is_empty() || is_node_name(name)),
        api: about.api,
        zone: about.zone,
        version: about.version,
        commit: about.commit.filter(|text| version::is_label(text)),
        tzdata: about.tzdata.filter(|text| version::is_label(text)),
        commands: about.commands,
        cluster: state.cluster.as_deref().map(cluster).transpose()?,
        groups: state
            .groups
            .map(|groups| GroupCount::new(groups).ok_or(FactsError::Cluster))
            .transpose()?,
        replicas: about.replicas,
        draining: state.draining,
        ready: state.ready,
        halted: state.halted,
        health: state.health.as_deref().map_or(Health::Healthy, Health::of_label),
        unreachable: state.unreachable.into_iter().take(UNREACHABLE_MAX).collect(),
        led: led(value(LED)?)?,
        clock_offset_ms: value(CLOCK)?.parse().map_err(|_| FactsError::Clock)?,
    };
    facts.check()?;
    Ok(Received {
        facts,
        has_left: state.left,
    })
}

fn text(what: &'static str, text: &str, bytes_max: usize) -> Result<(), FactsError> {
    if text.len() > bytes_max || text.chars().any(char::is_control) {
        return Err(FactsError::Text { what, bytes_max });
    }
    Ok(())
}

fn cluster(text: &str) -> Result<u128, FactsError> {
    let cluster = u128::from_str_radix(text, 16).map_err(|_| FactsError::Cluster)?;
    if format!("{cluster:032x}") != text {
        return Err(FactsError::Cluster);
    }
    Ok(cluster)
}

fn led(text: &str) -> Result<Vec<(GroupId, u64)>, FactsError> {
    let mut led: Vec<(GroupId, u64)> = Vec::new();
    if text.is_empty() {
        return Ok(led);
    }
    for entry in text.split(',') {
        let (group, generation) = entry.split_once(':').ok_or(FactsError::Led)?;
        let group = GroupId(group.parse().map_err(|_| FactsError::Led)?);
        let generation = generation.parse().map_err(|_| FactsError::Led)?;
        let is_next = led.last().is_none_or(|(last, _)| *last < group);
        if !is_next || group.0 >= SHARDS && group != GroupId::DIRECTORY || led.len() == LED_MAX {
            return Err(FactsError::Led);
        }
        led.push((group, generation));
    }
    Ok(led)
}
