//! Validates `period`, `needs` and exported ledgers, and converts them between their API and stored forms.

use std::collections::BTreeSet;

use crate::features::periods::apply::new_round;
use crate::features::periods::dates::Dates;
use crate::features::periods::holidays::{CalendarHistory, FORMER_HOLIDAYS_MAX, former_holidays};
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, failure_without_attempt};
use crate::features::periods::packed::PackedLedger;
use crate::features::periods::rule::{InitialLedger, PeriodRule};
use crate::form::range::{duration_within, integer_within};
use crate::reason::Reason;
use crate::task::{Definition, Delivery, Life, Misfire, Overlap, PeriodRun, Schedule, Task, TaskState, Trigger};
use xcron_schedule::period::Unit;
use xcron_schedule::{Calendar, LocalClock};
use xcron_types::id::TaskId;
use xcron_types::json::{Duration, Invalid, Timestamp, malformed, must_be};
use xcron_types::ledgers::{LedgerContent, RetiredLedger};
use xcron_types::limits::{ALERT_CONDITION_MS_MAX, PARENTS_MAX, PERIODS_UNFINISHED_MAX};
use xcron_types::periods::{ExportedLedger, Needs, PeriodFields, PeriodPolicy, PeriodUnit};

const DEFAULT_CATCH_UP: u16 = 31;
const DEFAULT_OFFSET: i32 = -1;
const PERIODS_BACK_MAX: u8 = 31;
const DEFAULT_ALERT_AFTER_MS: u64 = 60 * 60 * 1_000;
/// Maximum number of periods in an imported ledger: a century of days.
const EXPORTED_MAX: usize = 36_600;
const YEAR_MS: u64 = 366 * 86_400_000;

/// Validates a request's `period`, `needs` and `ledger`, and converts them to their stored form. `None` if the request
/// has none of them.
pub(crate) fn read(
    given: PeriodFields,
    definition: &Definition,
    now_ms: u64,
) -> Result<Option<Box<PeriodRule>>, Invalid> {
    let Some(period) = given.period else {
        if given.needs.is_some() {
            return Err(malformed("`needs` requires `period`"));
        }
        if given.ledger.is_some() {
            return Err(malformed("`ledger` requires `period`"));
        }
        return Ok(None);
    };

    let unit = stored_unit(period.unit);
    if let Some(conflict) = conflict_with(definition, unit) {
        return Err(malformed(format!("`period` {conflict}")));
    }

    let periods_back = parse_offset(period.offset)?;
    let first = period
        .first
        .map(|label| parse_label(unit, "period.first", &label))
        .transpose()?;
    let catch_up = integer_within("period.catch_up", period.catch_up, 1..=1_000)?;

    let alert_after = given.needs.as_ref().and_then(|needs| needs.alert_after);
    let alert_after_ms = duration_within("needs.alert_after", alert_after, 1_000..=ALERT_CONDITION_MS_MAX)?;
    let needs = match given.needs {
        Some(needs) => parents(needs.tasks)?,
        None => Vec::new(),
    };

    let ledger = given
        .ledger
        .map(|ledger| parse_export(unit, &ledger, now_ms))
        .transpose()?;

    Ok(Some(Box::new(PeriodRule {
        unit,
        periods_back,
        first,
        catch_up: catch_up.unwrap_or(DEFAULT_CATCH_UP),
        in_order: period.in_order,
        needs,
        alert_after_ms: alert_after_ms.unwrap_or(DEFAULT_ALERT_AFTER_MS),
        initial: InitialLedger { ledger },
    })))
}

/// Validates `period.offset`, and returns the number of periods that a run looks back. For example, an offset of -1
/// gives 1: the run on 3 March processes 2 March.
fn parse_offset(offset: Option<i32>) -> Result<u8, Invalid> {
    let offset = i64::from(offset.unwrap_or(DEFAULT_OFFSET));
    match u8::try_from(-offset) {
        Ok(periods_back) if periods_back <= PERIODS_BACK_MAX => Ok(periods_back),
        _ => Err(must_be("period.offset", format!("from -{PERIODS_BACK_MAX} to 0"))),
    }
}

/// Returns the reason why a task with this definition cannot have a `period` of `unit`, or `None` if it can. The caller
/// puts the word `period` in front of the reason to form the error message.
fn conflict_with(definition: &Definition, unit: Unit) -> Option<&'static str> {
    let is_one_shot = !definition.schedule.is_periodic();
    if is_one_shot || definition.schedule == Schedule::Manual {
        Some("requires a recurring schedule")
    } else if unit == Unit::BusinessDay && definition.bounds.calendar.is_none() {
        Some("with `business_day` requires `schedule.calendar`")
    } else if definition.misfire != Misfire::default() {
        Some("cannot be combined with `misfire`: use `period.catch_up`")
    } else if definition.overlap != Overlap::QueueOne {
        Some("cannot be combined with `overlap`: its periods run one at a time")
    } else if definition.callback.batch_max().is_some() {
        Some("cannot be combined with `callback.batch`")
    } else if definition.delivery == Delivery::AtMostOnce {
        Some("cannot be combined with `at_most_once`")
    } else {
        None
    }
}

