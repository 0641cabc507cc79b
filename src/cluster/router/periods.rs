//! Routes the requests for periods (the days, weeks or months that a task processes): reading a task's ledger (its
//! record of which periods are done), asking whether a parent task has finished its periods, and validating the parents
//! in `needs`.

use std::collections::{BTreeMap, btree_map};

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::call::Router;
use crate::router::read::look_up;
use crate::router::reads::ReadTask;
use crate::router::refusal::Refusal;
use crate::router::rpc::{Route, requests};
use crate::router::{CallResult, Cursor, Failed, scan};
use xcron_core::apply::View;
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::features::periods::form::{retired_calendar_key, show_retired};
use xcron_core::features::periods::ledger::Unmet;
use xcron_core::features::periods::list::{list_periods, list_retired};
use xcron_core::features::periods::needs::{Ancestors, DateQuery, ParentQuery, sibling};
use xcron_core::intent::{Intent, Rejection, Request};
use xcron_core::secondary_index::{self, IndexTerm};
use xcron_core::stored::{decode_state, encode_state};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{GroupId, Namespace, TaskId, TaskKey};
use xcron_types::json::JsonMembers;
use xcron_types::ledgers::RetiredLedger;
use xcron_types::periods::{PeriodList, PeriodQuery};

/// Maximum number of retired ledgers (period records kept after a task was deleted or lost its `period`) in one reply.
/// Each takes up to 40 KB, or 9 KB for each year of hours.
const LEDGERS_AT_ONCE: usize = 32;
/// A page of retired ledgers is complete once it has this many, even if the client has asked for more.
const LEDGERS_PER_PAGE: usize = 4 * LEDGERS_AT_ONCE;

requests! { |replicas, group|
    /// Lists a page of a task's periods. The query and the reply are JSON, so that they can gain fields.
    ListPeriods(id: TaskId, query: String) -> String {
        wire: ([30, 0], [22, 0]),
        to: (Route::Linearizable, id.key()),
        serve: read_periods(group, id, query, replicas.0.clock.wall_ms())?,
    }
    /// Like [`AskParent`]. Only a node of the previous release sends it, until that node sees its own upgrade as complete.
    #[expect(dead_code, reason = "this release only serves it")]
    AskParentByDate(question: DateQuery) -> Option<Unmet> {
        wire: ([30, 1], [22, 1]),
        to: (Route::Linearizable, question.parent),
        serve: answer_as_parent(group.store(), &question.in_any_zone())?,
    }
    /// The encoded state of a task, even if the task is deleted.
    ReadState(id: TaskId) -> Option<Vec<u8>> {
        wire: ([30, 2], [22, 2]),
        to: (Route::Linearizable, id.key()),
        serve: group.store().state(id.key())?.as_ref().map(encode_state),
    }
    /// Lists the retired ledgers (period records kept after a task was deleted or lost its `period`) that are indexed
    /// under `label`. The reply has the ledgers as JSON, and the cursor to continue from if the group has more.
    ListRetired(id: GroupId, label: u64, from: Vec<u8>, limit: usize) -> (String, Option<Vec<u8>>) {
        wire: ([30, 3], [22, 3]),
        to: (Route::Linearizable, id),
        serve: read_retired(group.store(), *label, from, LEDGERS_AT_ONCE.min(*limit))?,
    }
    AskParent(question: ParentQuery) -> Option<Unmet> {
        wire: ([30, 4], [22, 4]),
        to: (Route::Linearizable, question.parent),
        serve: answer_as_parent(group.store(), question)?,
    }
}

/// The parents of the tasks that have been looked up so far. `None` stands for a task that cannot be a parent, because
/// it is missing or has no `period`.
type ParentCache = BTreeMap<TaskKey, Option<Vec<String>>>;

fn has_left_ledger(state: &TaskState) -> bool {
    state.life == Life::Deleted && state.any_ledger().is_some()
}

/// Reads up to `limit` retired ledgers, and returns them as JSON with the cursor of the next page.
///
/// A retired ledger is the record of done periods that a task leaves behind when it is deleted or loses its `period`.
/// Such tasks are indexed under an internal label, whose hash is `label`.
fn read_retired(
    store: &GroupStore,
    label: u64,
    from: &[u8],
    limit: usize,
) -> Result<(String, Option<Vec<u8>>), Refusal> {
    let mut ledgers = Vec::new();
    let mut next = None;

    // The store always has an index for a label, so there is always a page.
    if let Some(page) = scan::secondary_index_table(store, IndexTerm::Label(label), from, limit)? {
        for (_, task) in page.rows {
            if let Some(ledger) = read_retired_ledger(store, task)? {
                ledgers.push(ledger);
            }
        }
        next = page.next;
    }

    let json = serde_json::to_string(&ledgers).expect("plain structs always encode");
    Ok((json, next))
}

