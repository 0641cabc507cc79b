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
use crate::router::{CallResult, Cursor, Failed};
use xcron_core::apply::View;
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::features::periods::form::{retired_calendar_key, show_retired};
use xcron_core::features::periods::ledger::Unmet;
use xcron_core::features::periods::list::{list_periods, list_retired};
use xcron_core::features::periods::needs::{Ancestors, Question, sibling};
use xcron_core::intent::{Intent, Rejection, Request};
use xcron_core::release::Feature;
use xcron_core::secondary_index::{self, Facet};
use xcron_core::stored::{decode_state, encode_state};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{GroupId, Namespace, TaskId, TaskKey};
use xcron_types::json::JsonMembers;
use xcron_types::ledgers::RetiredLedger;
use xcron_types::periods::{PeriodList, PeriodQuery};

/// Maximum number of retired ledgers (period records kept after a task was deleted or lost its `period`) in one reply.
/// Each takes up to 40 KB.
const LEDGERS_AT_ONCE: usize = 32;
/// A page of retired ledgers is complete once it has this many, even if the client has asked for more.
const LEDGERS_PER_PAGE: usize = 4 * LEDGERS_AT_ONCE;

requests! { |replicas, group|
    /// Lists a page of a task's periods. The query and the reply are JSON, so that they can gain fields.
    ListPeriods(id: TaskId, query: String) -> String {
        wire: ([30, 0], [22, 0], Feature::Periods),
        to: (Route::Linearizable, id.key()),
        serve: read_periods(group, id, query, replicas.0.clock.wall_ms())?,
    }
    AskParent(question: Question) -> Option<Unmet> {
        wire: ([30, 1], [22, 1], Feature::Periods),
        to: (Route::Linearizable, question.parent),
        serve: answer_as_parent(group.store(), question)?,
    }
    /// The encoded state of a task, even if the task is deleted.
    ReadState(id: TaskId) -> Option<Vec<u8>> {
        wire: ([30, 2], [22, 2], Feature::Ledgers),
        to: (Route::Linearizable, id.key()),
        serve: group.store().state(id.key())?.as_ref().map(encode_state),
    }
    /// Lists the retired ledgers (period records kept after a task was deleted or lost its `period`) that are indexed
    /// under `label`. The reply has the ledgers as JSON, and the cursor to continue from if the group has more.
    ListRetired(id: GroupId, label: u64, from: Vec<u8>, limit: usize) -> (String, Option<Vec<u8>>) {
        wire: ([30, 3], [22, 3], Feature::Ledgers),
        to: (Route::Linearizable, id),
        serve: read_retired(group.store(), *label, from, LEDGERS_AT_ONCE.min(*limit))?,
    }
}

fn has_left_ledger(state: &TaskState) -> bool {
    state.life == Life::Deleted && state.any_ledger().is_some()
}

/// Reads up to `limit` retired ledgers: the records of done periods that remain after a task was deleted or lost its
/// `period`. Returns them as JSON, with the cursor of the next page.
///
/// Tasks with such a ledger are indexed under an internal label, whose hash is `label`.
fn read_retired(
    store: &GroupStore,
    label: u64,
    from: &[u8],
    limit: usize,
) -> Result<(String, Option<Vec<u8>>), Refusal> {
    let mut ledgers = Vec::new();
    let mut next = None;

    // Read one extra row, which is where the next page begins. `None` would mean that the store has dropped the index,
    // which it never does for a label.
    if let Some(rows) = store.with_facet_bounded(Facet::Label(label), from, limit + 1)? {
        for (_, key) in rows.found.iter().take(limit) {
            let Some(state) = store.state(*key)? else { continue };
            let stored_calendar = match retired_calendar_key(&state) {
                Some(calendar_key) => CalendarCopy::read(store, CalendarId::of_key(&calendar_key))?,
                None => None,
            };
            let calendar = stored_calendar.as_ref().map(|stored| &stored.calendar);
            ledgers.extend(show_retired(&state, calendar));
        }
        next = rows.found.get(limit).map(|(row, _)| row.clone()).or(rows.stopped_at);
    }

    let json = serde_json::to_string(&ledgers).expect("plain structs always encode");
    Ok((json, next))
}

/// Lists a page of a task's periods (the days, weeks or months that it processes) from its ledger, which records those
/// that are done. `query` and the result are JSON.
fn read_periods(group: &Group, id: &TaskId, query: &str, now_ms: u64) -> Result<String, Refusal> {
    let query = serde_json::from_str(query).map_err(|_| rpc::undecodable())?;

    // The details of a closed period are optional, so a row that cannot be read is treated as absent.
    let read_closed_period = |row: &_| group.store().row(row).ok()?;

    let page = match look_up(group, id)? {
        Some(view) if view.state.retired_ledger.is_none() => list_periods(&view, &query, now_ms, &read_closed_period),
        // A task that was deleted, or has lost its `period`, may have left its ledger behind.
        _ => match group.store().state(id.key())? {
            Some(state) => list_retired((id.key(), &state), &query, &read_closed_period),
            None => Err(Rejection::NotFound),
        },
    };

    let page = page.map_err(Refusal::Rejected)?;
    Ok(serde_json::to_string(&page).expect("plain structs always encode"))
}

