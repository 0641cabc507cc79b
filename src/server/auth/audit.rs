//! The audit log of this node: who has changed something, from where, with which result, and who was refused.
//!
//! Keeps the newest entries in memory (`audit/listed.rs`) for `v1/audit.rs`. The node writes all of them to files, and reads
//! those again when it starts (`node/audit_file.rs`). `audit/trail.rs` collects what each request has done.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::header::HeaderName;
use parking_lot::Mutex;
use serde::Serialize;
use uuid::Uuid;

use listed::{Listed, NodePage, Search};
use xcron_types::audit::{AuditEntry, AuditKind, MissingReason};
use xcron_types::id::{Namespace, NodeId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

pub(crate) mod listed;
pub(crate) mod recurring;
pub(crate) mod trail;

/// Longest path and filter in an entry, in characters.
const PATH_CHARS_MAX: usize = 256;
const FILTER_CHARS_MAX: usize = 4_096;
const PERSON_CHARS_MAX: usize = 128;
/// After a start, a search waits this often for the files to be read. So does a stop for them to be written.
const FILES_POLLS_MAX: u32 = 200;
const FILES_POLL_INTERVAL: Duration = Duration::from_millis(10);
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
    listed: Mutex<Listed>,
    /// Why the entries from before the node's start are not listed.
    missing: Mutex<Option<MissingReason>>,
    sinks: OnceLock<AuditSinks>,
    logs_task_writes: AtomicBool,
    /// The tokens that may name a person.
    sign_on: OnceLock<Vec<String>>,
}

/// Where the entries also go.
pub struct AuditSinks {
    pub done: AuditSink,
    pub refused: AuditSink,
    /// Takes the time at which a proxy has forwarded a request to a loopback node that needs no token, at most once a minute.
    pub forwarded: AuditSink,
    /// Whether no entry waits to be written.
    pub is_idle: Box<dyn Fn() -> bool + Send + Sync>,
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
        let _ = self.0.sinks.set(sinks);
        self.0.logs_task_writes.store(logs_task_writes, Ordering::Relaxed);
    }

    /// Makes searches wait for [`Self::add_earlier`].
    pub(crate) fn expect_earlier(&self) {
        *self.0.missing.lock() = Some(MissingReason::Starting);
    }

    /// Lists the entries from before the node's start. `None` means that they could not be read.
    pub(crate) fn add_earlier(&self, earlier: Option<Listed>) {
        let Some(earlier) = earlier else {
            *self.0.missing.lock() = Some(MissingReason::Unreadable);
            return;
        };
        self.0.listed.lock().prepend(earlier);
        *self.0.missing.lock() = None;
    }

    /// Waits for a limited time until every entry is written.
    pub(crate) async fn flush(&self) {
        if let Some(sinks) = self.0.sinks.get() {
            wait_for_files(&sinks.is_idle).await;
        }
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

    /// Searches the entries of this node, whose id is `node`.
    pub(crate) async fn search(&self, node: NodeId, search: &Search) -> NodePage {
        wait_for_files(|| *self.0.missing.lock() != Some(MissingReason::Starting)).await;
        let missing = *self.0.missing.lock();

        // The copy shares the entries. Searching it keeps no request from being recorded.
        let listed = self.0.listed.lock().clone();
        NodePage {
            missing,
            ..listed.search(node, search)
        }
    }

    /// Records a request whose caller may not make it.
    pub(crate) fn record_refused(&self, details: &RequestDetails, status: u16, code: &str, now_ms: u64) {
        let audited = AuditedAction {
            result: code.to_owned(),
            ..AuditedAction::default()
        };
        self.add(AuditEntry {
            kind: AuditKind::Refused,
            ..entry_of(details, status, &audited, now_ms)
        });
    }

    /// Records what an admitted request has done.
    fn record(&self, details: &RequestDetails, status: u16, audited: &AuditedAction, now_ms: u64) {
        let mut entry = entry_of(details, status, audited, now_ms);
        entry.kind = kind_of(&entry);
        // Reads and changes have one file, in which each share has its own room.
        if entry.kind == AuditKind::Read {
            entry.share.push_str(", reads");
        }
        self.add(entry);
    }

    /// Records that a proxy has forwarded a request to a loopback node that needs no token.
    pub(crate) fn record_forwarded(&self, now_ms: u64) {
        if let Some(sinks) = self.0.sinks.get() {
            (sinks.forwarded)(&rfc3339_ms(now_ms));
        }
    }

    fn add(&self, entry: AuditEntry) {
        let line = serde_json::to_string(&entry).expect("plain structs always encode");

        // The lock gives the file and the list the same order.
        let mut listed = self.0.listed.lock();
        match self.0.sinks.get() {
            Some(sinks) if entry.kind == AuditKind::Refused => (sinks.refused)(&line),
            Some(sinks) => (sinks.done)(&line),
            None => {}
        }
        listed.add(Arc::new(entry), line.len());
    }
}

async fn wait_for_files(is_done: impl Fn() -> bool) {
    for _ in 0..FILES_POLLS_MAX {
        if is_done() {
            return;
        }
        tokio::time::sleep(FILES_POLL_INTERVAL).await;
    }
}

/// The kind of an admitted request's entry.
pub(crate) fn kind_of(entry: &AuditEntry) -> AuditKind {
    // A continuous backup polls with `POST`.
    if entry.method == "GET" || entry.action == "backupLog" || entry.result == trail::DRY_RUN {
        AuditKind::Read
    } else {
        AuditKind::Change
    }
}

fn entry_of(details: &RequestDetails, status: u16, audited: &AuditedAction, now_ms: u64) -> AuditEntry {
    let from = |from: SocketAddr| match from.port() {
        0 => from.ip().to_string(),
        _ => from.to_string(),
    };
    AuditEntry {
        at: Timestamp::from_millis(now_ms),
        kind: AuditKind::Change,
        node: None,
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
    }
}

fn truncated(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}
