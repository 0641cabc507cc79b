//! Describes for the client how a write affects a task's periods, based on the task's state after the write.

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Mark, PeriodLedger, Stage};
use crate::features::periods::notes::named;
use crate::features::periods::review::of_continuation;
use crate::task::{Life, Task, TaskView};
use xcron_schedule::steps;
use xcron_types::json::Timestamp;
use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::limits::SCHEDULE_STEPS_MAX;

/// Lists the periods that will run, be missed or be skipped after a write, with explanatory notes.
///
/// If the task names a calendar, the caller must first load its dates into the definition's `attached` field.
/// `is_changed` is false if the write left the task unchanged.
pub fn of_write(TaskView { task, state }: &TaskView, is_changed: bool, now_ms: u64) -> LedgerPreview {
    let (mut preview, mut effect, id) = (LedgerPreview::default(), LedgerEffect::default(), task.id.id());
    let Some(ledger) = &mut state.any_ledger().cloned() else {
        return preview;
    };
    let (unit, notes) = (ledger.unit, &mut preview.notes);
    let label = |index| unit.label(index);
    // `moved` is `Some` only if this very write created the period ledger, took it back into use, or took it out of
    // use.
    let moved = ledger
        .upkeep
        .clone()
        .filter(|upkeep| is_changed && upkeep.revision == state.revision);
    let mut has_backlog = false;
    if let Some(dates) = Dates::of(task).filter(|_| state.life != Life::Deleted) {
        of_continuation(&dates, ledger, now_ms);
        let next = (ledger.next..ledger.marked().end + 366)
            .find(|index| ledger.mark(*index) == Mark::Unopened && dates.owes(ledger, *index));
        effect.next = label(next.unwrap_or(ledger.next));
        let due_ms = state
            .next_due_ms
            .and_then(|due_ms| dates.last_due(due_ms.max(state.moved_from_ms).max(now_ms)));
        let opened = dates.opened(ledger, due_ms, dates.rule.catch_up.into());
        let waiting = ledger.entries.values().filter(|entry| match entry.stage {
            Stage::Waiting(_) => true,
            Stage::Live(fire) => state.live.iter().any(|live| live.fire == fire && live.attempts == 0),
            Stage::Failed(_) => false,
        });
        let passed = dates.last_due(now_ms).map(|due_ms| dates.period_at(due_ms));
        // After an import, periods that have come due are marked as in doubt instead of being run, because the
        // exporting cluster may have run them.
        for entry in waiting.chain(&opened.entries).filter(|_| !ledger.is_imported) {
            let is_backlog = Some(entry.run.index) <= passed;
            has_backlog |= is_backlog || (entry.span_ms.1 <= now_ms && opened.entries.len() > 1);
            effect
                .would_run
                .extend((is_backlog || entry.span_ms.1 <= now_ms).then(|| entry.run.label()));
        }
        effect.missed = opened.missed.into_iter().map(label).collect();
        let in_doubt = ledger
            .entries
            .values()
            .filter(|entry| entry.failure().is_some_and(|failure| failure.is_in_doubt()));
        effect.in_doubt = in_doubt.map(|entry| entry.run.label()).collect();
        let skipped = moved.iter().flat_map(|upkeep| upkeep.skipped.clone());
        effect.skipped = skipped
            .filter(|index| ledger.mark(*index) == Mark::Resolved)
            .map(label)
            .collect();
        if moved.is_some() && !ledger.is_imported && (!ledger.is_unused() || ledger.reserved_ms != 0) {
            notes.push(format!("The task continues the ledger of this id: closed periods stay closed, and the next to open is {}. Failed or missed: {}.", effect.next, ledger.open().count()));
        }
        notes.extend(first_conflict(&dates, ledger, id));
        notes.extend(last_period(task, dates, ledger, &mut effect));
    } else {
        (effect.next, effect.left_behind) = (label(ledger.next), ledger.unclosed().into_iter().map(label).collect());
        if moved.is_some() && state.life != Life::Deleted {
            notes.push("The ledger is kept. If `period` returns, closed periods stay closed, and those that the task runs until then are in doubt.".to_owned());
        }
    }
    if is_changed {
        notes.extend(list_notes(&effect, id, has_backlog));
    }
    preview.periods = Some(effect);
    preview
}

