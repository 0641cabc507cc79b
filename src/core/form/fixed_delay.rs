//! Refuses the options that cannot work with `schedule.fixed_delay`, each by its name and with the reason.

use crate::task::{Definition, Misfire, Overlap, Schedule};
use xcron_schedule::LocalStep;
use xcron_types::json::{Invalid, malformed};
use xcron_types::v1 as api;

const NO_SET_TIMES: &str = "its runs have no set times, because each follows the end of the previous one";

/// Validates a schedule with `fixed_delay`, in which each run is due some time after the previous one has ended. Such a
/// schedule needs `every`, and cannot have options that assume fixed due times.
pub(super) fn check_schedule(given: &api::Schedule) -> Result<(), Invalid> {
    if given.every.is_none() {
        return Err(malformed(
            "`schedule.fixed_delay` requires `schedule.every`, which is the length of the delay",
        ));
    }

    let incompatible_options = [
        ("schedule.anchor", given.anchor.is_some()),
        ("schedule.calendar", given.calendar.is_some()),
        ("schedule.exclude", given.exclude.is_some()),
        ("schedule.end_at", given.end_at.is_some()),
        ("schedule.jitter", given.jitter.is_some()),
    ];
    refuse_if_any_given(&incompatible_options)
}

/// Checks the fields that depend on the dates of a task's runs.
pub(super) fn check_periods(given: &api::TaskSpec) -> Result<(), Invalid> {
    refuse_if_any_given(&[("period", given.period.is_some()), ("needs", given.needs.is_some())])
}

/// Refuses the misfire, overlap and retry policies that make no sense with a fixed delay, where each run is due some
/// time after the previous one has ended.
pub(super) fn check_policies(definition: &Definition) -> Result<(), Invalid> {
    if definition.misfire != Misfire::default() {
        return Err(incompatible_option_error(
            "misfire",
            "after an outage, the one run that is due starts late",
        ));
    }
    let default_overlap = Overlap::QueueOne;
    if definition.overlap != default_overlap {
        return Err(incompatible_option_error("overlap", "its runs never overlap"));
    }
    if definition.retry.is_some_and(|policy| policy.is_persistent()) {
        return Err(incompatible_option_error(
            "retry.persistent",
            "one failing run would hold back all later runs for days",
        ));
    }
    Ok(())
}

/// Whether a definition that omits `schedule.fixed_delay` could have come from a task that has the field.
pub(super) fn is_possible_for(definition: &Definition) -> bool {
    matches!(
        definition.schedule,
        Schedule::Every { anchor_ms: None, .. }
            | Schedule::EveryLocal {
                step: LocalStep::Days(_),
                anchor_ms: None,
                ..
            }
    )
}

fn refuse_if_any_given(options: &[(&str, bool)]) -> Result<(), Invalid> {
    match options.iter().find(|(_, is_given)| *is_given) {
        Some((name, _)) => Err(incompatible_option_error(name, NO_SET_TIMES)),
        None => Ok(()),
    }
}

fn incompatible_option_error(option: &str, reason: &str) -> Invalid {
    malformed(format!(
        "`{option}` cannot be combined with `schedule.fixed_delay`: {reason}"
    ))
}