/// Validates the ids in `needs.tasks`, and returns them sorted and without duplicates.
pub fn parents(ids: Vec<String>) -> Result<Vec<String>, Invalid> {
    if !(1..=PARENTS_MAX).contains(&ids.len()) {
        return Err(must_be("needs.tasks", format!("a list of 1 to {PARENTS_MAX} task ids")));
    }
    if let Some(error) = ids.iter().find_map(|id| TaskId::parse(id).err()) {
        return Err(malformed(format!(
            "`needs.tasks` names tasks of this namespace only, and an id {error}"
        )));
    }
    Ok(BTreeSet::from_iter(ids).into_iter().collect())
}

fn parse_label(unit: Unit, field: &str, label: &str) -> Result<u32, Invalid> {
    unit.parse(label)
        .map_err(|error| malformed(format!("`{field}` {error}")))
}

/// Converts the task's `period` and `needs` to their API form, omitting default values.
pub fn period_fields(definition: &Definition) -> PeriodFields {
    let Some(rule) = &definition.period else {
        return PeriodFields::default();
    };

    let mut period = PeriodPolicy::new(api_unit(rule.unit));
    period.first = rule.first.map(|first| rule.unit.label(first));
    period.in_order = rule.in_order;
    let offset = -i32::from(rule.periods_back);
    if offset != DEFAULT_OFFSET {
        period.offset = Some(offset);
    }
    if rule.catch_up != DEFAULT_CATCH_UP {
        period.catch_up = Some(rule.catch_up);
    }

    if rule.needs.is_empty() {
        return PeriodFields::new(Some(period), None);
    }

    let mut needs = Needs::default();
    needs.tasks.clone_from(&rule.needs);
    if rule.alert_after_ms != DEFAULT_ALERT_AFTER_MS {
        needs.alert_after = Some(Duration::from_millis(rule.alert_after_ms));
    }
    PeriodFields::new(Some(period), Some(needs))
}

/// Converts a stored unit to the API's type, which lists the units in the same order.
fn api_unit(unit: Unit) -> PeriodUnit {
    let (_name, unit) = PeriodUnit::ALL[unit as usize];
    unit
}

/// The inverse of [`api_unit`].
fn stored_unit(unit: PeriodUnit) -> Unit {
    Unit::ALL[unit as usize]
}

/// Converts the task's active ledger (its record of which periods are done) to the export format. If the task names a
/// calendar, the caller must first load its dates into the definition's `attached` field.
pub(crate) fn exported_ledger(task: &Task, state: &TaskState) -> Option<ExportedLedger> {
    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task);
    let mut export = to_export(ledger, dates.as_ref().and_then(Dates::history));

    // A run that a client moved to an earlier time processes the period of its original due time.
    if let Some(due_ms) = state.next_due_ms
        && due_ms < state.moved_from_ms
    {
        export.touched = Some([due_ms, state.moved_from_ms].map(Timestamp::from_millis));
    }
    Some(export)
}

/// The key under which the directory (the replicated cluster settings) stores the calendar to pass to [`show_retired`].
/// `None` if the ledger uses no calendar.
pub fn retired_calendar_key(state: &TaskState) -> Option<String> {
    let (name, _) = state.any_ledger()?.metadata.as_ref()?.calendar.as_ref()?;
    Some(format!("{}/{name}", state.extract.id.as_ref()?.namespace()))
}

/// Converts the period ledger that a task has left behind, when it was deleted or lost its `period`, to its API form.
/// `None` if the task has no ledger, or still uses it.
pub fn show_retired(state: &TaskState, calendar: Option<&Calendar>) -> Option<RetiredLedger> {
    let is_in_use = state.ledger.is_some() && state.life != Life::Deleted;
    if is_in_use {
        return None;
    }
    let ledger = state.any_ledger()?;
    let task_id = state.extract.id.as_ref()?;

    // The definition may be gone, so the time zone comes from the ledger.
    let clock = stored_clock(ledger);
    let calendar_history = calendar.zip(clock.as_ref()).map(|(calendar, clock)| CalendarHistory {
        calendar,
        clock,
        // Without a task's creation time, all earlier versions of the calendar count.
        created_ms: 0,
    });

    let mut content = LedgerContent::new(api_unit(ledger.unit), to_export(ledger, calendar_history));
    // Runs made since the task lost its `period` may have done work that the ledger does not show.
    content.ledger.ran_without_period = runs_without_period(ledger, state);

    let unfinished_count = ledger.unclosed().len() as u64;
    Some(RetiredLedger::new(task_id, unfinished_count, content))
}

