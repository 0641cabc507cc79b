//! The audit log of this node: who has changed something, from where, with which result, and who was refused.
//!
//! Keeps the newest entries in memory for `v1/audit.rs`. The node writes all of them to files (`node/audit_file.rs`).
//! `audit/trail.rs` collects what each request has done.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use hyper::header::HeaderName;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use xcron_types::audit::AuditEntry;
use xcron_types::id::Namespace;
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;
use xcron_types::limits::AUDIT_ENTRIES_KEPT;

pub(crate) mod recurring;
pub(crate) mod trail;

/// Longest path and filter in an entry, in characters.
const PATH_CHARS_MAX: usize = 256;
const FILTER_CHARS_MAX: usize = 4_096;
const PERSON_CHARS_MAX: usize = 128;
/// The header in which a sign-on proxy names the person. Nothing but the audit log reads it.
pub(crate) const PERSON: HeaderName = HeaderName::from_static("xcron-person");

/// What a handler has changed, for the audit log. The handler adds it to the extensions of its response.
#[derive(Clone, Debug)]
pub(crate) struct Change(pub(crate) Arc<str>);

impl Change {
    /// A setting and its new value, as JSON with sorted keys.
    pub(crate) fn of(setting: &str, value: &impl Serialize) -> Self {
        let value = serde_json::to_value(value).expect("plain structs always encode");
        Self(format!("{setting} {value}").into())
    }
}

/// Takes each entry as a line of JSON. It must not block.
pub type AuditSink = Box<dyn Fn(&str) + Send + Sync>;

/// Cheap handle to the audit log.
#[derive(Clone, Default)]
pub struct Audit(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// What was done, and what was refused. Anybody can be refused as often as they like: that must not displace what was done.
    done: Part,
    refused: Part,
    forwarded: OnceLock<AuditSink>,
    logs_task_writes: AtomicBool,
    /// The tokens that may name a person.
    sign_on: OnceLock<Vec<String>>,
    entries: AtomicU64,
}

#[derive(Default)]
struct Part {
    newest: Mutex<Newest>,
    sink: OnceLock<AuditSink>,
}

/// The entries in memory.
#[derive(Default)]
struct Newest {
    /// Those of each share with their numbers, the oldest first.
    shares: BTreeMap<Arc<str>, VecDeque<(u64, Box<RawValue>)>>,
    kept: usize,
    omitted: u64,
}

/// Where the entries also go.
pub struct AuditSinks {
    pub done: AuditSink,
    pub refused: AuditSink,
    /// Takes the time at which a proxy has forwarded a request to a loopback node that needs no token, at most once a minute.
    pub forwarded: AuditSink,
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Audit")
    }
}

/// What is known of a request before it is done.
pub(crate) struct RequestDetails {
    /// The name of the token.
    pub(crate) who: Option<Arc<str>>,
    pub(crate) share: Arc<str>,
    pub(crate) from: Option<SocketAddr>,
    pub(crate) method: &'static str,
    /// With the parameters that the call has.
    pub(crate) path: String,
    pub(crate) request: Uuid,
    pub(crate) namespace: Option<Namespace>,
    pub(crate) action: &'static str,
    /// The task in the path.
    pub(crate) task: Option<String>,
}

/// One thing that a request has done or tried. What it leaves out is taken from the [`RequestDetails`].
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditedAction {
    pub(crate) action: Option<&'static str>,
    pub(crate) task: Option<String>,
    pub(crate) filter: Option<String>,
    pub(crate) operation: Option<Uuid>,
    pub(crate) what: Option<Arc<str>>,
    pub(crate) result: String,
    /// Tasks of an operation: done, and refused.
    pub(crate) tasks: Option<(u64, u64)>,
}

impl Audit {
    /// Also sends all further entries to `sinks`. With `logs_task_writes`, writes to tasks are recorded too.
    pub fn write_to(&self, sinks: AuditSinks, logs_task_writes: bool) {
        // A process has one data directory.
        let _ = self.0.done.sink.set(sinks.done);
        let _ = self.0.refused.sink.set(sinks.refused);
        let _ = self.0.forwarded.set(sinks.forwarded);
        self.0.logs_task_writes.store(logs_task_writes, Ordering::Relaxed);
    }

    /// Lets the tokens with these names say for whom they act.
    pub(crate) fn trust(&self, names: &str) {
        self.0
            .sign_on
            .get_or_init(|| names.split(',').map(|name| name.trim().to_owned()).collect());
    }

