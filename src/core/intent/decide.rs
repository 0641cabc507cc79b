//! Turns a client's write into a decision for the task as it is now: an operation for the log, nothing, or a rejection.
//!
//! Pure: the caller passes the stored task and the time. Called by the group's leader (`router/replica.rs`). The operation names
//! the state for which it was decided. If that state has changed, apply does nothing and the leader decides again.

use std::borrow::Cow;
use std::cell::Cell;
use std::convert::Infallible;

use crate::apply::View;
use crate::features::calendars::waits_for_calendar;
use crate::form::read;
use crate::form::schedule::{ScheduleError, find_first_due};
use crate::intent::budget::find_first_due_of_new;
use crate::intent::{Arming, Condition, Intent, Rejection, Request, Written};
use crate::op::calendar::SeenCalendar;
use crate::op::{Create, Delete, LifecycleOp, Op, Passed, Stamp};
use crate::signing::moved_from_after_edit;
use crate::spent::skip_spent_due_times;
use crate::stored;
use crate::target::target_in;
use crate::task::lifecycle::Deletion;
use crate::task::{Api, Definition, Life, Schedule, Task, TaskState};
use xcron_schedule::{Seed, Timetable};
use xcron_types::id::TaskKey;
use xcron_types::limits::{FAILED_MS_MAX, RECEIVED_BEFORE_MS_MAX};
use xcron_types::tasks::Fired;

mod arm;
mod fired;
mod import;
mod ledger;
mod period;
mod revisions;
mod schedule;
mod sent_timer;
mod terms;
mod undelete;
mod update;
mod with_task;

pub use fired::Sends;
pub use sent_timer::may_move_due_timer;

/// The leader's time and settings for one decision.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The leader's wall clock, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// How long a deleted or finished task is kept, in milliseconds.
    pub retention_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Nothing to do: the task is already as wanted, or the request is a repetition.
    Already(Written),
    /// Propose this operation, and answer with this result once it is applied.
    Propose(Op<'static>, Written),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undecided<E> {
    /// The request is refused for good.
    Rejected(Rejection),
    /// The task was replaced between two reads: read it again.
    Raced,
    /// The task could not be read.
    View(E),
}

impl<E> From<Rejection> for Undecided<E> {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// Turns a request into an operation or a rejection. Only a delete, a resolve and a move of a one-shot use `sends`.
pub fn decide_with<V: View>(
    request: &Request,
    view: &V,
    at: Moment,
    sends: Sends,
) -> Result<Decision, Undecided<V::Error>> {
    let decider = Decider {
        sends,
        expected_calendar: Cell::new(None),
        request,
        key: request.id.key(),
        view,
        at,
        received_ms: request
            .received_ms
            .clamp(at.now_ms.saturating_sub(RECEIVED_BEFORE_MS_MAX), at.now_ms),
    };
    let state = view.state(decider.key).map_err(Undecided::View)?;
    if let Some(written) = state.as_ref().and_then(|state| decider.earlier_answer(state)) {
        return Ok(Decision::Already(written));
    }
    if let Intent::Undelete(definition, checked) = request.intent.bare() {
        return decider.undelete(definition, *checked, state.as_ref());
    }
    if let Some(decision) = decider.decide_ledger_request(state.as_ref())? {
        return Ok(decision);
    }
    let mut decision = match &state {
        None => decider.without_task()?,
        Some(state) if state.life == Life::Deleted => decider.deleted(state)?,
        Some(state) => match decider.decide_calendar_update(state)? {
            Some(moved) => return Ok(moved),
            None => decider.with_task(state)?,
        },
    };
    if let Decision::Propose(op, _) = &mut decision {
        decider.reconcile_with_ledger(op, state.as_ref())?;
    } else if let Some(imported) = decider.imported_ledger() {
        // The definition is there already, but its ledger may not be.
        return decider.import_ledger(imported, state.as_ref());
    }

    let decision = decider.with_calendar_check_and_initial_state(decision);
    match &request.intent {
        Intent::Import(_, terms) => decider.import(decision, terms, state.as_ref()),
        _ => decider.with_record_of_edit(decision, state.as_ref()),
    }
}

/// The decision for a create whose id nobody has used, as nearly all are. So the task is not read. If it exists after all, apply does
/// nothing, and the leader decides again with [`decide_with`]. `None`: this one must be read first.
pub fn decide_unread(request: &Request, at: Moment) -> Option<Decision> {
    // Only the group's store knows whether former origins may be written.
    let is_create = matches!(&request.intent, Intent::Create(new) if new.callback.moved_from().is_empty());
    let decided = is_create.then(|| decide_with(request, &Unused, at, Sends::unknown(0)))?;
    decided.ok()
}

/// A group without tasks.
struct Unused;

impl View for Unused {
    type Error = Infallible;

