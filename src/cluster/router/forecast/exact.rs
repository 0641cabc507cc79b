//! Counts every run of a few minutes, one page of each group at a time. `core/forecast/exact.rs` counts one task.
//!
//! A group reads its recurring tasks, its paused one-shots, and the due index of those minutes. Timers that are due at
//! other times cost nothing. A namespace with few tasks in the group is read whole instead, so that it does not pay for
//! the tasks of others.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::router::call::Router;
use crate::router::dues::Missing;
use crate::router::refusal::Refusal;
use crate::router::rpc::{Route, requests};
use crate::router::scan;
use crate::router::selection::{is_in, namespace_keys_if_at_most};
use xcron_core::apply::{TimerKind, View};
use xcron_core::forecast::Forecast;
use xcron_core::forecast::exact::CountedMinutes;
use xcron_core::secondary_index::{self, IndexTerm};
use xcron_core::task::TaskState;
use xcron_schedule::steps;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::FORECAST_STEPS_MAX;

const PAGE_ROWS: usize = 512;
const GROUPS_AT_ONCE: usize = 4;
/// A count that takes longer ends early, and is marked as an estimate.
const TIME_MAX: Duration = Duration::from_secs(20);
/// The runs of further targets count only towards the total.
const TARGETS_MAX: usize = 10_000;

requests! { |replicas, group|
    /// Counts one page of a group's tasks. The reply says where the next page begins.
    CountSpan(id: GroupId, namespace: Option<String>, span: CountedMinutes, from: Position) -> (Forecast, Option<Position>) {
        wire: ([31, 5], [23, 5]),
        to: (Route::Leader, id),
        serve: count_page(group.store(), namespace.as_deref(), *span, from).await?,
    }
}

/// Where a page begins. A count goes through the variants in order. Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::router) enum Position {
    Start,
    Recurring(Vec<u8>),
    Paused(Vec<u8>),
    Due(u64, TaskKey),
}

impl Position {
    /// Whether a task that is found here counts here. A task can be in several indexes, and must count once.
    fn counts(&self, state: &TaskState) -> bool {
        match self {
            Self::Start => true,
            Self::Recurring(_) => state.is_recurring(),
            Self::Paused(_) => !state.is_recurring(),
            Self::Due(..) => !state.is_recurring() && state.pause.is_none(),
        }
    }
}

async fn count_page(
    store: &GroupStore,
    namespace: Option<&str>,
    span: CountedMinutes,
    from: &Position,
) -> Result<(Forecast, Option<Position>), Refusal> {
    let (keys, next) = read_keys(store, namespace, span, from)?;

    let mut forecast = Forecast::default();
    let mut steps_taken = 0;
    for key in keys {
        tokio::task::consume_budget().await;
        let Some(state) = store.state(key)? else { continue };
        if !from.counts(&state) || namespace.is_some_and(|name| !is_in(&state, name)) {
            continue;
        }

        let mut timetable = None;
        if state.is_recurring() && steps_taken < FORECAST_STEPS_MAX {
            timetable = store.task(key)?.and_then(|task| task.timetable().ok().flatten());
        }
        forecast.is_estimate |= state.is_recurring() && steps_taken >= FORECAST_STEPS_MAX;

        let ((), steps) = steps::counted(|| span.count(&mut forecast, key, &state, timetable));
        steps_taken += steps;
    }
    Ok((forecast, next))
}

/// Returns the tasks of one page, and where the next one begins.
fn read_keys(
    store: &GroupStore,
    namespace: Option<&str>,
    span: CountedMinutes,
    from: &Position,
) -> Result<(Vec<TaskKey>, Option<Position>), StoreError> {
    // Only the index of a target can be dropped, so these two always exist.
    let read_index = |index_term, row: &[u8]| {
        let page = scan::tasks_with_index_term(store, index_term, row, PAGE_ROWS)?;
        Ok::<_, StoreError>(page.map_or((Vec::new(), None), |page| (page.rows, page.next)))
    };

    match from {
        Position::Start => {
            if let Some(name) = namespace
                && let Some(keys) = namespace_keys_if_at_most(store, name, PAGE_ROWS)?
            {
                return Ok((keys, None));
            }
            Ok((Vec::new(), Some(Position::Recurring(scan::START))))
        }
        Position::Recurring(row) => {
            let (keys, next) = read_index(IndexTerm::Label(secondary_index::periodic()), row)?;
            let next = next.map_or(Position::Paused(scan::START), Position::Recurring);
            Ok((keys, Some(next)))
        }
        Position::Paused(row) => {
            let (keys, next) = read_index(IndexTerm::Paused, row)?;
            let next = next.map_or(Position::Due(span.from_ms, TaskKey([0; 16])), Position::Paused);
            Ok((keys, Some(next)))
        }
        Position::Due(at_ms, key) => {
            let page = scan::due_index(store, (*at_ms, *key), span.end_ms, PAGE_ROWS)?;
            let runs = page
                .rows
                .into_iter()
                .filter(|(.., timer)| timer.kind == TimerKind::Fire);
            let next = page.next.map(|(at_ms, key)| Position::Due(at_ms, key));
            Ok((runs.map(|(_, key, _)| key).collect(), next))
        }
    }
}

impl Router {
    /// Counts the runs of a namespace, or of all, in `span`. Also returns the groups that did not respond.
    pub(in crate::router) async fn count_span(
        &self,
        namespace: Option<String>,
        span: CountedMinutes,
    ) -> (Forecast, Vec<Missing>) {
        let total = Mutex::new(Forecast::default());
        let deadline = self.0.clock.monotonic() + TIME_MAX;

        let groups: Vec<GroupId> = self.groups().count().iter().collect();
        let counting =
            stream::iter(groups).map(|group| self.count_group(group, namespace.clone(), span, deadline, &total));
        let mut missing = counting.buffer_unordered(GROUPS_AT_ONCE).concat().await;

        missing.sort_by_key(|missing| missing.group);
        (total.into_inner(), missing)
    }

    /// Adds one group's runs to `total`. Returns the group if it did not respond.
    async fn count_group(
        &self,
        group: GroupId,
        namespace: Option<String>,
        span: CountedMinutes,
        deadline: Duration,
        total: &Mutex<Forecast>,
    ) -> Vec<Missing> {
        let mut next = Some(Position::Start);
        while let Some(from) = next.take() {
            if self.0.clock.monotonic() >= deadline {
                total.lock().is_estimate = true;
                break;
            }

            let request = std::iter::once(CountSpan(group, namespace.clone(), span, from));
            let add_page = |_, (mut page, rest): (Forecast, Option<Position>)| {
                let mut total = total.lock();
                if total.targets.len() >= TARGETS_MAX {
                    page.targets.retain(|target, _| total.targets.contains_key(target));
                }
                total.add(page);
                next = rest;
            };
            let missing = self.scatter(request, 1, add_page).await;
            if !missing.is_empty() {
                return missing;
            }
        }
        Vec::new()
    }
}
