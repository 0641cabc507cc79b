//! Lists a task's periods and their states for the API.

use crate::auxiliary::AuxKey;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{ClosedPeriod, Entry, Mark, Parents, PeriodLedger, Stage};
use crate::features::periods::request::no_period;
use crate::intent::Rejection;
use crate::task::{FireKey, LiveFire, StartedBy, TaskState, TaskView};
use xcron_schedule::Day;
use xcron_schedule::period::Unit;
use xcron_types::id::TaskKey;
use xcron_types::json::{Timestamp, malformed};
use xcron_types::periods::{PeriodList, PeriodQuery, PeriodState, PeriodStatus, PeriodWait};

/// Returns one page of the task's periods, newest first. `detail` reads the stored details of a closed period.
pub fn list_periods(
    TaskView { task, state }: &TaskView,
    query: &PeriodQuery,
    now_ms: u64,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    let (ledger, dates) = state.ledger.as_deref().zip(Dates::of(task)).ok_or_else(no_period)?;
    page((task.id.key(), state), (ledger, Some(&dates)), query, now_ms, detail)
}

/// Like [`list_periods`], for a task that is deleted or has lost its `period`.
pub fn list_retired(
    (key, state): (TaskKey, &TaskState),
    query: &PeriodQuery,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    page(
        (key, state),
        (state.any_ledger().ok_or(Rejection::NotFound)?, None),
        query,
        0,
        detail,
    )
}

