//! Validates `period`, `needs` and exported ledgers, and converts them between their API and stored forms.

use std::collections::BTreeSet;

use crate::features::periods::apply::new_round;
use crate::features::periods::dates::Dates;
use crate::features::periods::holidays::{CalendarHistory, FORMER_HOLIDAYS_MAX, former_holidays};
use crate::features::periods::ledger::{Entry, LedgerMetadata, Mark, PeriodLedger, Stage, failure_without_attempt};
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
use xcron_types::periods::{ExportedLedger, Needs};
use xcron_types::v1::{PeriodPolicy, PeriodUnit};

const DEFAULT_OFFSET: i32 = -1;
const PERIODS_BACK_MAX: u8 = 31;
const DEFAULT_ALERT_AFTER_MS: u64 = 60 * 60 * 1_000;
const YEAR_MS: u64 = 366 * 86_400_000;

// The letters that stand for a period's state in an export.
const NOT_STARTED: char = '-';
const SUCCEEDED: char = 's';
const RESOLVED: char = 'r';
const MISSED: char = 'm';
const UNFINISHED: char = 'u';
const UNFINISHED_RERUN: char = 'a';

/// The default of `period.catch_up`. Hours survive an outage of 31 days, as days do.
fn default_catch_up(unit: Unit) -> u16 {
    if unit == Unit::Hour { 31 * 24 } else { 31 }
}

/// Maximum number of periods in an imported ledger: a century of days, or 25 years of hours, which fit in a request.
fn exported_periods_max(unit: Unit) -> usize {
    if unit == Unit::Hour { 25 * 366 * 24 } else { 100 * 366 }
}