    fn state(&self, _: TaskKey) -> Result<Option<TaskState>, Infallible> {
        Ok(None)
    }

    fn task(&self, _: TaskKey) -> Result<Option<Task>, Infallible> {
        Ok(None)
    }
}

/// The definition with its hidden values replaced by those that the old one has, and without its outset. Most have neither, and are
/// not copied.
fn definition_to_store<'d>(
    definition: &'d Definition,
    old: Option<&Definition>,
) -> Result<Cow<'d, Definition>, Rejection> {
    if !definition.callback.has_hidden() && definition.outset.is_none() {
        return Ok(Cow::Borrowed(definition));
    }
    let mut definition = definition.clone();
    definition.outset = None;
    if definition.callback.has_hidden() {
        let old = old.map(|old| &old.callback);
        read::refuse_hidden(&mut definition.callback, old).map_err(Rejection::Invalid)?;
    }
    Ok(Cow::Owned(definition))
}

/// Like [`definition_to_store`], for a whole definition that replaces the `old` one.
fn replacement_to_store<'d>(definition: &'d Definition, old: &Definition) -> Result<Cow<'d, Definition>, Rejection> {
    let mut definition = definition_to_store(definition, Some(old))?;
    if old.api() == Api::Original {
        definition.to_mut().keep_api_of(old);
    }
    Ok(definition)
}

/// The input of one decision.
struct Decider<'d, V> {
    request: &'d Request,
    /// The key of the request's task.
    key: TaskKey,
    view: &'d V,
    at: Moment,
    /// When the request came. If the accepting node's clock is far from the leader's, the nearest time that the leader accepts.
    received_ms: u64,
    sends: Sends,
    /// The version of the calendar from which due times were computed, as it was first read. An operation that sets a
    /// due time is applied only if the calendar still has this version.
    expected_calendar: Cell<Option<SeenCalendar>>,
}

type Decided<V> = Result<Decision, Undecided<<V as View>::Error>>;

