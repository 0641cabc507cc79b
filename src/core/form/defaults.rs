//! Applies the defaults that depend on the stored task: an interval counts from its start, and a recurring task's
//! placeholders are replaced. Also refuses the [`mistakes`] that the stored task does not have already.
//!
//! The result is stored as if the client had stated `anchor` or `template`. A stored task without them counts from its
//! creation, or sends its placeholders as text, and a request that repeats it must leave it so. `read.rs` therefore
//! reads only what a request states, and whoever has the stored task completes it here: the accepting node, or the
//! leader for a patch. The accepting node reads the task only if [`Defaults::of`] finds something to decide.

use crate::form::interval::{self, TypedStart};
use crate::form::json::{is_written_back, value_at};
use crate::form::mistakes;
use crate::task::{Bounds, Definition, MisfirePolicy, Schedule};
use crate::template;
use xcron_schedule::{Seed, Series};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::{Duration, Fault, Interval, Invalid};

/// What remains to be decided about a definition that a request has stated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// The value of `callback.template`, if the request states it.
    template: Option<bool>,
    states_misfire_policy: bool,
    start: TypedStart,
    /// The request writes a task back with whole days in milliseconds, as an SDK does that knows only durations.
    has_days_in_ms: bool,
    now_ms: u64,
}

impl Defaults {
    /// `None` if `definition`, which was read from the JSON `request`, is complete. So is the copy of a stored task,
    /// which has `progress`.
    pub fn of(definition: &Definition, request: &[u8], now_ms: u64) -> Option<Self> {
        if !definition.schedule.is_periodic() {
            return None;
        }

        let request = String::from_utf8_lossy(request);
        let states = |path| value_at(&request, path).is_some_and(|value| value != "null");
        let template = states("callback.template").then(|| definition.callback.is_template());
        let has_open_placeholders = (template.is_none() && has_literal_placeholders(definition))
            || (template != Some(false) && mistakes::check_placeholders(definition, None).is_err());

        let bounds = &definition.bounds;
        let has_open_interval = definition.schedule.entries().iter().any(|entry| {
            let lacks_anchor = bounds.start_ms.is_some() && unanchored_interval_ms(entry, bounds).is_some();
            lacks_anchor || anchor_after_first_run(entry, bounds, now_ms).is_some()
        });

        let has_whole_days = matches!(
            definition.schedule,
            Schedule::Every { interval_ms, .. } if Interval::whole_days(Duration::from_millis(interval_ms)).is_some()
        );
        let has_days_in_ms = has_whole_days
            && value_at(&request, "schedule.every").is_some_and(|every| every.ends_with("ms\""))
            && is_written_back(&request);

        let needs_stored_schedule = has_open_interval
            || definition.schedule.entries().iter().any(interval::counts_days)
            || mistakes::check_cron(definition, None).is_err();
        let is_complete = !has_open_placeholders && !needs_stored_schedule;
        if is_complete || states("progress") {
            return None;
        }
        Some(Self {
            template,
            states_misfire_policy: states("misfire.policy"),
            start: TypedStart::of(&request),
            has_days_in_ms,
            now_ms,
        })
    }

    /// Completes `new`. `stored` is the task with its id, if there is one.
    pub fn apply(self, new: &mut Definition, stored: Option<&Definition>) -> Result<(), Invalid> {
        if let Some(stored) = stored {
            interval::keep_exact_days(new, stored);
            if self.has_days_in_ms {
                interval::keep_calendar_days(new, stored);
            }
        }
        interval::take_start(new, stored, self.start, self.now_ms)?;
        complete_intervals(new, stored, self.now_ms)?;
        mistakes::check_cron(new, stored)?;
        self.apply_to_callback(new, stored)
    }

    /// Like [`Self::apply`], but leaves the schedule as it is.
    pub fn apply_to_callback(self, new: &mut Definition, stored: Option<&Definition>) -> Result<(), Invalid> {
        let stays_text = stored.is_some_and(|stored| sends_as_text(stored, new));
        if self.template == Some(false) || (self.template.is_none() && stays_text) {
            return Ok(());
        }

        if has_literal_placeholders(new) {
            turn_on_placeholders(new)?;
            if !self.states_misfire_policy {
                new.misfire.policy = new.default_misfire_policy();
            }
        }
        mistakes::check_placeholders(new, stored)
    }
}

/// Completes the result of applying the JSON `patch` to `stored`.
pub(super) fn complete_patched(
    new: &mut Definition,
    stored: &Definition,
    patch: &str,
    now_ms: u64,
) -> Result<(), Invalid> {
    // A patch that repeats the whole schedule also names its zone. One with only `every` asks for calendar days.
    let names = |field| value_at(patch, field).is_some();
    if !names("schedule.every") || names("schedule.timezone") {
        interval::keep_exact_days(new, stored);
    }
    if names("schedule") {
        let start = TypedStart::of(patch);
        interval::take_start(new, Some(stored), start, now_ms)?;
    }
    complete_intervals(new, Some(stored), now_ms)?;
    mistakes::check_cron(new, Some(stored))?;

    let sends_text = match value_at(patch, "callback.template") {
        Some(stated) => stated == "false",
        // A stored task with literal placeholders has `template: false`, which a patch keeps.
        None => has_literal_placeholders(stored),
    };
    if sends_text {
        return Ok(());
    }
    if has_literal_placeholders(new) {
        turn_on_placeholders(new)?;
    }

    // A callback that begins to name its date makes every due time count, as it does at a create.
    let states_policy = value_at(patch, "misfire.policy").is_some_and(|policy| policy != "null");
    if !states_policy && new.misfire.policy == MisfirePolicy::Latest && !stored.names_its_date() {
        new.misfire.policy = new.default_misfire_policy();
    }
    mistakes::check_placeholders(new, Some(stored))
}