/// A clock in the time zone that the ledger has stored. Only a ledger of business days stores one.
fn stored_clock(ledger: &PeriodLedger) -> Option<LocalClock> {
    let (_, timezone) = ledger.metadata.as_ref()?.calendar.as_ref()?;
    LocalClock::new(timezone).ok()
}

/// Lists the time ranges in which a task that currently has no `period` ran without one. Each range has the due times
/// of its first and last run.
fn runs_without_period(ledger: &PeriodLedger, state: &TaskState) -> Vec<[Timestamp; 2]> {
    let mut ranges = Vec::new();
    if let Some(metadata) = &ledger.metadata {
        for &(first_ms, last_ms) in &metadata.runs_without_period_ms {
            ranges.push([Timestamp::from_millis(first_ms), Timestamp::from_millis(last_ms)]);
        }
    }

    // Include unfinished runs that have had an attempt, because they may also have done a period's work.
    for live in &state.live {
        // A call to `on_result` only reports another run's outcome.
        let is_result_notification = live.fire.trigger == Trigger::Result;
        if live.attempts > 0 && !is_result_notification {
            let due = Timestamp::from_millis(live.fire.due_ms);
            ranges.push([due, due]);
        }
    }

    ranges
}

/// Validates a ledger that is imported without a task definition, and converts it to its stored form.
pub fn read_ledger(given: &LedgerContent, now_ms: u64) -> Result<Box<PackedLedger>, Invalid> {
    let unit = stored_unit(given.unit);
    let mut ledger = parse_export(unit, &given.ledger, now_ms)?;
    let metadata = ledger.metadata.get_or_insert_default();

    // In these time ranges the task ran without a `period`, so it may have done work that the ledger does not show.
    for [first, last] in &given.ledger.ran_without_period {
        if first > last {
            return Err(must_be(
                "ledger.ran_without_period",
                "pairs of an earlier and a later time",
            ));
        }
        // No run can have happened in the future.
        let range_ms = (first.as_millis().min(now_ms), last.as_millis().min(now_ms));
        metadata.add_runs_without_period(range_ms);
    }

    metadata.former_holidays = parse_former_holidays(unit, &given.ledger.former_holidays)?;

    Ok(Box::new(PackedLedger::of(&ledger)))
}

/// Validates the dates that need no run because they were holidays at the time, although the calendar no longer lists
/// them. Returns their period indexes, sorted and without duplicates.
fn parse_former_holidays(unit: Unit, labels: &[String]) -> Result<Vec<u32>, Invalid> {
    let field = "ledger.former_holidays";
    if labels.len() > FORMER_HOLIDAYS_MAX as usize {
        return Err(must_be(field, format!("a list of at most {FORMER_HOLIDAYS_MAX} dates")));
    }

    let mut sorted_dates = BTreeSet::new();
    for label in labels {
        sorted_dates.insert(parse_label(unit, field, label)?);
    }
    Ok(sorted_dates.into_iter().collect())
}

/// Converts a ledger to the export format, with one letter for the state of each period.
///
/// `calendar_history` has the earlier versions of the task's calendar, if its periods are business days. They show the
/// *former holidays*: dates that need no run, although today's calendar makes them business days.
fn to_export(ledger: &PeriodLedger, calendar_history: Option<CalendarHistory<'_>>) -> ExportedLedger {
    const NOT_STARTED: char = '-';

    let mut export = ExportedLedger::default();
    export.first = ledger.unit.label(ledger.first);
    export.next = ledger.unit.label(ledger.next);
    export.former_holidays = former_holidays(ledger, calendar_history);
    if ledger.end_ms != 0 {
        export.end = Some(Timestamp::from_millis(ledger.end_ms));
    }

    let letters: String = ledger
        .recorded_indexes()
        .map(|index| state_letter(ledger, index))
        .collect();
    export.states = letters.trim_end_matches(NOT_STARTED).into();
    export
}

/// The letter for a period's state in an export: unfinished, unfinished again, succeeded, resolved or missed.
fn state_letter(ledger: &PeriodLedger, index: u32) -> char {
    match (ledger.entries.get(&index), ledger.mark(index)) {
        (Some(entry), _) if entry.run.round == 0 => 'u',
        (Some(_), _) => 'a',
        (None, Mark::Opened) => 's',
        (None, Mark::Resolved) => 'r',
        (None, Mark::Missed) => 'm',
        (None, Mark::Unopened) => '-',
    }
}

