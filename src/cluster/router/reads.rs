//! The requests that read tasks.

use crate::router::dues::Dues;
use crate::router::fires::{Fires, read_fires};
use crate::router::pages::{Rows, read_tasks};
use crate::router::read::look_up;
use crate::router::rpc::{Route, requests};
use crate::router::selection::{TaskPageQuery, TimelineQuery};
use crate::router::wire::SentTask;
use crate::router::{DueCursor, forecast};
use xcron_core::forecast::Forecast;
use xcron_core::secondary_index::IndexTerm;
use xcron_types::id::{GroupId, TaskId, TaskKey};
use xcron_types::limits::LIST_TASKS_MAX;

requests! { |replicas, group|
    ReadTask(id: TaskId) -> Option<SentTask> {
        wire: ([1], [1]),
        to: (Route::Linearizable, id.key()),
        serve: look_up(group, id)?.map(SentTask),
    }
    ReadStaleTask(id: TaskId) -> Option<SentTask> {
        wire: ([2], [1]),
        to: (Route::Nearest, id.key()),
        serve: look_up(group, id)?.map(SentTask),
    }
    /// Reads several tasks of a group. The reply has the tasks that exist, and how many of `keys` were processed before
    /// the reply was full.
    ReadTasks(id: GroupId, keys: Vec<TaskKey>) -> (Vec<SentTask>, usize) {
        wire: ([5], [5]),
        to: (Route::Newest, id),
        serve: read_tasks(group, keys)?,
    }
    ReadFires(id: TaskId, before: u64, limit: usize) -> Option<Fires> {
        wire: ([9], [8]),
        to: (Route::Linearizable, id.key()),
        serve: read_fires(group, id, *before, LIST_TASKS_MAX.min(*limit))?,
    }
    ReadPage(id: GroupId, from: Vec<u8>) -> Rows {
        wire: ([3], [2]),
        to: (Route::Linearizable, id),
        serve: Rows::read(group, from)?,
    }
    ReadStalePage(id: GroupId, from: Vec<u8>) -> Rows {
        wire: ([8], [2]),
        to: (Route::Newest, id),
        serve: Rows::read(group, from)?,
    }
    FindByIndexTerm(id: GroupId, index_term: IndexTerm, from: Vec<u8>) -> Rows {
        wire: ([11], [2]),
        to: (Route::Newest, id),
        serve: Rows::find(group, *index_term, from)?,
    }
    FindByIds(id: GroupId, start: String, from: Vec<u8>) -> Rows {
        wire: ([14], [2]),
        to: (Route::Newest, id),
        serve: Rows::with_ids(group, start, from)?,
    }
    ListNamespaceTasks(asked: TaskPageQuery) -> Rows {
        wire: ([23], [2]),
        to: (if asked.is_linearizable { Route::Linearizable } else { Route::Newest }, asked.group),
        serve: asked.read(group.store()).await?,
    }
    ReadDues(id: GroupId, from: DueCursor, before_ms: u64, limit: usize) -> Dues {
        wire: ([4], [4]),
        to: (Route::Newest, id),
        serve: Dues::read(group.store(), *from, *before_ms, LIST_TASKS_MAX.min(*limit))?,
    }
    ReadFailures(id: GroupId, from: DueCursor, before_ms: u64, limit: usize) -> Dues {
        wire: ([12], [4]),
        to: (Route::Newest, id),
        serve: Dues::of_failures(group.store(), *from, *before_ms, LIST_TASKS_MAX.min(*limit))?,
    }
    ListNamespaceTimeline(asked: TimelineQuery) -> Dues {
        wire: ([24], [4]),
        to: (Route::Newest, asked.group),
        serve: asked.read(group.store()).await?,
    }
    CountDayOf(id: GroupId, namespace: String, from_ms: u64) -> Forecast {
        wire: ([22], [10]),
        to: (Route::Leader, id),
        serve: forecast::count_of(group.store(), namespace, *from_ms).await?,
    }
}
