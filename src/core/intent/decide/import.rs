//! Decides how an imported task continues. `export.rs` has the overview.
//!
//! An import is decided as a create, whose operation is then wrapped with the task's state.

use crate::apply::View;
use crate::form::schedule::ScheduleError;
use crate::intent::budget::find_first_due_of_new;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, created_response, is_past};
use crate::intent::{ImportTerms, Intent, Rejection};
use crate::op::{Import, Op};
use crate::stored;
use crate::task::imported::{ExportedRuns, ImportedState, failure_in_doubt};
use crate::task::{Definition, Delivery, FireKey, LiveFire, Outcome, Task, TaskState, Trigger};
use xcron_schedule::{DayChoice, Timetable};
use xcron_types::limits::REPLAYS_MAX;

impl<V: View> Decider<'_, V> {
    /// The first due time of an imported task. `None` if the request is no import, or the task starts as a new one.
    pub(super) fn imported_first_due(&self, definition: &Definition) -> Result<Option<u64>, Undecided<V::Error>> {
        let Intent::Import(_, terms) = &self.request.intent else {
            return Ok(None);
        };

        let due_ms = match terms.state.next_due_ms {
            // The ledger finds the periods that have come due since the export.
            Some(due_ms) if definition.period.is_some() && due_ms <= self.at.now_ms => return Ok(None),
            Some(due_ms) => due_ms,
            None if terms.state.runs.is_some() => TaskState::NO_DUE,
            None => return Ok(None),
        };

        // The schedule may have ended, but must not be more expensive than that of a new task.
        if let Some(timetable) = self.timetable_with_calendar(definition, self.created_ms()?)?
            && let Err(error @ ScheduleError::TooManySteps) =
                find_first_due_of_new(Some(&timetable), &definition.bounds, self.received_ms)
        {
            return Err(Rejection::BadSchedule(error.to_string()).into());
        }
        Ok(Some(due_ms))
    }

    /// Completes the decision for an import's create. `stored` is the state that the id has in this cluster.
    pub(super) fn import(&self, create: Decision, terms: &ImportTerms, stored: Option<&TaskState>) -> Decided<V> {
        let Intent::Create(definition) = self.request.intent.bare() else {
            return Ok(create);
        };

        match (create, stored) {
            (Decision::Propose(op, written), _) if written.is_new => self.with_state(op, definition, terms, None),
            (Decision::Already(_), Some(stored)) if self.must_replace(stored, &terms.state)? => {
                match self.with_calendar_check_and_initial_state(self.create(definition, None)?) {
                    Decision::Propose(op, _) => self.with_state(op, definition, terms, Some(stored)),
                    already @ Decision::Already(_) => Ok(already),
                }
            }
            (decision, _) => Ok(decision),
        }
    }

    /// Whether the imported state replaces that of a task with the same definition, as one that `xcron apply` has just
    /// created. Fails if that task has had runs of its own, and lacks the imported ones.
    fn must_replace(&self, stored: &TaskState, imported: &ImportedState) -> Result<bool, Undecided<V::Error>> {
        let exported_created_ms = self.initial_state().and_then(|initial| initial.created_ms);
        let is_copy = Some(self.read_task(stored)?.created_ms) <= exported_created_ms;

        let lacks_runs = imported.runs.as_ref().is_some_and(|runs| {
            // A copy forgets the runs that it has finished since an earlier import.
            let has_gone_on = stored.dues_past > runs.dues_past || stored.manual_fires > runs.manual_fires;
            let is_repetition = is_copy && has_gone_on;
            !is_repetition && !runs.are_known_to(stored, imported.revision)
        });

        let is_due = stored.pause.is_none() && stored.next_start_ms().is_some_and(|at_ms| at_ms <= self.at.now_ms);
        if stored.is_unused() && !is_due {
            let has_state = imported.runs.is_some() || imported.pause.is_some() || imported.moved_from_ms.is_some();
            return Ok(lacks_runs || (has_state && !is_copy));
        }
        if lacks_runs {
            return Err(Rejection::LacksImportedRuns.into());
        }
        Ok(false)
    }

    /// Wraps the operation that creates the task with the task's state.
    fn with_state(
        &self,
        mut create: Op<'static>,
        definition: &Definition,
        terms: &ImportTerms,
        replaced: Option<&TaskState>,
    ) -> Decided<V> {
        let mut state = self.plan_state(definition, terms)?;
        if state.pause.is_none() {
            state.pause = replaced.and_then(|replaced| replaced.pause.clone());
        }

        let revision_min = replaced.map_or(0, |replaced| replaced.revision.saturating_add(1));
        let revision = raise_revision(&mut create, state.revision.max(revision_min));
        let import = Import {
            key: self.key,
            replaces: replaced.map(|replaced| replaced.revision),
            revision,
            state,
            at_ms: self.at.now_ms,
            expire_ms: self.expire_ms_with_failures(definition),
        };
        let op = Op::Import(Box::new(import), Box::new(create));
        Ok(Decision::Propose(op, created_response(revision)))
    }

    /// Adapts the exported state to the time that has passed since the export.
    fn plan_state(&self, definition: &Definition, terms: &ImportTerms) -> Result<ImportedState, Undecided<V::Error>> {
        let now_ms = self.at.now_ms;
        let created_ms = self.created_ms()?;
        let mut state = terms.state.clone();

        let due_ms = Some(self.first_due(definition, created_ms)?).filter(|due_ms| *due_ms != TaskState::NO_DUE);
        if due_ms != state.next_due_ms {
            set_regular_due_time(&mut state, due_ms);
        }

        // The old cluster may have sent the timer, or its client may have deleted it there.
        let is_overdue_timer = !definition.schedule.is_periodic()
            && due_ms.is_some_and(|due_ms| is_past(due_ms, self.received_ms))
            && !is_paused(&state, now_ms);
        if is_overdue_timer && !terms.was_overdue && !terms.runs_overdue {
            return Err(self.past().into());
        }

        let must_not_repeat = definition.delivery == Delivery::AtMostOnce || terms.has_unknown_ids;
        if must_not_repeat && !terms.runs_overdue && definition.period.is_none() {
            let timetable = self.timetable_with_calendar(definition, created_ms)?;
            let last_started_ms = now_ms.saturating_sub(self.jitter_offset_ms(definition));
            doubt_waiting_runs(&mut state, now_ms);
            if terms.state.next_due_ms.is_some() {
                doubt_due_times(&mut state, timetable.as_ref(), last_started_ms);
            }
        }

        self.spend_shifted_due_times(definition, &mut state)?;
        if let Some(runs) = &mut state.runs {
            adapt_to_definition(runs, definition);
            for failure in &mut runs.in_doubt {
                failure.at_ms = now_ms;
            }
        }
        Ok(state)
    }

    /// Keeps a run from being repeated whose day became a holiday after it had run. This cluster does not know when the
    /// calendar changed, so it would move that run to the next business day.
    fn spend_shifted_due_times(
        &self,
        definition: &Definition,
        state: &mut ImportedState,
    ) -> Result<(), Undecided<V::Error>> {
        let now_ms = self.at.now_ms;
        let (Some(next_due_ms), Some(runs)) = (state.next_due_ms, &mut state.runs) else {
            return Ok(());
        };
        let calendar = definition.bounds.calendar.as_ref();
        let moves_runs_later = calendar.is_some_and(|calendar| calendar.choice == DayChoice::Next);
        if !moves_runs_later || state.moved_from_ms.is_some() {
            return Ok(());
        }

        let next_after_now = |definition: &Definition| -> Result<Option<u64>, Undecided<V::Error>> {
            let timetable = self.timetable_with_calendar(definition, self.created_ms()?)?;
            Ok(timetable.and_then(|timetable| timetable.next_after(now_ms)))
        };
        let mut without_calendar = definition.clone();
        without_calendar.bounds.calendar = None;
        let next_unmoved_ms = next_after_now(&without_calendar)?.unwrap_or(u64::MAX);

        // A due time before both of these was moved from the past, and the old cluster had left it behind.
        if let Some(due_ms) = next_after_now(definition)?
            && due_ms < next_due_ms.min(next_unmoved_ms)
            && let Err(position) = runs.spent_due_times.binary_search(&due_ms)
        {
            runs.spent_due_times.insert(position, due_ms);
        }
        Ok(())
    }
}