/// Validates an exported ledger (a task's record of which periods are done), and converts it to its stored form.
fn parse_export(unit: Unit, given: &ExportedLedger, now_ms: u64) -> Result<Box<PeriodLedger>, Invalid> {
    let first = parse_label(unit, "ledger.first", &given.first)?;
    let mut ledger = Box::new(PeriodLedger::new(unit, first));
    ledger.next = parse_label(unit, "ledger.next", &given.next)?;
    // The end of the period before `next`, or 0 if unknown.
    ledger.end_ms = given.end.map_or(0, Timestamp::as_millis);
    ledger.is_imported = true;
    ledger.started_early_due_ms = due_ms_of_run_started_early(given, now_ms).unwrap_or(0);

    if !are_states_valid(&ledger, &given.states) {
        return Err(must_be(
            "ledger.states",
            "as an export has written it, with a letter for each period before `next`",
        ));
    }

    for (index, letter) in (first..).zip(given.states.chars()) {
        import_period(&mut ledger, index, letter, now_ms)?;
    }

    Ok(ledger)
}

/// Returns the original due time of a run that a client had brought forward at the export, if its new time has come.
///
/// The exporting cluster may have made that run since, and so may have done the periods up to the original due time.
/// The result is at most a year ahead.
fn due_ms_of_run_started_early(export: &ExportedLedger, now_ms: u64) -> Option<u64> {
    let [moved_to, moved_from] = export.touched?;
    if moved_to.as_millis() > now_ms {
        return None;
    }
    Some(moved_from.as_millis().min(now_ms + YEAR_MS))
}

/// Records the period `index` in the state that its `letter` in an export stands for: not started (`-`), succeeded
/// (`s`), resolved (`r`), missed (`m`), unfinished (`u`), or run again and unfinished (`a`).
fn import_period(ledger: &mut PeriodLedger, index: u32, letter: char, now_ms: u64) -> Result<(), Invalid> {
    const FIRST_ROUND: u32 = 0;

    match letter {
        '-' => {}
        // The ledger stores a success as an opened period that has no unfinished run.
        's' => ledger.set(index, Mark::Opened),
        'r' => ledger.set(index, Mark::Resolved),
        'm' => {
            ledger.set(index, Mark::Missed);
            ledger.missed_ms = now_ms;
        }
        'u' => insert_in_doubt(ledger, index, FIRST_ROUND, now_ms),
        'a' => insert_in_doubt(ledger, index, round_of_imported_rerun(now_ms), now_ms),
        _ => return Err(must_be("ledger.states", "made of s, r, m, u, a and -")),
    }

    Ok(())
}

/// Returns a round number for a period that was being run again at the export. The number gives the rerun a
/// `webhook-id` that differs from that of the period's first run.
fn round_of_imported_rerun(now_ms: u64) -> u32 {
    // The number is a hash of three values, of which an import knows only the time.
    let leader_generation = 0;
    let ledger_version = 0;
    new_round([leader_generation, ledger_version, now_ms])
}

/// Whether `states`, which has one letter per period from the ledger's first one, covers every period that the schedule
/// has reached and stays within the size limits.
///
/// `-` is a period that has had no run, `u` an unfinished first run, and `a` an unfinished rerun.
fn are_states_valid(ledger: &PeriodLedger, states: &str) -> bool {
    // `ledger.next` is the first period that the schedule has not reached.
    let Some(reached_count) = ledger.next.checked_sub(ledger.first) else {
        return false;
    };
    let Some(reached) = states.get(..reached_count as usize) else {
        return false;
    };

    // The schedule passes a period without a run only if it is a day off, which only business days have.
    if ledger.unit != Unit::BusinessDay && reached.contains('-') {
        return false;
    }

    let unfinished = states.matches(['u', 'a']);
    states.len() <= EXPORTED_MAX && unfinished.count() <= PERIODS_UNFINISHED_MAX
}

/// Adds a period that was unfinished at the export. The old cluster may have run it since, so it is stored as a failure
/// with the reason `Restored`, which a person must check.
///
/// `round` is 0 for the period's first run, and otherwise identifies a deliberate rerun.
fn insert_in_doubt(ledger: &mut PeriodLedger, index: u32, round: u32, now_ms: u64) {
    let run = PeriodRun {
        round,
        ..ledger.first_run(index)
    };

    ledger.insert(Entry {
        run,
        from: ledger.unit.first_day(index),
        // An export has no start and end times, so they are computed when the period is run.
        span_ms: (0, 0),
        due_ms: now_ms,
        not_before_ms: 0,
        note: String::new(),
        stage: Stage::Failed(failure_without_attempt(run, Reason::Restored, now_ms)),
    });
}
