//! The calls between nodes for groups that another node leads, their answers, and the bytes of both.
//!
//! Variants are append-only, because the other node may run another release. A definition is sent in its stored form
//! (`core/stored/as_record.rs`).

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::router::alerts::{AlertsCall, AlertsReply};
use crate::router::backups::{BackupCursor, BackupPage};
use crate::router::calendars::{CalendarsCall, CalendarsReply};
use crate::router::details::{DetailsCall, DetailsReply};
use crate::router::dues::{DueCursor, Dues};
use crate::router::fires::Fires;
use crate::router::flows::Asked;
use crate::router::jobs::{JobsCall, JobsReply};
use crate::router::pages::Rows;
use crate::router::quotas::Usage;
use crate::router::refusal::Refusal;
use crate::router::runs::{RunsCall, RunsReply};
use crate::router::selection::{PageOf, PlacesOf};
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::Grant;
use xcron_core::forecast::Forecast;
use xcron_core::intent::{Request, Written};
use xcron_core::release::Feature;
use xcron_core::secondary_index::Facet;
use xcron_core::stored::{self, RecordError, raw_cow};
use xcron_core::target::Target;
use xcron_core::task::TaskView;
use xcron_types::id::{GroupId, TaskId, TaskKey};
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::tasks::Fired;

const MESSAGE_V1: u8 = 1;

/// A call for a group. Sent between nodes: append-only. `R` is a [`Request`], or a reference to one that is only encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GroupCall<R = Request> {
    Write(Box<R>),
    /// Read a task, linearizably.
    Read(TaskId),
    /// Read a task from the receiver's replica.
    ReadStale(TaskId),
    /// Read tasks of a group from this row on, linearizably.
    Page(GroupId, Vec<u8>),
    /// Read the next dues, as the receiver's replica has them.
    Dues {
        group: GroupId,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    },
    /// Read these tasks, as the leader has applied them.
    Tasks(GroupId, Vec<TaskKey>),
    Edit(Edit),
    /// Read the directory from the receiver's replica.
    ReadDirectory,
    /// Read tasks as [`Self::Page`] does, but as the receiver's replica has them.
    PageStale(GroupId, Vec<u8>),
    /// Read the newest fires of a task with numbers below `before`, linearizably.
    Fires {
        id: TaskId,
        before: u64,
        limit: usize,
    },
    /// Do these writes. Their tasks may be in several groups.
    Batch(Vec<R>),
    /// Read the tasks of a group with a facet from this row on, as the receiver's replica has them.
    Find(GroupId, Facet, Vec<u8>),
    /// Read when fires of a group have failed, likewise.
    Failures {
        group: GroupId,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    },
    /// Count the fires of the day that begins at `from_ms`, at the leader.
    Forecast {
        group: GroupId,
        from_ms: u64,
    },
    /// Read the tasks of a group whose ids begin with this text, from an id on, as the receiver's replica has them.
    FindIds(GroupId, String, Vec<u8>),
    /// Read the directory with every edit that was acknowledged before.
    ReadNewestDirectory,
    /// Ask the leader of a flow's home for callbacks of the flow.
    Begin(Target, Asked),
    /// Ask what the groups that the receiver leads have of these namespaces.
    Usage(Vec<String>),
    /// Take a view of the group for a backup, linearizably, and read its first part.
    Backup(GroupId),
    /// Read a later part.
    BackupNext(BackupCursor),
    /// Do this edit unless the same thing was edited after this revision, else answer with the directory.
    EditAt(Edit, u64),
    /// Read the directory if it has a later revision: as [`Self::ReadNewestDirectory`] does, or else from the receiver's replica.
    DirectoryAfter {
        revision: u64,
        from_leader: bool,
    },
    /// Count as [`Self::Forecast`] does, for one namespace.
    ForecastOf(GroupId, String, u64),
    /// Read tasks of one namespace.
    PageOf(PageOf),
    /// Read the next dues or the failures of one namespace, as the receiver's replica has them.
    PlacesOf(PlacesOf),
    Details(DetailsCall),
    Jobs(JobsCall),
    Runs(RunsCall),
    Alerts(AlertsCall),
    Calendars(CalendarsCall),
}