/// Returns one note for each non-empty list of periods in `effect`. `would_run` gets a note only if `has_backlog`,
/// because otherwise just the usual next period runs.
fn list_notes(effect: &LedgerEffect, id: &str, has_backlog: bool) -> Vec<String> {
    let resolve =
        format!("Unfinished periods that are left behind, until 'xcron task resolve {id} --period LABEL' closes them");
    let lists = [
        (
            if has_backlog { &effect.would_run[..] } else { &[] },
            "Past periods that will run (at the next due time, or sooner if they were already waiting)",
        ),
        (&effect.missed, "Periods beyond `catch_up`, which will be missed"),
        (&effect.in_doubt, "Periods in doubt, which run only if you name them"),
        (&effect.skipped, "Periods that `period.first` skips"),
        (&effect.left_behind, &resolve),
    ];
    let filled = lists.into_iter().filter(|(labels, _)| !labels.is_empty());
    filled
        .map(|(labels, what)| format!("{what}: {}.", named(labels)))
        .collect()
}

/// Returns a note if `period.first` has no effect because the ledger already began with a different period.
fn first_conflict(dates: &Dates<'_>, ledger: &PeriodLedger, id: &str) -> Option<String> {
    let first = dates.rule.first?;
    let is_owed =
        |index| !ledger.is_closed(index) && (ledger.mark(index) != Mark::Unopened || dates.owes(ledger, index));
    let remedy = if (first..ledger.first).any(|index| dates.exists(index)) {
        format!(
            "Earlier periods count as closed: run one with 'xcron task run {id} --period LABEL --again --note TEXT'"
        )
    } else if (ledger.first..first).any(is_owed) {
        format!("Its periods are still owed: close one with 'xcron task resolve {id} --period LABEL --note TEXT'")
    } else {
        return None;
    };
    let [first, begun] = [first, ledger.first].map(|index| ledger.unit.label(index));
    Some(format!(
        "`period.first` is {first}, but the ledger has already begun with {begun}. {remedy}."
    ))
}

/// If the schedule has an end, records its last period in `effect`, and returns a note on how to include one more.
fn last_period(task: &Task, mut dates: Dates<'_>, ledger: &PeriodLedger, effect: &mut LedgerEffect) -> Option<String> {
    let bounds = &task.definition.bounds;
    // Without `end_at`, a cron line with a year can still run out.
    let end_ms = bounds.end_ms.unwrap_or(task.created_ms + 10 * 366 * 86_400_000);
    let search = || {
        dates
            .timetable
            .as_ref()
            .filter(|table| table.next_after(end_ms).is_none())?
            .previous(end_ms)
    };
    let last = dates.period_at(steps::within(SCHEDULE_STEPS_MAX, search)??);
    let next = (last + 1..last + 366).find(|index| dates.exists(*index))?;
    let [last_label, next_label] = [last, next].map(|index| ledger.unit.label(index));
    effect.last = Some(last_label.clone());
    dates.timetable.as_mut()?.end_ms = u64::MAX;
    let Some(due_ms) = dates.due_of(next) else {
        return Some(format!(
            "The last period that will run is {last_label}. To include {next_label}, extend the schedule."
        ));
    };
    let later = *effect
        .end_at_for_next
        .insert(Timestamp::from_millis(due_ms + bounds.jitter_ms + 1_000));
    let limit = if bounds.runs_max == 0 {
        ""
    } else {
        ", unless `max_runs` ends the task earlier"
    };
    let cut_off = if dates.end_ms(next) <= end_ms {
        " Otherwise it becomes missed, because it lies before `end_at`."
    } else {
        ""
    };
    Some(format!(
        "The last period that will run is {last_label}{limit}. To include {next_label}, set `end_at` to {later}.{cut_off}"
    ))
}