pub fn answer_as_parent(store: &GroupStore, question: &Question) -> Result<Option<Unmet>, StoreError> {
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
        if !self.supports(Feature::Ledgers) {
            return Ok(None);
        }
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

    /// Lists a page of retired ledgers (period records kept after a task was deleted or lost its `period`), with the
    /// cursor of the next page.
    pub(super) async fn retired_ledgers(
        &self,
        namespace: Option<Namespace>,
        mut cursor: Cursor,
        limit: usize,
    ) -> CallResult<(Vec<RetiredLedger>, Option<Cursor>)> {
        // Ledgers are retired only once every node's release supports that. Either that is so now, or a local replica
        // shows that it was so earlier.
        let may_have_any = self.supports(Feature::Ledgers)
            || self
                .groups()
                .with_tasks()
                .any(|group| group.store().has_started_ledgers());
        if !may_have_any {
            return Ok((Vec::new(), None));
        }

        let index_key = secondary_index::retired_ledgers(namespace.as_ref().map(Namespace::as_str));
        // The last reply may take the page beyond this size, but never beyond `limit`.
        let sufficient_size = limit.min(LEDGERS_PER_PAGE);
        let mut ledgers = Vec::new();
        // Read the groups one after the other, until the page is full.
        while cursor.group.0 < self.groups().count().get() {
            if ledgers.len() >= sufficient_size {
                return Ok((ledgers, Some(cursor)));
            }

            let request = ListRetired(cursor.group, index_key, cursor.row.clone(), limit - ledgers.len());
            let (json, next_row) = self.call(request).await?;
            let received: Vec<RetiredLedger> = serde_json::from_str(&json).map_err(|_| Failed::Unknown)?;
            ledgers.extend(received);

            cursor = match next_row {
                Some(row) => Cursor {
                    group: cursor.group,
                    row,
                },
                None => cursor.next_group(),
            };
        }
        Ok((ledgers, None))
    }

    pub(super) async fn periods(&self, id: TaskId, query: PeriodQuery) -> CallResult<PeriodList> {
        let query = serde_json::to_string(&query).expect("plain structs always encode");
        serde_json::from_str(&self.call(ListPeriods(id, query)).await?).map_err(|_| Failed::Unknown)
    }

    /// Asks whether a parent task (one listed in `needs`) has closed a range of periods, meaning that each has
    /// succeeded or was marked as resolved. Returns `Some(None)` if it has, `Some(Some(_))` with the obstacle if it has
    /// not, and `None` if its group does not respond.
    pub fn ask_parent(&self, question: Question) -> BoxFuture<'_, Option<Option<Unmet>>> {
        Box::pin(async { self.call(AskParent(question)).await.ok() })
    }

    /// Validates the parent tasks of each write, and returns one result per write. A parent may be another write of the
    /// same batch. Each ancestor is read only once.
    pub(super) async fn check_all_needs(&self, requests: &[Request]) -> Vec<CallResult<()>> {
        // This cache has each task's parents, or `None` for a task that is missing or cannot be a parent. Fill it from
        // the batch first, so that the new definitions take the place of the stored ones.
        let mut parents_by_task = BTreeMap::new();
        for request in requests {
            if let Some(parents) = parents_set_by(request) {
                parents_by_task.insert(request.id.key(), Some(parents));
            }
        }

        let mut results = Vec::new();
        for request in requests {
            let result = if must_check_parents(request) {
                self.check_parents(request, &mut parents_by_task).await
            } else {
                Ok(())
            };
            results.push(result);
        }
        results
    }

    /// Walks through the ancestors of a written task, and rejects the write if they are invalid, for example missing or
    /// circular. `parents_by_task` caches the reads; its `None` stands for a task that is missing or has no `period`.
    async fn check_parents(
        &self,
        request: &Request,
        parents_by_task: &mut BTreeMap<TaskKey, Option<Vec<String>>>,
    ) -> CallResult<()> {
        // Check only newly added parents, so that a task whose parent was deleted can still be edited.
        let mut added_parents = parents_set_by(request).unwrap_or_default();
        if !matches!(request.intent, Intent::Create(_))
            && let Some(existing) = self.parents_of(request.id.clone()).await?
        {
            added_parents.retain(|parent| !existing.contains(parent));
        }

        // The walk names the next ancestor to read, and is then given that task's parents. All are in one namespace.
        let mut walk = Ancestors::new(request.id.id(), added_parents.into_iter());
        while let Some(id) = walk.wanted().and_then(|name| sibling(&request.id, name)) {
            let parents = match parents_by_task.entry(id.key()) {
                btree_map::Entry::Occupied(entry) => entry.into_mut(),
                btree_map::Entry::Vacant(entry) => entry.insert(self.parents_of(id).await?),
            };
            if let Err(reason) = walk.found(parents.clone()) {
                return Err(Failed::Rejected(Rejection::BadNeeds(reason)));
            }
        }
        Ok(())
    }

    async fn parents_of(&self, id: TaskId) -> CallResult<Option<Vec<String>>> {
        Ok(self
            .call(ReadTask(id))
            .await?
            .and_then(|sent| Some(sent.0.task.definition.period?.needs)))
    }
}