impl<V: View> Decider<'_, V> {
    /// The answer that this request has got before. It holds through a delete and a revival.
    fn earlier_answer(&self, state: &TaskState) -> Option<Written> {
        let deleted = state.lifecycle.deletion_by(self.request.key).map(|deletion| Written {
            fired: deletion.fired,
            ..success_response(deletion.revision)
        });
        deleted.or_else(|| Some(success_response(state.answer_to(self.request.key)?.revision)))
    }

    /// Runs that were due up to this time may have been sent without being recorded yet.
    fn in_flight_until_ms(&self) -> u64 {
        self.sends.unrecorded_to_ms
    }

    fn without_task(&self) -> Decided<V> {
        match self.request.intent.bare() {
            Intent::Create(definition) => self.create(definition, None),
            Intent::Put(definition, Condition::None | Condition::Absent | Condition::Unclaimed) => {
                self.create(definition, Some(self.idempotency_stamp()))
            }
            Intent::Arm(definition, Condition::None | Condition::Absent | Condition::Unclaimed, arming) => {
                self.create_or_revive(definition, *arming, None)
            }
            _ => Err(Rejection::NotFound.into()),
        }
    }

    fn deleted(&self, state: &TaskState) -> Decided<V> {
        // The record of a task with `period` stays for its ledger, when its id is free again.
        let reserved_ms = state.any_ledger().map(|ledger| ledger.id_reserved_until_ms);
        if reserved_ms.is_some_and(|until_ms| until_ms <= self.at.now_ms) {
            return match self.request.intent.bare() {
                Intent::Put(_, Condition::Revision(_)) | Intent::Arm(_, Condition::Revision(_), _) => {
                    Err(Rejection::NotFound.into())
                }
                Intent::Create(new) | Intent::Put(new, _) => {
                    self.create_or_revive(new, Arming::default(), Some(state.revision))
                }
                Intent::Arm(new, _, arming) => self.create_or_revive(new, *arming, Some(state.revision)),
                _ => Err(Rejection::NotFound.into()),
            };
        }
        let reserved = |is_create| {
            let until_ms = reserved_ms.or(state.expire_ms)?;
            Some(Rejection::Reserved { until_ms, is_create })
        };
        match self.request.intent.bare() {
            Intent::DeleteIfUnsent(_) if state.lifecycle.fired(state.revision) != Some(Fired::No) => {
                Err(Rejection::AlreadySent.into())
            }
            Intent::Delete(_) | Intent::DeleteIfUnsent(_) => Ok(self.delete_again(state)),
            Intent::Create(definition) => {
                // A create for an instant that has passed gets that error first.
                self.first_due(definition, self.at.now_ms)?;
                Err(reserved(true).unwrap_or(Rejection::Taken).into())
            }
            Intent::Arm(definition, condition, arming) if arming.revives => match condition {
                Condition::None | Condition::Absent | Condition::Unclaimed => {
                    self.create_or_revive(definition, *arming, Some(state.revision))
                }
                Condition::Revision(_) => Err(Rejection::NotFound.into()),
            },
            Intent::Put(..) | Intent::Arm(..) => Err(reserved(false).unwrap_or(Rejection::Deleted).into()),
            _ => Err(Rejection::NotFound.into()),
        }
    }

    fn delete_again(&self, state: &TaskState) -> Decision {
        let deletion = Deletion {
            request: self.request.key,
            revision: state.revision,
            fired: state.lifecycle.fired(state.revision),
        };
        let written = Written {
            fired: deletion.fired,
            ..success_response(0)
        };
        if deletion.request == 0 {
            return Decision::Already(written);
        }
        let key = self.key;
        Decision::Propose(Op::Lifecycle(LifecycleOp::DeleteAgain { key, deletion }), written)
    }

    fn create(&self, definition: &Definition, stamp: Option<Stamp>) -> Decided<V> {
        let definition = definition_to_store(definition, None)?;
        let created_ms = self.created_ms()?;
        let due_ms = self.first_due(&definition, created_ms)?;
        let id = &self.request.id;
        let create = Create {
            key: self.key,
            // Every due time is later than the creation, also one that passes while the request is on its way to the leader.
            task: stored::encode_new_task(id, created_ms, &definition).into(),
            due_ms,
            target: target_in(id.other_namespace(), &definition.callback.url),
            stamp,
        };
        let op = match self.jitter_offset_ms(&definition) {
            0 => Op::Create(create),
            delay_ms => Op::CreateDelayed(create, delay_ms),
        };
        Ok(Decision::Propose(op, created_response(1)))
    }

    /// The same task again is a success: the first answer may have been lost.
    fn create_again(&self, definition: &Definition, state: &TaskState) -> Decided<V> {
        let old = self.read_task(state)?.definition;
        if definition_to_store(definition, Some(&old)).is_ok_and(|definition| definition.is_same(&old)) {
            return Ok(Decision::Already(success_response(state.revision)));
        }
        self.first_due(definition, self.at.now_ms)?;
        Err(Rejection::Taken.into())
    }

    fn delete(&self, condition: Condition, state: &TaskState) -> Decided<V> {
        check_precondition(condition, state.revision)?;
        let passed = match self.passed_of(state) {
            // A schedule that this release cannot read must not prevent the deletion.
            Err(Undecided::Rejected(_)) => None,
            passed => passed?,
        };
        let delete = Delete {
            key: self.key,
            revision: state.revision,
            passed,
            at_ms: self.at.now_ms,
            expire_ms: self.expire_ms(),
        };
        let sends = self.sends;
        let fired =
            fired::was_callback_sent(self.view, self.key, state, sends, self.at.now_ms).map_err(Undecided::View)?;
        let op = LifecycleOp::Delete {
            delete,
            request: self.request.key,
            fired,
            generation: sends.generation,
        };
        let written = Written {
            fired: Some(fired),
            ..success_response(state.revision)
        };
        Ok(Decision::Propose(Op::Lifecycle(op), written))
    }

    fn delete_if_unsent(&self, condition: Condition, state: &TaskState) -> Decided<V> {
        match self.delete(condition, state)? {
            unsent @ Decision::Propose(
                _,
                Written {
                    fired: Some(Fired::No), ..
                },
            ) => Ok(unsent),
            _ => Err(Rejection::AlreadySent.into()),
        }
    }

    /// The task, in the revision that `state` has.
    fn read_task(&self, state: &TaskState) -> Result<Task, Undecided<V::Error>> {
        let task = self.view.task(self.key).map_err(Undecided::View)?;
        task.filter(|task| task.revision == state.revision)
            .ok_or(Undecided::Raced)
    }

    /// The first due time of a new task.
    fn first_due(&self, definition: &Definition, created_ms: u64) -> Result<u64, Undecided<V::Error>> {
        match self.imported_first_due(definition)? {
            Some(due_ms) => Ok(due_ms),
            None => self.first_due_after(0, definition, created_ms, false),
        }
    }

    /// The first due time of a definition: after the request came, and after `fired_ms`. A schedule that `is_stored` stays valid
    /// however many steps it takes.
    fn first_due_after(
        &self,
        fired_ms: u64,
        definition: &Definition,
        created_ms: u64,
        is_stored: bool,
    ) -> Result<u64, Undecided<V::Error>> {
        match definition.schedule {
            Schedule::Once { at_ms } if is_past(at_ms, self.received_ms) => return Err(self.past().into()),
            Schedule::Once { at_ms } => return Ok(at_ms),
            Schedule::After { after_ms } => return Ok(self.at.now_ms.saturating_add(after_ms)),
            Schedule::Manual => return Ok(TaskState::NO_DUE),
            Schedule::Cron { .. } | Schedule::Every { .. } | Schedule::EveryLocal { .. } | Schedule::Any(_) => {}
        }
        let definition = self.attach_calendar(definition)?;
        let timetable = definition.timetable(self.seed(), created_ms);
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;
        let after_ms = self.received_ms.max(fired_ms);
        // A task whose schedule is over is still imported, for its unfinished periods and for its children.
        if self.imported_ledger().is_some()
            && let Err(ScheduleError::Ended(_)) =
                find_first_due_of_new(timetable.as_ref(), &definition.bounds, after_ms)
        {
            return Ok(TaskState::NO_DUE);
        }
        let search = if is_stored {
            find_first_due
        } else {
            find_first_due_of_new
        };
        // The gaps between runs change over time, so an import must not check its accepted jitter against them again.
        let mut bounds = std::borrow::Cow::Borrowed(&definition.bounds);
        if self.initial_state().is_some_and(|outset| outset.created_ms.is_some()) {
            bounds.to_mut().jitter_ms = 0;
        }
        Ok(search(timetable.as_ref(), &bounds, after_ms).map_err(|error| Rejection::BadSchedule(error.to_string()))?)
    }

    /// The due times that passed during a pause. Reads the task only if there are any.
    fn passed_of(&self, state: &TaskState) -> Result<Option<Passed>, Undecided<V::Error>> {
        let is_any = state.pause.is_some() && state.next_due_ms.is_some_and(|due_ms| due_ms <= self.at.now_ms);
        if !is_any {
            return Ok(None);
        }
        Ok(self.due_times_passed_in_pause(&self.read_task(state)?, state)?)
    }

    fn due_times_passed_in_pause(&self, task: &Task, state: &TaskState) -> Result<Option<Passed>, Rejection> {
        let timetable = task.timetable();
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;
        Ok(timetable.and_then(|timetable| passed(&timetable, state, self.at.now_ms)))
    }

    fn jitter_offset_ms(&self, definition: &Definition) -> u64 {
        self.seed().delay_ms(definition.bounds.jitter_ms)
    }

    fn seed(&self) -> Seed {
        Seed::of(self.key)
    }

    fn idempotency_stamp(&self) -> Stamp {
        Stamp {
            request: self.request.key,
            at_ms: self.at.now_ms,
        }
    }

    fn expire_ms(&self) -> u64 {
        self.at.now_ms.saturating_add(self.at.retention_ms)
    }

    /// When the task expires if this write finishes it.
    fn finished_expire_ms(&self, task: &Task, state: &TaskState) -> u64 {
        let own_ms = task.definition.retention_ms.unwrap_or(self.at.retention_ms);
        self.at
            .now_ms
            .saturating_add(if state.open_failures().any_besides_retries() {
                own_ms.max(FAILED_MS_MAX)
            } else {
                own_ms
            })
    }

    fn past(&self) -> Rejection {
        Rejection::Past {
            now_ms: self.received_ms,
        }
    }
}