    /// The token's name, with the person if it may name one.
    pub(crate) fn caller_label(&self, token: &Arc<str>, person: Option<&http::HeaderValue>) -> Arc<str> {
        let may_name = self
            .0
            .sign_on
            .get()
            .is_some_and(|names| names.iter().any(|name| **name == **token));
        let person = person
            .filter(|_| may_name)
            .map(|person| truncated(&String::from_utf8_lossy(person.as_bytes()), PERSON_CHARS_MAX));
        person.map_or_else(
            || token.clone(),
            |person| format!("{token} ({})", person.replace(char::is_control, " ")).into(),
        )
    }

    /// Whether every write to a task gets an entry, as the setting `audit_writes` asks.
    pub(crate) fn logs_all_task_writes(&self) -> bool {
        self.0.logs_task_writes.load(Ordering::Relaxed)
    }

    /// The newest entries as JSON, the latest first.
    pub(crate) fn newest(&self) -> Vec<u8> {
        let (done, refused) = (self.0.done.newest.lock(), self.0.refused.newest.lock());
        let mut newest: Vec<_> = done.shares.values().chain(refused.shares.values()).flatten().collect();
        newest.sort_unstable_by_key(|(number, _)| Reverse(*number));
        let entries: Vec<&str> = newest.iter().map(|(_, entry)| entry.get()).collect();
        let omitted = done.omitted + refused.omitted;
        format!(r#"{{"entries":[{}],"omitted":{omitted}}}"#, entries.join(",")).into_bytes()
    }

    /// Records a request whose caller may not make it.
    pub(crate) fn record_refused(&self, details: &RequestDetails, status: u16, code: &str, now_ms: u64) {
        let audited = AuditedAction {
            result: code.to_owned(),
            ..AuditedAction::default()
        };
        self.record(&self.0.refused, details, status, &audited, now_ms);
    }

    /// Records that a proxy has forwarded a request to a loopback node that needs no token.
    pub(crate) fn record_forwarded(&self, now_ms: u64) {
        if let Some(sink) = self.0.forwarded.get() {
            sink(&rfc3339_ms(now_ms));
        }
    }

    fn record(&self, part: &Part, details: &RequestDetails, status: u16, audited: &AuditedAction, now_ms: u64) {
        let from = |from: SocketAddr| match from.port() {
            0 => from.ip().to_string(),
            _ => from.to_string(),
        };
        let entry = AuditEntry {
            at: Timestamp::from_millis(now_ms),
            who: details.who.as_deref().map(str::to_owned),
            from: details.from.map(from),
            method: details.method.to_owned(),
            path: truncated(&details.path, PATH_CHARS_MAX),
            status,
            request: details.request.to_string(),
            what: audited.what.as_deref().map(str::to_owned),
            namespace: details.namespace.as_ref().map(Namespace::to_string),
            action: audited.action.unwrap_or(details.action).to_owned(),
            task: audited.task.clone().or_else(|| details.task.clone()),
            filter: audited
                .filter
                .as_deref()
                .map(|filter| truncated(filter, FILTER_CHARS_MAX)),
            operation: audited.operation.map(|id| id.to_string()),
            result: audited.result.clone(),
            tasks_done: audited.tasks.map(|(done, _)| done),
            tasks_refused: audited.tasks.map(|(_, refused)| refused),
            share: details.share.to_string(),
        };
        let line = serde_json::value::to_raw_value(&entry).expect("plain structs always encode");
        if let Some(sink) = part.sink.get() {
            sink(line.get());
        }
        let number = self.0.entries.fetch_add(1, Ordering::Relaxed);
        part.newest.lock().add(&details.share, number, line);
    }
}

impl Newest {
    fn add(&mut self, share: &Arc<str>, number: u64, line: Box<RawValue>) {
        self.shares.entry(share.clone()).or_default().push_back((number, line));
        if self.kept < AUDIT_ENTRIES_KEPT {
            self.kept += 1;
            return;
        }
        let oldest = |entries: &VecDeque<(u64, _)>| Reverse(entries.front().map(|(number, _)| *number));
        let shares = self.shares.iter_mut();
        if let Some((largest, entries)) = shares.max_by_key(|(_, entries)| (entries.len(), oldest(entries))) {
            entries.pop_front();
            self.omitted += 1;
            if entries.is_empty() {
                let largest = largest.clone();
                self.shares.remove(&largest);
            }
        }
    }
}

fn truncated(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}