/// The answer of the group.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GroupReply {
    Written(Written),
    Task(Option<Box<TaskView>>),
    Page(Rows),
    Dues(Dues),
    Tasks {
        /// The tasks that exist.
        tasks: Vec<TaskView>,
        /// How many of the keys were read. The others did not fit.
        read: usize,
    },
    Edited,
    Directory(Directory),
    /// `None`: there is no such task.
    Fires(Option<Fires>),
    /// The results in the order of the writes.
    Batch(Vec<Result<Written, Refusal>>),
    Forecast(Forecast),
    Granted(Grant),
    Usage(Vec<Usage>),
    Backup(BackupPage),
    /// The directory has no later revision.
    Unchanged,
    Details(DetailsReply),
    Jobs(JobsReply),
    Runs(RunsReply),
    Alerts(AlertsReply),
    Calendars(CalendarsReply),
}

#[derive(Serialize, Deserialize)]
struct ViewV1<'a> {
    #[serde(borrow, serialize_with = "raw_cow")]
    task: Cow<'a, [u8]>,
    #[serde(borrow, serialize_with = "raw_cow")]
    state: Cow<'a, [u8]>,
}

#[derive(Serialize, Deserialize)]
enum ReplyV1<'a> {
    Written(Written),
    #[serde(borrow)]
    Task(Option<ViewV1<'a>>),
    Page {
        #[serde(borrow)]
        tasks: Vec<ViewV1<'a>>,
        next: Option<Vec<u8>>,
    },
    Refused(Refusal),
    Dues(Dues),
    Tasks {
        #[serde(borrow)]
        tasks: Vec<ViewV1<'a>>,
        read: usize,
    },
    Edited,
    Directory(#[serde(borrow, serialize_with = "raw_cow")] Cow<'a, [u8]>),
    Fires(Option<Fires>),
    Batch(Vec<Result<Written, Refusal>>),
    Forecast(Forecast),
    Granted(Grant),
    Usage(Vec<Usage>),
    Backup(BackupPage),
    Unchanged,
    Details(DetailsReply),
    Jobs(JobsReply),
    Runs(RunsReply),
    Alerts(AlertsReply),
    /// [`Self::Written`] with the verdict of a delete.
    Deleted(Written, Fired),
    /// [`Self::Batch`] with the verdicts of its deletes, by the place of the write.
    BatchWithVerdicts(Vec<Result<Written, Refusal>>, Vec<Option<Fired>>),
    Calendars(CalendarsReply),
}

impl GroupCall {
    /// The feature that a node needs to decode the call. Each write in it is checked by itself, so that it fails alone.
    pub(super) fn feature(&self) -> Feature {
        match self {
            Self::Write { .. }
            | Self::Read { .. }
            | Self::ReadStale { .. }
            | Self::Page { .. }
            | Self::Dues { .. }
            | Self::Tasks { .. }
            | Self::ReadDirectory
            | Self::PageStale { .. }
            | Self::Fires { .. }
            | Self::Batch { .. }
            | Self::Find { .. }
            | Self::Failures { .. }
            | Self::Forecast { .. }
            | Self::FindIds { .. }
            | Self::ReadNewestDirectory
            | Self::Begin { .. }
            | Self::Usage { .. }
            | Self::Backup { .. }
            | Self::BackupNext { .. } => Feature::Base,
            Self::Edit(edit) => edit.feature(),
            Self::EditAt(edit, _) => edit.feature().max(Feature::DirectoryRevisions),
            Self::DirectoryAfter { .. } => Feature::DirectoryRevisions,
            Self::ForecastOf(..) | Self::PageOf(_) | Self::PlacesOf(_) => Feature::NamespaceLists,
            Self::Details(DetailsCall::History { .. } | DetailsCall::Unreachable(..)) => Feature::Responses,
            Self::Jobs(JobsCall::Report(_) | JobsCall::Cancel(_)) => Feature::Jobs,
            Self::Jobs(JobsCall::ReportBy(..) | JobsCall::RaiseGeneration(..))
            | Self::Details(DetailsCall::Deletion(_)) => Feature::Tracking,
            Self::Runs(RunsCall::List(..) | RunsCall::Count(..)) => Feature::Runs,
            Self::Alerts(AlertsCall::Propose(_, op)) => op.feature(),
            Self::Alerts(AlertsCall::Deliveries(_) | AlertsCall::Messages { .. }) => Feature::Alerts,
            Self::Calendars(CalendarsCall::Set(..) | CalendarsCall::Users(..)) => Feature::Calendars,
        }
    }

    /// Whether a missing answer leaves the result of the call unknown.
    pub(super) fn is_write(&self) -> bool {
        match self {
            Self::Write(_) | Self::Batch(_) | Self::Edit(_) | Self::EditAt(..) => true,
            Self::Calendars(call) => matches!(call, CalendarsCall::Set(..)),
            Self::Details(call) => call.is_write(),
            Self::Jobs(call) => call.is_write(),
            Self::Runs(call) => call.is_write(),
            Self::Alerts(call) => call.is_write(),
            _ => false,
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut call = stored::decode("group request", MESSAGE_V1, bytes)?;
        if let Self::Dues { limit, .. } | Self::Fires { limit, .. } | Self::Failures { limit, .. } = &mut call {
            *limit = LIST_TASKS_MAX.min(*limit);
        }
        Ok(call)
    }
}

impl<R: Serialize> GroupCall<R> {
    pub(super) fn encode(&self) -> Bytes {
        stored::versioned(MESSAGE_V1, self).into()
    }
}

pub(super) fn encode_answer(answer: &Result<GroupReply, Refusal>) -> Bytes {
    let reply = match answer {
        Ok(GroupReply::Written(written)) => match written.fired {
            Some(fired) => ReplyV1::Deleted(*written, fired),
            None => ReplyV1::Written(*written),
        },
        Ok(GroupReply::Task(task)) => ReplyV1::Task(task.as_deref().map(ViewV1::from)),
        Ok(GroupReply::Page(rows)) => ReplyV1::Page {
            tasks: rows.tasks.iter().map(ViewV1::from).collect(),
            next: rows.next.clone(),
        },
        Ok(GroupReply::Dues(dues)) => ReplyV1::Dues(dues.clone()),
        Ok(GroupReply::Tasks { tasks, read }) => ReplyV1::Tasks {
            tasks: tasks.iter().map(ViewV1::from).collect(),
            read: *read,
        },
        Ok(GroupReply::Edited) => ReplyV1::Edited,
        Ok(GroupReply::Unchanged) => ReplyV1::Unchanged,
        Ok(GroupReply::Directory(directory)) => ReplyV1::Directory(stored::encode_directory(directory).into()),
        Ok(GroupReply::Fires(fires)) => ReplyV1::Fires(fires.clone()),
        Ok(GroupReply::Batch(results)) => batch_reply(results),
        Ok(GroupReply::Forecast(forecast)) => ReplyV1::Forecast(forecast.clone()),
        Ok(GroupReply::Granted(grant)) => ReplyV1::Granted(*grant),
        Ok(GroupReply::Usage(usages)) => ReplyV1::Usage(usages.clone()),
        Ok(GroupReply::Backup(page)) => ReplyV1::Backup(page.clone()),
        Ok(GroupReply::Details(reply)) => ReplyV1::Details(reply.clone()),
        Ok(GroupReply::Jobs(reply)) => ReplyV1::Jobs(reply.clone()),
        Ok(GroupReply::Runs(reply)) => ReplyV1::Runs(reply.clone()),
        Ok(GroupReply::Alerts(reply)) => ReplyV1::Alerts(reply.clone()),
        Ok(GroupReply::Calendars(reply)) => ReplyV1::Calendars(reply.clone()),
        Err(refusal) => ReplyV1::Refused(refusal.clone()),
    };
    stored::versioned(MESSAGE_V1, &reply).into()
}

fn batch_reply(results: &[Result<Written, Refusal>]) -> ReplyV1<'static> {
    let verdicts = results.iter().map(|result| result.as_ref().ok()?.fired);
    if verdicts.clone().any(|fired| fired.is_some()) {
        ReplyV1::BatchWithVerdicts(results.to_vec(), verdicts.collect())
    } else {
        ReplyV1::Batch(results.to_vec())
    }
}

fn with_verdict(written: Written, fired: Option<Fired>) -> Written {
    Written { fired, ..written }
}

/// The reverse of [`encode_answer`]. If the answer cannot be decoded, the result of the call is unknown.
pub(super) fn decode_answer(bytes: &[u8]) -> Result<GroupReply, Refusal> {
    let unreadable = |error: RecordError| {
        tracing::warn!(%error, "cannot decode another node's response");
        Refusal::Unknown
    };
    match stored::decode("group response", MESSAGE_V1, bytes).map_err(unreadable)? {
        ReplyV1::Written(written) => Ok(GroupReply::Written(written)),
        ReplyV1::Task(None) => Ok(GroupReply::Task(None)),
        ReplyV1::Task(Some(view)) => {
            let view = TaskView::try_from(view).map_err(unreadable)?;
            Ok(GroupReply::Task(Some(Box::new(view))))
        }
        ReplyV1::Page { tasks, next } => {
            let tasks: Result<_, _> = tasks.into_iter().map(TaskView::try_from).collect();
            let tasks = tasks.map_err(unreadable)?;
            Ok(GroupReply::Page(Rows { tasks, next }))
        }
        ReplyV1::Dues(dues) => Ok(GroupReply::Dues(dues)),
        ReplyV1::Tasks { tasks, read } => {
            let tasks: Result<_, _> = tasks.into_iter().map(TaskView::try_from).collect();
            let tasks = tasks.map_err(unreadable)?;
            Ok(GroupReply::Tasks { tasks, read })
        }
        ReplyV1::Edited => Ok(GroupReply::Edited),
        ReplyV1::Unchanged => Ok(GroupReply::Unchanged),
        ReplyV1::Directory(bytes) => {
            let directory = stored::decode_directory(&bytes).map_err(unreadable)?;
            Ok(GroupReply::Directory(directory))
        }
        ReplyV1::Fires(fires) => Ok(GroupReply::Fires(fires)),
        ReplyV1::Batch(results) => Ok(GroupReply::Batch(results)),
        ReplyV1::Forecast(forecast) => Ok(GroupReply::Forecast(forecast)),
        ReplyV1::Granted(grant) => Ok(GroupReply::Granted(grant)),
        ReplyV1::Usage(usages) => Ok(GroupReply::Usage(usages)),
        ReplyV1::Backup(page) => Ok(GroupReply::Backup(page)),
        ReplyV1::Details(reply) => Ok(GroupReply::Details(reply)),
        ReplyV1::Jobs(reply) => Ok(GroupReply::Jobs(reply)),
        ReplyV1::Runs(reply) => Ok(GroupReply::Runs(reply)),
        ReplyV1::Alerts(reply) => Ok(GroupReply::Alerts(reply)),
        ReplyV1::Calendars(reply) => Ok(GroupReply::Calendars(reply)),
        ReplyV1::Deleted(written, fired) => Ok(GroupReply::Written(with_verdict(written, Some(fired)))),
        ReplyV1::BatchWithVerdicts(results, verdicts) => {
            let results = results.into_iter().zip(verdicts);
            let results = results.map(|(result, fired)| Ok(with_verdict(result?, fired)));
            Ok(GroupReply::Batch(results.collect()))
        }
        ReplyV1::Refused(refusal) => Err(refusal),
    }
}

impl From<&TaskView> for ViewV1<'static> {
    fn from(view: &TaskView) -> Self {
        Self {
            task: stored::encode_task(&view.task).into(),
            state: stored::encode_state(&view.state).into(),
        }
    }
}

impl TryFrom<ViewV1<'_>> for TaskView {
    type Error = RecordError;

    fn try_from(view: ViewV1<'_>) -> Result<Self, RecordError> {
        Ok(Self {
            task: stored::decode_task(&view.task)?,
            state: stored::decode_state(&view.state)?,
        })
    }
}

#[cfg(test)]
mod tests;