/// Reads a task's retired ledger in its API form. Returns `None` if the task has none.
fn read_retired_ledger(store: &GroupStore, task: TaskKey) -> Result<Option<RetiredLedger>, Refusal> {
    let Some(state) = store.state(task)? else {
        return Ok(None);
    };

    // If the task used a calendar of business days, showing its periods needs that calendar.
    let stored_calendar = match retired_calendar_key(&state) {
        Some(calendar_key) => CalendarCopy::read(store, CalendarId::of_key(&calendar_key))?,
        None => None,
    };
    let calendar = stored_calendar.as_ref().map(|stored| &stored.calendar);
    Ok(show_retired(&state, calendar))
}

/// Lists a page of the periods (days, weeks or months) that a task processes. `query` and the result are JSON.
///
/// A task that was deleted or has lost its `period` is listed from its retired ledger: the record of periods that it
/// has left behind.
fn read_periods(group: &Group, id: &TaskId, query: &str, now_ms: u64) -> Result<String, Refusal> {
    let query = serde_json::from_str(query).map_err(|_| rpc::undecodable())?;

    // The times and the note of a finished period are optional, so a read error only leaves them out.
    let read_details = |row_key: &_| group.store().row(row_key).ok()?;

    let page = match look_up(group, id)? {
        Some(view) if view.state.retired_ledger.is_none() => list_periods(&view, &query, now_ms, &read_details),
        // Read the state directly, because `look_up` does not return deleted tasks.
        _ => match group.store().state(id.key())? {
            Some(state) => list_retired((id.key(), &state), &query, &read_details),
            None => Err(Rejection::NotFound),
        },
    };

    let page = page.map_err(Refusal::Rejected)?;
    Ok(serde_json::to_string(&page).expect("plain structs always encode"))
}

pub fn answer_as_parent(store: &GroupStore, question: &ParentQuery) -> Result<Option<Unmet>, StoreError> {
    let task = store.task(question.parent)?;
    let state = store.state(question.parent)?;
    Ok(question.answer(task.as_ref().zip(state.as_ref())))
}

/// Returns the parent tasks (`needs`) that a write sets. Returns `None` for a definition without `period`, and for any
/// other write that sets no parents.
fn parents_set_by(request: &Request) -> Option<Vec<String>> {
    match request.intent.bare() {
        Intent::Create(new) | Intent::Put(new, _) | Intent::Arm(new, ..) => Some(new.period.as_ref()?.needs.clone()),
        Intent::Patch(patch, _) => {
            let patch = JsonMembers::parse(patch.as_bytes()).ok()?;
            let needs = patch.object("needs").ok()?;
            let tasks = serde_json::from_str(needs.get("tasks")?.get()).ok()?;
            xcron_core::features::periods::form::parents(tasks).ok()
        }
        _ => None,
    }
}

/// Returns a cache with the parents that `writes` give their tasks, so that these take the place of the stored ones.
fn parents_defined_by(writes: &[Request]) -> ParentCache {
    let mut cache = ParentCache::new();
    for write in writes {
        if let Some(parents) = parents_set_by(write) {
            // `None` would stand for a task that cannot be a parent, because it is missing or has no `period`.
            cache.insert(write.id.key(), Some(parents));
        }
    }
    cache
}

/// Whether a write names parent tasks that must be validated. Imports are exempt, because an export may list a child
/// before its parent.
pub(super) fn must_check_parents(request: &Request) -> bool {
    if let Intent::Create(new) | Intent::Put(new, _) = request.intent.bare()
        && let Some(rule) = &new.period
        && rule.is_imported()
    {
        return false;
    }
    parents_set_by(request).is_some_and(|parents| !parents.is_empty())
}

impl Router {
    pub(super) async fn deleted_with_ledger(&self, id: TaskId) -> CallResult<Option<TaskState>> {
        Ok(self.stored_state(id).await?.filter(has_left_ledger))
    }

    pub(super) async fn stored_state(&self, id: TaskId) -> CallResult<Option<TaskState>> {
        let bytes = self.call(ReadState(id)).await?;
        bytes
            .as_deref()
            .map(decode_state)
            .transpose()
            .map_err(|_| Failed::Unknown)
    }

    /// Lists a page of up to `limit` ledgers that tasks left behind when they were deleted or lost their `period`. Also
    /// returns the cursor of the next page. Without a `namespace`, lists those of all namespaces.
    pub(super) async fn retired_ledgers(
        &self,
        namespace: Option<Namespace>,
        mut cursor: Cursor,
        limit: usize,
    ) -> CallResult<(Vec<RetiredLedger>, Option<Cursor>)> {
        // The cursor moves through the groups one after the other.
        let mut page = Vec::new();
        while usize::from(cursor.group.0) < self.task_group_count() {
            // Ledgers can be large, so a page may end before it reaches the client's limit.
            let is_page_large_enough = page.len() >= LEDGERS_PER_PAGE;
            if page.len() >= limit || is_page_large_enough {
                return Ok((page, Some(cursor)));
            }

            let room_left = limit - page.len();
            let (ledgers, next_cursor) = self
                .fetch_retired_ledgers(namespace.as_ref(), &cursor, room_left)
                .await?;
            page.extend(ledgers);
            cursor = next_cursor;
        }
        Ok((page, None))
    }

