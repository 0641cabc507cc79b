//! Validates `period`, `needs` and exported ledgers, and converts them between their API and stored forms.

use std::collections::BTreeSet;

use crate::features::periods::apply::new_round;
use crate::features::periods::dates::Dates;
use crate::features::periods::holidays::{FORMER_HOLIDAYS_MAX, History, former_holidays};
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, unsent};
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

const CATCH_UP: u16 = 31;
const LAG_MAX: u8 = 31;
const ALERT_AFTER_MS: u64 = 60 * 60 * 1_000;
/// Maximum number of periods in an imported ledger: a century of days.
const EXPORTED_MAX: usize = 36_600;

pub(crate) fn read(
    given: PeriodFields,
    definition: &Definition,
    now_ms: u64,
) -> Result<Option<Box<PeriodRule>>, Invalid> {
    let Some(period) = given.period else {
        return match (given.needs, given.ledger) {
            (None, None) => Ok(None),
            (needs, _) => Err(malformed(format!(
                "`{}` requires `period`",
                needs.map_or("ledger", |_| "needs")
            ))),
        };
    };
    let unit = Unit::ALL[period.unit as usize];
    let conflicts = [
        (
            !definition.schedule.is_periodic() || definition.schedule == Schedule::Manual,
            "requires a recurring schedule",
        ),
        (
            unit == Unit::BusinessDay && definition.bounds.calendar.is_none(),
            "with `business_day` requires `schedule.calendar`",
        ),
        (
            definition.misfire != Misfire::default(),
            "cannot be combined with `misfire`: use `period.catch_up`",
        ),
        (
            definition.overlap != Overlap::QueueOne,
            "cannot be combined with `overlap`: its periods run one at a time",
        ),
        (
            definition.callback.batch_max().is_some(),
            "cannot be combined with `callback.batch`",
        ),
        (
            definition.delivery == Delivery::AtMostOnce,
            "cannot be combined with `at_most_once`",
        ),
    ];
    if let Some((_, why)) = conflicts.iter().find(|(applies, _)| *applies) {
        return Err(malformed(format!("`period` {why}")));
    }
    let lag = u8::try_from(-i64::from(period.offset.unwrap_or(-1)))
        .ok()
        .filter(|lag| *lag <= LAG_MAX);
    Ok(Some(Box::new(PeriodRule {
        unit,
        lag: lag.ok_or_else(|| must_be("period.offset", format!("from -{LAG_MAX} to 0")))?,
        first: period
            .first
            .map(|label| index(unit, "period.first", &label))
            .transpose()?,
        catch_up: integer_within("period.catch_up", period.catch_up, 1..=1_000)?.unwrap_or(CATCH_UP),
        in_order: period.in_order,
        alert_after_ms: duration_within(
            "needs.alert_after",
            given.needs.as_ref().and_then(|needs| needs.alert_after),
            1_000..=ALERT_CONDITION_MS_MAX,
        )?
        .unwrap_or(ALERT_AFTER_MS),
        needs: given.needs.map_or(Ok(Vec::new()), |needs| parents(needs.tasks))?,
        initial: InitialLedger(given.ledger.map(|ledger| imported(unit, &ledger, now_ms)).transpose()?),
    })))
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

fn index(unit: Unit, field: &str, label: &str) -> Result<u32, Invalid> {
    unit.parse(label).map_err(|why| malformed(format!("`{field}` {why}")))
}

/// Converts the task's `period` and `needs` to their API form, omitting default values.
pub fn period_fields(definition: &Definition) -> PeriodFields {
    let Some(rule) = &definition.period else {
        return PeriodFields::default();
    };
    let (mut period, mut needs) = (
        PeriodPolicy::new(PeriodUnit::ALL[rule.unit as usize].1),
        Needs::default(),
    );
    period.offset = (rule.lag != 1).then_some(-i32::from(rule.lag));
    period.first = rule.first.map(|first| rule.unit.label(first));
    (period.catch_up, period.in_order) = ((rule.catch_up != CATCH_UP).then_some(rule.catch_up), rule.in_order);
    needs.tasks.clone_from(&rule.needs);
    needs.alert_after = (rule.alert_after_ms != ALERT_AFTER_MS).then(|| Duration::from_millis(rule.alert_after_ms));
    PeriodFields::new(Some(period), (!rule.needs.is_empty()).then_some(needs))
}

/// Converts the task's active ledger (its record of which periods are done) to the export format. If the task names a
/// calendar, the caller must first load its dates into the definition's `attached` field.
pub(crate) fn exported_ledger(task: &Task, state: &TaskState) -> Option<ExportedLedger> {
    let mut ledger = exported(
        state.ledger.as_deref()?,
        Dates::of(task).as_ref().and_then(Dates::history),
    );
    let touched_ms = state.next_due_ms.filter(|at_ms| state.moved_from_ms > *at_ms);
    ledger.touched = touched_ms.map(|at_ms| [at_ms, state.moved_from_ms].map(Timestamp::from_millis));
    Some(ledger)
}

/// The key under which the directory (the replicated cluster settings) stores the calendar to pass to [`show_retired`].
/// `None` if the ledger uses no calendar.
pub fn retired_calendar_key(state: &TaskState) -> Option<String> {
    let (name, _) = state.any_ledger()?.upkeep.as_ref()?.calendar.as_ref()?;
    Some(format!("{}/{name}", state.extract.id.as_ref()?.namespace()))
}

/// Converts a retired ledger (the record of periods that outlives a task's delete or the removal of its `period`) to
/// its API form. `None` unless the task has a ledger and was deleted or has lost its `period`.
pub fn show_retired(state: &TaskState, calendar: Option<&Calendar>) -> Option<RetiredLedger> {
    let ledger = state
        .any_ledger()
        .filter(|_| state.ledger.is_none() || state.life == Life::Deleted)?;
    let clock = ledger
        .upkeep
        .as_ref()
        .and_then(|upkeep| LocalClock::new(&upkeep.calendar.as_ref()?.1).ok());
    let history = calendar.zip(clock.as_ref()).map(|(calendar, clock)| History {
        calendar,
        clock,
        created_ms: 0,
    });
    let mut content = LedgerContent::new(PeriodUnit::ALL[ledger.unit as usize].1, exported(ledger, history));
    // Include unfinished runs that have had an attempt, because they may also have done a period's work.
    let open = state
        .live
        .iter()
        .filter(|live| live.attempts > 0 && live.fire.trigger != Trigger::Result);
    let ended = ledger
        .upkeep
        .iter()
        .flat_map(|upkeep| upkeep.plain_runs_ms.iter().copied().map(<[u64; 2]>::from));
    content.ledger.ran_without_period = ended
        .chain(open.map(|live| [live.fire.due_ms; 2]))
        .map(|series| series.map(Timestamp::from_millis))
        .collect();
    Some(RetiredLedger::new(
        state.extract.id.as_ref()?,
        ledger.unclosed().len() as u64,
        content,
    ))
}

/// Validates a ledger that is imported without a task definition, and converts it to its stored form.
pub fn read_ledger(given: &LedgerContent, now_ms: u64) -> Result<Box<PackedLedger>, Invalid> {
    let mut ledger = imported(Unit::ALL[given.unit as usize], &given.ledger, now_ms)?;
    for series in &given.ledger.ran_without_period {
        if series[0] > series[1] {
            return Err(must_be(
                "ledger.ran_without_period",
                "pairs of an earlier and a later time",
            ));
        }
        ledger
            .upkeep
            .get_or_insert_default()
            .add_plain_runs(series.map(|at| at.as_millis().min(now_ms)).into());
    }
    let (field, labels) = ("ledger.former_holidays", &given.ledger.former_holidays);
    if labels.len() > FORMER_HOLIDAYS_MAX as usize {
        return Err(must_be(field, format!("a list of at most {FORMER_HOLIDAYS_MAX} dates")));
    }
    let dates: Result<BTreeSet<u32>, _> = labels.iter().map(|label| index(ledger.unit, field, label)).collect();
    ledger.upkeep.get_or_insert_default().former_holidays = dates?.into_iter().collect();
    Ok(Box::new(PackedLedger::of(&ledger)))
}

fn exported(ledger: &PeriodLedger, history: Option<History<'_>>) -> ExportedLedger {
    let letter = |index| match ledger.entries.get(&index) {
        Some(entry) if entry.run.round == 0 => 'u',
        Some(_) => 'a',
        None => ['-', 's', 'r', 'm'][ledger.mark(index) as usize],
    };
    let mut exported = ExportedLedger::default();
    (exported.first, exported.next) = (ledger.unit.label(ledger.first), ledger.unit.label(ledger.next));
    exported.end = (ledger.end_ms != 0).then(|| Timestamp::from_millis(ledger.end_ms));
    exported.former_holidays = former_holidays(ledger, history);
    exported.states = ledger
        .marked()
        .map(letter)
        .collect::<String>()
        .trim_end_matches('-')
        .into();
    exported
}

fn imported(unit: Unit, given: &ExportedLedger, now_ms: u64) -> Result<Box<PeriodLedger>, Invalid> {
    let mut ledger = Box::new(PeriodLedger::new(unit, index(unit, "ledger.first", &given.first)?));
    (ledger.next, ledger.end_ms, ledger.is_imported) = (
        index(unit, "ledger.next", &given.next)?,
        given.end.map_or(0, Timestamp::as_millis),
        true,
    );
    // If the exporting cluster may have started a run early, the periods up to that run's original due time may already
    // be done, so an operator must decide about each. Cap that time at one year ahead.
    ledger.ahead_ms = given
        .touched
        .filter(|[at, _]| at.as_millis() <= now_ms)
        .map_or(0, |[_, from]| from.as_millis().min(now_ms + 366 * 86_400_000));
    let reached = ledger
        .next
        .checked_sub(ledger.first)
        .and_then(|count| given.states.get(..count as usize));
    let is_whole = reached.is_some_and(|reached| unit == Unit::BusinessDay || !reached.contains('-'));
    if !is_whole
        || given.states.len() > EXPORTED_MAX
        || given.states.matches(['u', 'a']).count() > PERIODS_UNFINISHED_MAX
    {
        return Err(must_be(
            "ledger.states",
            "as an export has written it, with a letter for each period before `next`",
        ));
    }
    for (index, letter) in (ledger.first..).zip(given.states.chars()) {
        match letter {
            '-' => {}
            's' => ledger.set(index, Mark::Opened),
            'r' => ledger.set(index, Mark::Resolved),
            'm' => {
                ledger.set(index, Mark::Missed);
                ledger.missed_ms = now_ms;
            }
            'u' | 'a' => {
                let run = PeriodRun {
                    round: if letter == 'u' { 0 } else { new_round([0, 0, now_ms]) },
                    ..ledger.first_round(index)
                };
                ledger.insert(Entry {
                    run,
                    from: unit.first_day(index),
                    span_ms: (0, 0),
                    due_ms: now_ms,
                    not_before_ms: 0,
                    note: String::new(),
                    stage: Stage::Failed(unsent(run, Reason::Restored, now_ms)),
                });
            }
            _ => return Err(must_be("ledger.states", "made of s, r, m, u, a and -")),
        }
    }
    Ok(ledger)
}