/// The fields of a task's definition that concern its periods, in their API form.
#[derive(Debug, Default)]
pub struct PeriodFields {
    pub period: Option<PeriodPolicy>,
    pub needs: Option<Needs>,
    pub ledger: Option<ExportedLedger>,
}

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
        catch_up: catch_up.unwrap_or(default_catch_up(unit)),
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
        Some("with `business_day` requires `schedule.calendar` (--calendar)")
    } else if definition.misfire != Misfire::default() {
        Some("cannot be combined with `misfire` (--misfire, --grace): use `period.catch_up`")
    } else if definition.overlap != Overlap::QueueOne {
        // `QueueOne` is the default for a recurring task, so the client has chosen another policy.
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
pub(crate) fn period_fields(definition: &Definition) -> PeriodFields {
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
    if rule.catch_up != default_catch_up(rule.unit) {
        period.catch_up = Some(rule.catch_up);
    }

    if rule.needs.is_empty() {
        return PeriodFields {
            period: Some(period),
            ..PeriodFields::default()
        };
    }

    let mut needs = Needs::default();
    needs.tasks.clone_from(&rule.needs);
    if rule.alert_after_ms != DEFAULT_ALERT_AFTER_MS {
        needs.alert_after = Some(Duration::from_millis(rule.alert_after_ms));
    }
    PeriodFields {
        period: Some(period),
        needs: Some(needs),
        ledger: None,
    }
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
    Some(format!("{}/{name}", state.definition_summary.id.as_ref()?.namespace()))
}

/// Converts the ledger (the record of which periods are done) that a task has left behind, when it was deleted or lost
/// its `period`, to its API form. `None` if the task has no ledger, or still uses it.
///
/// `calendar` is the task's calendar, if its periods were business days.
pub fn show_retired(state: &TaskState, calendar: Option<&Calendar>) -> Option<RetiredLedger> {
    let ledger = ledger_left_behind(state)?;
    // The task's definition may be gone, but `definition_summary` keeps a copy of some of its fields.
    let task_id = state.definition_summary.id.as_ref()?;

    let mut export = to_export_without_definition(ledger, calendar);
    // Runs made since the task lost its `period` may have done work that the ledger does not show.
    export.ran_without_period = runs_without_period(ledger, state);

    let content = LedgerContent::new(api_unit(ledger.unit), export);
    let unfinished_count = ledger.unclosed().len() as u64;
    Some(RetiredLedger::new(task_id, unfinished_count, content))
}

/// The ledger of a task that was deleted or has lost its `period`. `None` for any other task.
fn ledger_left_behind(state: &TaskState) -> Option<&PeriodLedger> {
    let is_in_use = state.ledger.is_some() && state.life != Life::Deleted;
    if is_in_use {
        return None;
    }

    // Such a ledger is normally in `state.retired_ledger`, but one that is not upgraded stays in
    // `state.ledger`.
    state.any_ledger()
}

/// Converts a ledger to the export format when its task's definition may be gone. `calendar` is the task's calendar, if
/// its periods were business days.
fn to_export_without_definition(ledger: &PeriodLedger, calendar: Option<&Calendar>) -> ExportedLedger {
    let clock = stored_clock(ledger);

    // The export lists the dates that were holidays at the time, so it needs the calendar's earlier versions.
    let calendar_history = calendar.zip(clock.as_ref()).map(|(calendar, clock)| CalendarHistory {
        calendar,
        clock,
        // Without a task's creation time, all earlier versions count.
        created_ms: 0,
    });
    to_export(ledger, calendar_history)
}

/// A clock in the time zone that the ledger has stored. Only a ledger of business days stores one.
fn stored_clock(ledger: &PeriodLedger) -> Option<LocalClock> {
    let (_, timezone) = ledger.metadata.as_ref()?.calendar.as_ref()?;
    LocalClock::new(timezone).ok()
}

/// Lists when a task has run since its `period` setting was removed. Each time range has the due times of its first and
/// last run.
fn runs_without_period(ledger: &PeriodLedger, state: &TaskState) -> Vec<[Timestamp; 2]> {
    let mut ranges = Vec::new();

    // The ledger has recorded the runs that have finished.
    if let Some(metadata) = &ledger.metadata {
        for &(first_ms, last_ms) in &metadata.runs_without_period_ms {
            ranges.push([Timestamp::from_millis(first_ms), Timestamp::from_millis(last_ms)]);
        }
    }

    // Add the unfinished runs that have had an attempt, because they may have done their work. None of them belongs to
    // a period: those runs were cancelled when `period` was removed.
    for live in &state.live {
        // A notification of another run's result is queued like a run, but does none of the task's work.
        let is_result_notification = live.fire.trigger == Trigger::Result;
        if live.attempts > 0 && !is_result_notification {
            let due = Timestamp::from_millis(live.fire.due_ms);
            ranges.push([due, due]);
        }
    }

    ranges
}

/// Validates a ledger (a task's record of which periods are done) that is imported without its task's definition, and
/// converts it to its stored form.
pub fn read_ledger(given: &LedgerContent, now_ms: u64) -> Result<Box<PackedLedger>, Invalid> {
    let unit = stored_unit(given.unit);
    let mut ledger = parse_export(unit, &given.ledger, now_ms)?;
    let metadata = ledger.metadata.get_or_insert_default();

    // If the task kept running after its `period` setting was removed, it may have done work that the ledger lacks.
    import_runs_without_period(metadata, &given.ledger.ran_without_period, now_ms)?;

    // These dates were holidays at the time, so they need no run even though the calendar no longer lists them.
    metadata.former_holidays = parse_former_holidays(unit, &given.ledger.former_holidays)?;

    Ok(Box::new(PackedLedger::of(&ledger)))
}

/// Validates the time `ranges` in which an exported task ran without its `period` setting, and adds them to `metadata`.
fn import_runs_without_period(
    metadata: &mut LedgerMetadata,
    ranges: &[[Timestamp; 2]],
    now_ms: u64,
) -> Result<(), Invalid> {
    for [first, last] in ranges {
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
    Ok(())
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

/// Converts a ledger (a task's record of which periods are done) to the export format.
///
/// `calendar_history` has the earlier versions of the task's calendar, if its periods are business days.
fn to_export(ledger: &PeriodLedger, calendar_history: Option<CalendarHistory<'_>>) -> ExportedLedger {
    let mut export = ExportedLedger::default();
    export.first = ledger.unit.label(ledger.first);

    // Record how far the schedule has got. If it has handled Monday, `next` is Tuesday and `end` is the end of Monday.
    export.next = ledger.unit.label(ledger.next);
    let is_end_known = ledger.end_ms != 0;
    if is_end_known {
        export.end = Some(Timestamp::from_millis(ledger.end_ms));
    }

    // The calendar may have dropped past holidays since. List them, so that the importing cluster does not run them.
    export.former_holidays = former_holidays(ledger, calendar_history);

    // One letter per period, such as `ssm` for two that succeeded and one that was missed.
    export.states = state_letters(ledger);
    export
}

/// One letter for the state of each period, from the ledger's first period to the last one that it has recorded. For
/// example, `ssm` means that two periods have succeeded and the third was missed.
fn state_letters(ledger: &PeriodLedger) -> String {
    let letters: String = ledger
        .recorded_indexes()
        .map(|index| state_letter(ledger, index))
        .collect();
    letters.trim_end_matches(NOT_STARTED).into()
}

/// The letter for a period's state in an export.
fn state_letter(ledger: &PeriodLedger, index: u32) -> char {
    match (ledger.entries.get(&index), ledger.mark(index)) {
        (Some(entry), _) if entry.run.round == 0 => UNFINISHED,
        (Some(_), _) => UNFINISHED_RERUN,
        (None, Mark::Opened) => SUCCEEDED,
        (None, Mark::Resolved) => RESOLVED,
        (None, Mark::Missed) => MISSED,
        (None, Mark::Unopened) => NOT_STARTED,
    }
}

/// Validates an exported ledger (a task's record of which periods are done), and converts it to its stored form.
fn parse_export(unit: Unit, given: &ExportedLedger, now_ms: u64) -> Result<Box<PeriodLedger>, Invalid> {
    let mut ledger = parse_schedule_position(unit, given, now_ms)?;

    // `states` has one letter per period. For example, `ssm` means that two have succeeded and the third was missed.
    if !covers_reached_periods(&ledger, &given.states) || !is_within_size_limits(unit, &given.states) {
        return Err(must_be(
            "ledger.states",
            "as an export has written it, with a letter for each period before `next`",
        ));
    }

    for (index, letter) in (ledger.first..).zip(given.states.chars()) {
        import_period(&mut ledger, index, letter, now_ms)?;
    }

    Ok(ledger)
}

/// Creates an imported ledger that has no periods yet, but knows where the exported schedule began and how far it got.
fn parse_schedule_position(unit: Unit, given: &ExportedLedger, now_ms: u64) -> Result<Box<PeriodLedger>, Invalid> {
    const NOT_SET: u64 = 0;

    let first = parse_label(unit, "ledger.first", &given.first)?;
    let mut ledger = Box::new(PeriodLedger::new(unit, first));
    ledger.is_imported = true;

    // If the schedule had handled Monday, for example, `next` is Tuesday and `end` is the end of Monday.
    ledger.next = parse_label(unit, "ledger.next", &given.next)?;
    ledger.end_ms = given.end.map_or(NOT_SET, Timestamp::as_millis);

    // Suppose that a client moved Friday's run to Wednesday before the export, and today is Thursday. The exporting
    // cluster may have run it by now. Remember Friday's due time, so that this cluster does not run it again.
    ledger.started_early_due_ms = due_ms_of_run_started_early(given, now_ms).unwrap_or(NOT_SET);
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

/// Records the period `index` in the state that its `letter` in an export stands for: `-` not started, `s` succeeded,
/// `r` resolved, `m` missed, `u` unfinished, or `a` being run again.
fn import_period(ledger: &mut PeriodLedger, index: u32, letter: char, now_ms: u64) -> Result<(), Invalid> {
    match letter {
        NOT_STARTED => {}
        SUCCEEDED => {
            ledger.mark_succeeded(index);
        }
        RESOLVED => ledger.set(index, Mark::Resolved),
        MISSED => {
            ledger.set(index, Mark::Missed);
            // An export does not say when a period was missed, so use the time of the import.
            ledger.missed_ms = now_ms;
        }
        UNFINISHED => {
            let run = ledger.first_run(index);
            import_unfinished_run(ledger, run, now_ms);
        }
        UNFINISHED_RERUN => {
            // A rerun needs an id of its own, or the target would drop it as a duplicate of the period's first run.
            let run = rerun_with_new_id(ledger, index, now_ms);
            import_unfinished_run(ledger, run, now_ms);
        }
        _ => return Err(must_be("ledger.states", "made of s, r, m, u, a and -")),
    }

    Ok(())
}

/// Builds the run for the period `index`, which was being run again at the export. Its `webhook-id` differs from that
/// of the period's first run.
fn rerun_with_new_id(ledger: &PeriodLedger, index: u32, now_ms: u64) -> PeriodRun {
    // The `round` tells a period's reruns apart. It is a hash of three values, of which an import knows only the time.
    let leader_generation = 0;
    let ledger_version = 0;
    PeriodRun {
        round: new_round([leader_generation, ledger_version, now_ms]),
        ..ledger.first_run(index)
    }
}

/// Whether `states`, which has one letter per period from the ledger's first one, accounts for every period that the
/// schedule has reached.
fn covers_reached_periods(ledger: &PeriodLedger, states: &str) -> bool {
    // `ledger.next` is the first period that the schedule has not reached.
    let Some(reached_count) = ledger.next.checked_sub(ledger.first) else {
        return false;
    };
    let Some(reached_states) = states.get(..reached_count as usize) else {
        return false;
    };

    // A task that runs on business days leaves out weekends and holidays. Any other task leaves out nothing.
    let may_have_gaps = ledger.unit == Unit::BusinessDay;
    may_have_gaps || !reached_states.contains(NOT_STARTED)
}

/// Whether `states`, which has one letter per period, has neither too many periods nor too many unfinished ones.
fn is_within_size_limits(unit: Unit, states: &str) -> bool {
    let unfinished = states.matches([UNFINISHED, UNFINISHED_RERUN]);
    states.len() <= exported_periods_max(unit) && unfinished.count() <= PERIODS_UNFINISHED_MAX
}

/// Adds the period of a `run` that was unfinished at the export. The old cluster may have completed it since, so it is
/// stored as a failure with the reason `Restored`, which a person must check.
fn import_unfinished_run(ledger: &mut PeriodLedger, run: PeriodRun, now_ms: u64) {
    ledger.insert(Entry {
        run,
        from: ledger.unit.first_day(run.index),
        // An export has no start and end times, so they are computed when the period is run.
        span_ms: (0, 0),
        due_ms: now_ms,
        not_before_ms: 0,
        note: String::new(),
        stage: Stage::Failed(failure_without_attempt(run, Reason::Restored, now_ms)),
    });
}