/// The due times of a periodic task that passed during its pause. A one-shot is held instead: it fires after the pause.
pub fn passed(timetable: &Timetable, state: &TaskState, now_ms: u64) -> Option<Passed> {
    let pause = state.pause.as_ref()?;
    // A due time at the very end of the pause is fired.
    let end_ms = pause
        .until_ms
        .map_or(now_ms, |until_ms| now_ms.min(until_ms.saturating_sub(1)));
    let expected_ms = state.firm_next_due_ms().filter(|due_ms| *due_ms <= end_ms)?;
    // Due times that were already waiting for their calendar keep waiting.
    if expected_ms <= pause.at_ms && waits_for_calendar(timetable, state, pause.at_ms) {
        return None;
    }
    let missed = timetable.missed(expected_ms, end_ms);
    if missed.latest_ms <= pause.at_ms {
        return None;
    }
    // A due time from before the pause may be firing already: it does not belong to the pause.
    let (from_ms, count) = if expected_ms > pause.at_ms {
        (expected_ms, missed.skipped + 1)
    } else {
        let next_ms = timetable.next_after(expected_ms);
        (next_ms.unwrap_or(missed.latest_ms), missed.skipped)
    };
    // A fixed delay begins again when the pause ends.
    let after_ms = if state.has_fixed_delay() {
        end_ms
    } else {
        missed.latest_ms.max(state.moved_from_ms)
    };
    // The run from before the pause may be the last one that `max_runs` allows.
    let next_ms = if expected_ms > pause.at_ms {
        timetable.next_after(after_ms)
    } else {
        timetable.following(after_ms, state.begun + 1)
    };
    Some(Passed {
        from_ms,
        count,
        next_due_ms: skip_spent_due_times(timetable, state, next_ms),
    })
}