fn page(
    (key, state): (TaskKey, &TaskState),
    (ledger, dates): (&PeriodLedger, Option<&Dates<'_>>),
    query: &PeriodQuery,
    now_ms: u64,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> Result<PeriodList, Rejection> {
    let parse = |text: &String| {
        let of_date = Unit::Day.parse(text).map(|day| ledger.unit.index(Day(day.into())));
        of_date
            .or_else(|_| ledger.unit.parse(text))
            .map_err(|why| Rejection::Invalid(malformed(format!("`page_token` {why}"))))
    };
    let last = query.page_token.as_ref().map_or(Ok(u32::MAX), parse)?;
    let passed = dates.map_or(0..0, |dates| dates.passed(ledger, state, now_ms));
    // The periods that count as missed although the ledger does not mark them yet, in ascending order.
    let unmarked: Vec<_> = dates
        .iter()
        .flat_map(|dates| dates.overlooked(ledger).chain(dates.cut_off(ledger, state, now_ms)))
        .collect();
    let state_of = |index: u32| {
        Some(match (ledger.entries.get(&index), ledger.mark(index)) {
            (Some(entry), _) if entry.is_missed() => PeriodState::Missed,
            (Some(entry), _) if entry.failure().is_some() => PeriodState::Failed,
            (Some(entry), _) => {
                wait(ledger, state, entry, now_ms).map_or(PeriodState::Running, |_| PeriodState::Waiting)
            }
            (None, Mark::Opened) => PeriodState::Succeeded,
            (None, Mark::Resolved) => PeriodState::Resolved,
            (None, Mark::Unopened) if passed.contains(&index) && dates?.owes(ledger, index) => PeriodState::Waiting,
            (None, Mark::Unopened) if unmarked.binary_search(&index).is_err() => return None,
            (None, _) => PeriodState::Missed,
        })
    };
    let all = ledger.entries.range(..ledger.first).map(|(index, _)| *index).chain(
        ledger.first
            ..ledger
                .marked()
                .end
                .max(passed.end)
                .max(unmarked.last().map_or(0, |last| last + 1)),
    );
    let all = all
        .rev()
        .filter(|index| *index <= last)
        .filter_map(|index| Some((index, state_of(index)?)));
    let mut wanted = all.filter(|(_, state)| query.state.is_empty() || query.state.contains(state));
    let mut list = PeriodList::default();
    for (index, own) in wanted
        .by_ref()
        .take(query.page_size.map_or(50, |size| size.0.try_into().unwrap_or(0)))
    {
        let shown = status(ledger, (key, state), (index, own), now_ms, detail);
        list.periods.push(shown);
    }
    list.next_page_token = wanted.next().map(|(index, _)| ledger.unit.label(index));
    (list.first, list.open) = (
        ledger.unit.label(ledger.first),
        (ledger.open().count() + unmarked.len()) as u64,
    );
    Ok(list)
}

/// The label of each waiting period, oldest first, with what it waits for.
pub fn waits(state: &TaskState, now_ms: u64) -> impl Iterator<Item = (String, PeriodWait)> {
    state.ledger.iter().flat_map(move |ledger| {
        ledger
            .entries
            .values()
            .filter_map(move |entry| Some((entry.run.label(), wait(ledger, state, entry, now_ms)?)))
    })
}

/// The run of the period that was started by the client request with the key `request`, if the task still remembers it.
pub fn started_by(state: &TaskState, request: u128) -> Option<FireKey> {
    let (ledger, (_, index)) = (
        state.ledger.as_ref()?,
        state.tracking.manual_runs.iter().find(|(own, _)| *own == request)?,
    );
    let mut ended = state.outcomes.iter().map(|ended| ended.fire);
    ledger
        .entries
        .get(index)
        .map(Entry::fire)
        .or_else(|| ended.rfind(|fire| fire.trigger.period().is_some_and(|run| run.index == *index)))
}

fn wait(ledger: &PeriodLedger, state: &TaskState, entry: &Entry, now_ms: u64) -> Option<PeriodWait> {
    let live = state.live.iter().find(|live| live.fire == entry.fire());
    if entry.failure().is_some()
        || live.is_some_and(|live| live.attempts > 0 || (live.at_ms() <= now_ms && !state.must_stay(live)))
    {
        return None;
    }
    let earlier = ledger
        .oldest_unclosed()
        .filter(|oldest| ledger.in_order && *oldest < entry.run.index);
    let (cause, task, period) = match (&entry.stage, earlier, ledger.doubt) {
        _ if state.retired_ledger.is_some() => ("definition", None, None),
        (Stage::Waiting(Parents::Unmet { task, unmet, .. }), ..) => {
            ("parent", Some(task.clone()), unmet.period.clone())
        }
        (Stage::Waiting(Parents::Unasked), ..) => ("parent", None, None),
        (_, Some(index), _) => ("earlier_period", None, Some(ledger.unit.label(index))),
        (.., Some((index, _))) => ("job_in_doubt", None, Some(ledger.unit.label(index))),
        _ if state.pause.is_some() && entry.run.by == StartedBy::Schedule => ("pause", None, None),
        _ => (if entry.not_before_ms > now_ms { "end" } else { "turn" }, None, None),
    };
    let mut wait = PeriodWait::default();
    (wait.cause, wait.task, wait.period) = (cause.to_owned(), task, period);
    Some(wait)
}

fn status(
    ledger: &PeriodLedger,
    (key, state): (TaskKey, &TaskState),
    (index, own): (u32, PeriodState),
    now_ms: u64,
    detail: &dyn Fn(&AuxKey) -> Option<ClosedPeriod>,
) -> PeriodStatus {
    let mut shown = PeriodStatus::new(ledger.unit.label(index), own);
    let (entry, failure) = ledger.entries.get(&index).map(|entry| (entry, entry.failure())).unzip();
    let (failure, time) = (failure.flatten(), |at_ms| {
        (at_ms != 0).then(|| Timestamp::from_millis(at_ms))
    });
    let known = entry.map(|entry| ClosedPeriod {
        run: entry.run,
        span_ms: entry.span_ms,
        at_ms: failure.map_or(0, |failure| failure.at_ms),
        note: entry.note.clone(),
    });
    if let Some(known) = known
        .or_else(|| detail(&ClosedPeriod::row(key, index)))
        .filter(|known| known.run.index == index)
    {
        (shown.start, shown.end, shown.ended_at) = (time(known.span_ms.0), time(known.span_ms.1), time(known.at_ms));
        (shown.fire_id, shown.note) = (Some(known.run.fire(0, 0).id(key, 0).to_string()), known.note);
    }
    shown.reason = failure
        .filter(|_| own != PeriodState::Missed)
        .map(|failure| failure.reason.name().into());
    shown.in_doubt = failure.is_some_and(|failure| failure.is_in_doubt());
    let retrying = state.retrying().find(|live| Some(live.fire) == entry.map(Entry::fire));
    shown.retry_at = retrying.and_then(|live| time(live.at_ms()));
    shown.in_doubt |= retrying.is_some_and(LiveFire::is_in_doubt);
    shown.waits_for = entry.and_then(|entry| wait(ledger, state, entry, now_ms));
    if own == PeriodState::Waiting && entry.is_none() {
        state
            .pause
            .as_ref()
            .map_or("due_time", |_| "pause")
            .clone_into(&mut shown.waits_for.get_or_insert_default().cause);
    }
    shown
}