/// Gives the task that `create` stores at least this revision, and returns the task's revision.
fn raise_revision(create: &mut Op<'_>, revision: u32) -> u32 {
    let encoded = create.task_mut().expect("a create has a task");
    let task = stored::decode_task(encoded).expect("a release reads what it writes");
    let revision = revision.max(task.revision);
    *encoded = stored::encode_task(&Task { revision, ..task }).into();
    revision
}

/// Drops the runs that the definition cannot send, in case somebody has edited the export.
fn adapt_to_definition(runs: &mut ExportedRuns, definition: &Definition) {
    if definition.period.is_some() {
        runs.leave_periods_to_ledger();
    }
    if definition.callback.on_result.is_none() {
        runs.live.retain(|live| live.fire.trigger != Trigger::Result);
        runs.results.clear();
    }
}

fn set_regular_due_time(state: &mut ImportedState, due_ms: Option<u64>) {
    state.next_due_ms = due_ms;
    state.moved_from_ms = None;
    state.restarts_since_ms = None;
}

fn is_paused(state: &ImportedState, at_ms: u64) -> bool {
    let pause = state.pause.as_ref();
    pause.is_some_and(|pause| pause.until_ms.is_none_or(|until_ms| at_ms < until_ms))
}

/// Turns the unfinished runs whose next attempt was due by `now_ms` into failures in doubt.
fn doubt_waiting_runs(state: &mut ImportedState, now_ms: u64) {
    let is_task_paused = is_paused(state, now_ms);
    let Some(runs) = &mut state.runs else { return };

    let may_be_sent = |live: &mut LiveFire| {
        let is_held = is_task_paused && live.fire.trigger == Trigger::Schedule;
        live.at_ms() <= now_ms && live.fire.trigger != Trigger::Result && !is_held
    };
    for live in runs.live.extract_if(.., may_be_sent) {
        let failure = failure_in_doubt(live.fire, state.revision, live.attempts);
        runs.in_doubt.push(failure);
    }
    for range in &mut runs.ranges {
        range.doubt_requested_retry();
    }
}