    /// Fetches up to `limit` retired ledgers from the group at `cursor`. Also returns the cursor after them, which is
    /// in the next group if this one has no more.
    async fn fetch_retired_ledgers(
        &self,
        namespace: Option<&Namespace>,
        cursor: &Cursor,
        limit: usize,
    ) -> CallResult<(Vec<RetiredLedger>, Cursor)> {
        // Tasks with a retired ledger have a hidden label, so that the index of labels can find them.
        let hidden_label = secondary_index::retired_ledgers(namespace.map(Namespace::as_str));
        let request = ListRetired(cursor.group, hidden_label, cursor.row.clone(), limit);
        let (json, next_row) = self.call(request).await?;
        let ledgers: Vec<RetiredLedger> = serde_json::from_str(&json).map_err(|_| Failed::Unknown)?;

        let next_cursor = match next_row {
            Some(row) => Cursor {
                group: cursor.group,
                row,
            },
            None => cursor.next_group(),
        };
        Ok((ledgers, next_cursor))
    }

    pub(super) async fn periods(&self, id: TaskId, query: PeriodQuery) -> CallResult<PeriodList> {
        let query = serde_json::to_string(&query).expect("plain structs always encode");
        serde_json::from_str(&self.call(ListPeriods(id, query)).await?).map_err(|_| Failed::Unknown)
    }

    /// Asks whether a parent task (one listed in `needs`) has closed a range of periods, meaning that each has
    /// succeeded or was marked as resolved. Returns `Some(None)` if it has, `Some(Some(_))` with the obstacle if it has
    /// not, and `None` if its group does not respond.
    pub fn ask_parent(&self, question: ParentQuery) -> BoxFuture<'_, Option<Option<Unmet>>> {
        Box::pin(async move { self.call(AskParent(question)).await.ok() })
    }

    /// Validates the parent tasks that each of `writes` names, and returns one result per write. A parent may be
    /// created by another write of the same batch.
    pub(super) async fn check_parents_of_all(&self, writes: &[Request]) -> Vec<CallResult<()>> {
        // All checks share one cache, so that no ancestor is read twice.
        let mut known_parents = parents_defined_by(writes);

        let mut results = Vec::new();
        for write in writes {
            let result = if must_check_parents(write) {
                self.check_parents(write, &mut known_parents).await
            } else {
                Ok(())
            };
            results.push(result);
        }
        results
    }

    /// Rejects a write if the parent tasks that it adds are missing, form a cycle, or have too many ancestors.
    async fn check_parents(&self, write: &Request, cache: &mut ParentCache) -> CallResult<()> {
        // Check only newly added parents, so that a task whose parent was deleted can still be edited.
        let added_parents = self.parents_added_by(write).await?;

        // The search does no I/O: it names the ancestor that it wants next, and this loop looks up that task's parents.
        let mut search = Ancestors::new(write.id.id(), added_parents.into_iter());
        while let Some(name) = search.wanted() {
            // A parent is always in its child's namespace, so `sibling` builds the id of `name` in that namespace.
            let Some(ancestor) = sibling(&write.id, name) else {
                // The name is not a valid id. That does not happen, because the API validates every parent's name.
                break;
            };

            let parents = self.cached_parents_of(ancestor, cache).await?;
            if let Err(reason) = search.found(parents) {
                return Err(Failed::Rejected(Rejection::BadNeeds(reason)));
            }
        }
        Ok(())
    }

    /// Returns the parent tasks that a write names, except those that the stored task already has.
    async fn parents_added_by(&self, request: &Request) -> CallResult<Vec<String>> {
        let mut parents = parents_set_by(request).unwrap_or_default();
        if !matches!(request.intent, Intent::Create(_))
            && let Some(existing) = self.parents_of(request.id.clone()).await?
        {
            parents.retain(|parent| !existing.contains(parent));
        }
        Ok(parents)
    }

    /// Like [`Self::parents_of`], but reads the task only if it is not in `cache` yet.
    async fn cached_parents_of(&self, id: TaskId, cache: &mut ParentCache) -> CallResult<Option<Vec<String>>> {
        let parents = match cache.entry(id.key()) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => entry.insert(self.parents_of(id).await?),
        };
        Ok(parents.clone())
    }

    /// Reads the parent tasks that a task names in `needs`. Returns `None` if the task is missing or has no `period`.
    async fn parents_of(&self, id: TaskId) -> CallResult<Option<Vec<String>>> {
        Ok(self
            .call(ReadTask(id))
            .await?
            .and_then(|sent| Some(sent.0.task.definition.period?.needs)))
    }
}
