//! The lines of flows and quotas in an export: `{"v":1,"flow":{...}}` and `{"v":1,"quota":{...}}`.

use serde::{Deserialize, Serialize};

use crate::directory::Directory;
use crate::directory::resource::{RESOURCES, ResourceKind};
use crate::export::alerting::{NamedLine, format_json_line, is_selected, resource_lines};
use crate::flow::parts_of;
use crate::quota::FullQuota;
use crate::signing::OriginMove;
use xcron_types::alerts::{AlertDefinition, ChannelDefinition};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Timestamp;

const CALENDARS: &ResourceKind = &RESOURCES[0];

/// One export line that holds a flow, a quota, a move, a channel, an alert rule or a calendar.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LimitLine {
    pub v: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow: Option<FlowLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channel: Option<NamedLine<ChannelDefinition>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<NamedLine<AlertDefinition>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calendar: Option<NamedLine<CalendarDefinition>>,
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moved: Option<MoveLine>,
    /// Marks the first line that `xcron export` has written, of whatever kind. A line with `last` must then follow.
    #[serde(default, skip_serializing)]
    pub first: bool,
    #[serde(default, skip_serializing)]
    pub last: bool,
}

impl LimitLine {
    /// Parses one line. This wrapper compiles the parser in this crate, so it is fast even if the calling crate is
    /// unoptimised. The result is boxed, because unoptimised code would copy it on every move.
    #[inline] // Only the command line calls this, and compiles it faster.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Box<Self>> {
        serde_json::from_slice(json)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FlowLine {
    pub namespace: String,
    pub name: String,
    pub rate: Option<String>,
    pub concurrency: Option<u32>,
    pub paused: Option<FlowPauseLine>,
}

/// A bulk move, on which signatures depend (`core/signing.rs`).
#[derive(Debug, Serialize, Deserialize)]
pub struct MoveLine {
    pub namespace: String,
    #[serde(flatten)]
    pub origins: OriginMove,
}

/// The body of `POST /v1/flows/{name}/pause`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FlowPauseLine {
    pub note: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct QuotaLine {
    /// The namespace's name, or [`Self::DEFAULT`] for the default quota.
    pub namespace: String,
    #[serde(flatten)]
    pub quota: FullQuota,
}

impl QuotaLine {
    /// Stands in for a namespace's name in the line of an export file that holds the default quota.
    pub const DEFAULT: &str = "*";
}

/// Exports the flow limits, quotas, moves and calendars in the cluster settings (`directory`), one per line.
///
/// If `only_namespace` is set, exports only that namespace's settings, and leaves out the cluster's default quota.
pub fn limit_lines_of(directory: &Directory, only_namespace: Option<&str>, now_ms: u64) -> String {
    let mut text = String::new();
    append_flow_lines(&mut text, directory, only_namespace, now_ms);
    append_quota_lines(&mut text, directory, only_namespace);
    append_move_lines(&mut text, directory, only_namespace);
    text + &resource_lines(CALENDARS, directory, only_namespace)
}

/// Appends an export line for each flow that a user has limited or paused.
fn append_flow_lines(text: &mut String, directory: &Directory, only_namespace: Option<&str>, now_ms: u64) {
    for key in directory.limited_flow_keys(now_ms) {
        let (namespace, name) = parts_of(key);
        if !is_selected(namespace, only_namespace) {
            continue;
        }

        let pace = directory.flow_pace(key);
        let until = directory.flow_pause_end_ms(key, now_ms).map(Timestamp::from_millis);
        let flow = FlowLine {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            rate: pace.rate.map(|rate| rate.to_string()),
            concurrency: pace.concurrency,
            paused: directory.flow_pause(key, now_ms).map(|pause| FlowPauseLine {
                note: pause.note,
                until,
            }),
        };
        let managed_by = directory.owner("flow", key);
        text.push_str(&format_json_line("flow", &flow, managed_by));
    }
}

/// Appends an export line for each namespace that has its own quota, and one for the cluster's default quota.
fn append_quota_lines(text: &mut String, directory: &Directory, only_namespace: Option<&str>) {
    for namespace in directory.with_quotas() {
        if is_selected(namespace, only_namespace) {
            text.push_str(&quota_line(namespace, directory.own_quota(namespace)));
        }
    }

    // The default quota is exported as the quota of the pseudo-namespace `*`. An export of one real namespace
    // therefore leaves it out.
    let pseudo_namespace = QuotaLine::DEFAULT;
    let is_default_unlimited = directory.default_quota.is_free();
    if is_selected(pseudo_namespace, only_namespace) && !is_default_unlimited {
        text.push_str(&quota_line(pseudo_namespace, directory.default_quota));
    }
}

fn append_move_lines(text: &mut String, directory: &Directory, only_namespace: Option<&str>) {
    for (namespace, moves) in &directory.moves {
        if !is_selected(namespace, only_namespace) {
            continue;
        }
        for origins in moves.iter().cloned() {
            let namespace = namespace.clone();
            text.push_str(&format_json_line("move", &MoveLine { namespace, origins }, None));
        }
    }
}

fn quota_line(namespace: &str, quota: FullQuota) -> String {
    let namespace = namespace.to_owned();
    format_json_line("quota", &QuotaLine { namespace, quota }, None)
}