/// Turns the due times up to `until_ms` into failures in doubt, and advances the schedule past them. Beyond
/// `REPLAYS_MAX`, one failure counts the rest.
fn doubt_due_times(state: &mut ImportedState, timetable: Option<&Timetable>, until_ms: u64) {
    let Some(first_ms) = state.next_due_ms.filter(|due_ms| *due_ms <= until_ms) else {
        return;
    };
    if is_paused(state, until_ms) {
        return;
    }

    let has_fixed_delay = timetable.is_some_and(|table| table.fixed_delay_ms().is_some());
    let revision = state.revision;
    let moved_from_ms = state.moved_from_ms.unwrap_or(0);
    let ended_pause = state.pause.take();
    let runs = state.runs.get_or_insert_default();

    // With a fixed delay, the due time is only a placeholder until the unfinished run has ended.
    let unfinished = runs.in_doubt.iter().map(|failure| failure.fire);
    let mut unfinished = unfinished.chain(runs.live.iter().map(|live| live.fire));
    if has_fixed_delay && unfinished.any(|fire| fire.trigger == Trigger::Schedule) {
        return;
    }

    // A recurring task has skipped the due times of its pause.
    let mut next_ms = Some(first_ms);
    if let (Some(table), Some(pause)) = (timetable, ended_pause)
        && pause.at_ms < first_ms
        && let Some(resumed_ms) = pause.until_ms.filter(|resumed_ms| first_ms < *resumed_ms)
    {
        next_ms = table.next_after(resumed_ms - 1);
    }

    let mut listed = 0;
    while let Some(due_ms) = next_ms.filter(|due_ms| *due_ms <= until_ms) {
        let mut failure = failure_in_doubt(FireKey::scheduled(due_ms), revision, 1);
        let mut last_ms = due_ms.max(moved_from_ms);
        if has_fixed_delay {
            last_ms = until_ms;
        } else if let Some(table) = timetable.filter(|_| listed >= REPLAYS_MAX) {
            let missed = table.missed(due_ms, until_ms);
            failure = Outcome {
                count: missed.skipped + 1,
                attempts: 0,
                ..failure
            };
            last_ms = last_ms.max(missed.latest_ms);
        }

        if failure.is_count() || !runs.spent_due_times.contains(&due_ms) {
            runs.dues_past += failure.count;
            runs.begun += failure.count;
            runs.in_doubt.push(failure);
        }
        listed += 1;
        next_ms = timetable.and_then(|table| table.following(last_ms, runs.begun));
    }
    set_regular_due_time(state, next_ms);
}