/// Whether the task sends placeholders as text that the default would replace. It is then shown with `template: false`.
pub(super) fn has_literal_placeholders(definition: &Definition) -> bool {
    let callback = &definition.callback;
    definition.schedule.is_periodic()
        && !callback.is_template()
        && callback.batch_max().is_none()
        && !template::known_placeholders(callback).is_empty()
}

/// Whether the `stored` task already sends every placeholder of `new` as text.
fn sends_as_text(stored: &Definition, new: &Definition) -> bool {
    has_literal_placeholders(stored)
        && template::known_placeholders(&new.callback).is_subset(&template::known_placeholders(&stored.callback))
}

fn turn_on_placeholders(definition: &mut Definition) -> Result<(), Invalid> {
    definition.callback.handling.get_or_insert_default().is_template = true;
    template::check(definition).map_err(mistakes::with_advice_to_send_text)
}

/// Anchors the intervals of `new` at its start, and refuses one that would run before its anchor. Those that the
/// `stored` task has with the same start keep their due times.
fn complete_intervals(new: &mut Definition, stored: Option<&Definition>, now_ms: u64) -> Result<(), Invalid> {
    let stored = stored.filter(|stored| stored.bounds.start_ms == new.bounds.start_ms);
    let stored_entries = stored.map_or(&[][..], |stored| stored.schedule.entries());

    for entry in new.schedule.entries() {
        if let Some(anchor_ms) = anchor_after_first_run(entry, &new.bounds, now_ms)
            && !stored_entries.contains(entry)
        {
            let message = format!(
                "`schedule.anchor` lies ahead, and the task would run before it: to begin then, set `schedule.start_at` \
                 (--start-at) to {}; to begin earlier, choose the first run as the anchor",
                rfc3339_ms(anchor_ms)
            );
            return Err(Invalid::new(Fault::BadSchedule, message));
        }
    }

    let kept_ms: Vec<u64> = stored_entries
        .iter()
        .filter_map(|entry| unanchored_interval_ms(entry, &new.bounds))
        .collect();
    anchor_at_start(&mut new.schedule, &mut new.bounds, &kept_ms);
    Ok(())
}

/// Lets each interval without an anchor count from the schedule's start, if it has one, except the intervals in
/// `kept_ms`. `rate(...)` and `@every` cannot have an anchor, so they become `every`.
pub fn anchor_at_start(schedule: &mut Schedule, bounds: &mut Bounds, kept_ms: &[u64]) {
    let Some(mut start_ms) = bounds.start_ms else { return };
    // A mixed schedule rounds its anchors down, which would put the first run before the start.
    if schedule.is_mixed(bounds) {
        start_ms = start_ms.next_multiple_of(1_000);
    }
    let zone: Option<Box<str>> = schedule.timezone().map(Into::into);

    for entry in schedule.entries_mut() {
        if let Schedule::EveryLocal { anchor_ms, .. } = entry {
            anchor_ms.get_or_insert(start_ms);
        } else if let Some(interval_ms) = unanchored_interval_ms(entry, bounds)
            && !kept_ms.contains(&interval_ms)
        {
            let anchor_ms = Some(start_ms);
            *entry = Schedule::Every { interval_ms, anchor_ms };
        }
    }

    // Placeholders and periods use the zone of a cron expression that may just have been replaced.
    if bounds.timezone.is_none() && schedule.timezone() != zone.as_deref() {
        bounds.timezone = zone;
    }
}

/// The interval of an entry that counts from the task's creation: `every` without `anchor`, `rate(...)` or `@every`.
fn unanchored_interval_ms(entry: &Schedule, bounds: &Bounds) -> Option<u64> {
    match entry {
        Schedule::Every {
            interval_ms,
            anchor_ms: None,
        } => Some(*interval_ms),
        Schedule::Cron { expression, timezone } => {
            match Series::parse(expression, timezone, bounds.dialect, Seed::default(), 0) {
                Ok(Series::Every { interval_ms, .. }) => Some(interval_ms),
                _ => None,
            }
        }
        _ => None,
    }
}

/// The anchor of an interval that has a future run before that anchor.
fn anchor_after_first_run(entry: &Schedule, bounds: &Bounds, now_ms: u64) -> Option<u64> {
    let (Schedule::Every { anchor_ms, .. } | Schedule::EveryLocal { anchor_ms, .. }) = entry else {
        return None;
    };
    let anchor_ms = anchor_ms.filter(|_| !entry.is_fixed_delay())?;

    let previous_ms = match entry.series(bounds.dialect, Seed::default(), anchor_ms).ok()?.first()? {
        Series::Every { interval_ms, .. } => anchor_ms.checked_sub(*interval_ms)?,
        Series::Local(local) => local.before_anchor_ms(),
        Series::Cron(_) | Series::Once { .. } => return None,
    };
    let is_due = previous_ms > now_ms && previous_ms >= bounds.start_ms.unwrap_or(0);
    is_due.then_some(anchor_ms)
}