/// An instant this long ago is in the past. Below that it counts as now: a client that asks for "now" has a clock of its own, and its
/// request takes time.
const PAST_MS: u64 = 1_000;

/// Whether an instant is too old for a new due time.
pub fn is_past(at_ms: u64, now_ms: u64) -> bool {
    at_ms.saturating_add(PAST_MS) <= now_ms
}

fn check_precondition(condition: Condition, revision: u32) -> Result<(), Rejection> {
    match condition {
        Condition::Revision(wanted) if wanted != revision => Err(Rejection::Outdated { revision }),
        Condition::Absent | Condition::Unclaimed => Err(Rejection::Exists { revision }),
        Condition::None | Condition::Revision(_) => Ok(()),
    }
}

/// The response to a successful write, after which the task has this `revision`.
fn success_response(revision: u32) -> Written {
    Written {
        revision,
        is_new: false,
        fired: None,
    }
}

/// The response to a write that creates a task with this `revision`.
fn created_response(revision: u32) -> Written {
    Written {
        is_new: true,
        ..success_response(revision)
    }
}

/// Proposes an `update` of the task that must come before the client's request. Once it is applied, the leader decides
/// the request again, so the client never gets this decision's response.
fn update_then_decide_again(update: Op<'static>, state: &TaskState) -> Decision {
    Decision::Propose(update, success_response(state.revision))
}

/// Gives the `definition` that replaces `old` the origins from which its callback has moved.
fn with_former_origins<'d>(mut definition: Cow<'d, Definition>, old: &Definition) -> Cow<'d, Definition> {
    let moved_from = moved_from_after_edit(&old.callback, &definition.callback);

    // An import states the origins itself, when it replaces its stand-in.
    let is_imported = old.callback.moved_from().is_empty() && !definition.callback.moved_from().is_empty();
    if !is_imported && moved_from != definition.callback.moved_from() {
        definition.to_mut().callback.set_moved_from(moved_from);
    }
    definition
}

#[cfg(test)]
mod tests;
