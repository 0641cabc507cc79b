//! Adapts the schedule flags of an update to the stored task, where they would otherwise mean something else than they
//! say. The node merges the result. No I/O.

use crate::exit::usage;
use crate::task::definition::Reset;
use crate::task::schedule::{fixed_hour, zone};
use xcron_types::json::Patch;
use xcron_types::v1::{Schedule, ScheduleEntry, SchedulePatch};

/// Adapts `patch`, which the flags give, to the `stored` schedule.
pub(super) fn adapt(patch: &mut SchedulePatch, stored: &Schedule, resets: &[Reset]) -> anyhow::Result<()> {
    refuse_ambiguous_hour(patch, stored)?;

    // `--every` means a fixed rate.
    if !patch.every.is_keep() && patch.fixed_delay.is_keep() && stored.fixed_delay == Some(true) {
        patch.fixed_delay = Patch::Reset;
    }

    // With several `--cron` flags, `--timezone` arrives in the entries, but it also concerns the exclusions.
    let first_entry = patch.any.value().and_then(|entries| entries.first());
    if let Some(zone) = first_entry.and_then(|entry| entry.timezone.clone()) {
        patch.timezone = Patch::Set(zone);
    }

    if let Some(entries) = &stored.any
        && !resets.contains(&Reset::Any)
    {
        replace_expressions(patch, entries)?;
    }
    Ok(())
}

/// Refuses a fixed hour that would be read in UTC on a machine that is not, unless the task is in UTC already.
fn refuse_ambiguous_hour(patch: &SchedulePatch, stored: &Schedule) -> anyhow::Result<()> {
    if zone(stored).is_some() || fixed_hour::has_expression_in_utc(stored) {
        return Ok(());
    }

    let mut given = Schedule::default();
    given.cron = patch.cron.value().cloned();
    given.any = patch.any.value().cloned();
    given.exclude = patch.exclude.value().cloned();
    given.timezone = patch.timezone.value().cloned();
    given.dialect = patch.dialect.value().copied();
    match fixed_hour::ambiguous_expression(&given) {
        Some(expression) => Err(fixed_hour::refusal(expression)),
        None => Ok(()),
    }
}

/// Lets the cron expressions of `patch` replace those among the `stored` entries of a combined schedule, in order.
/// Entries of other kinds are kept. Fails if too few expressions are given, so that none is dropped silently.
fn replace_expressions(patch: &mut SchedulePatch, stored: &[ScheduleEntry]) -> anyhow::Result<()> {
    // Several `--cron` flags arrive as entries in `any`, and a single one in `cron`.
    let replacements = match (std::mem::take(&mut patch.any), std::mem::take(&mut patch.cron)) {
        (Patch::Set(entries), _) => entries,
        (_, Patch::Set(cron)) => vec![ScheduleEntry::default().with_cron(cron)],
        _ => return Ok(()),
    };
    let mut replacements = replacements.into_iter();

    let mut entries = stored.to_vec();
    for entry in entries.iter_mut().filter(|entry| entry.cron.is_some()) {
        entry.cron = replacements.next().ok_or_else(|| too_few_expressions(stored))?.cron;
        if !patch.timezone.is_keep() {
            entry.timezone = None;
        }
    }

    entries.extend(replacements);
    patch.any = Patch::Set(entries);
    Ok(())
}

fn too_few_expressions(stored: &[ScheduleEntry]) -> anyhow::Error {
    let expressions = stored.iter().filter_map(|entry| entry.cron.as_ref());
    let quoted: Vec<String> = expressions.map(|cron| format!("{cron:?}")).collect();
    usage(format!(
        "the task has {} cron expressions ({}): give --cron for each, or add --reset any to drop the other entries",
        quoted.len(),
        quoted.join(", ")
    ))
}
