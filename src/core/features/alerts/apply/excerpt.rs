//! Builds the text that an alert event quotes. Every replica must store identical text, whatever its release.

use crate::apply::{Batch, View};
use crate::features::alerts::event;
use crate::features::calendars::{CalendarCopy, running_out_warning};
use crate::flow::parts_of;
use crate::reason::Reason;
use crate::task::{Outcome, Task};
use xcron_types::id::TaskKey;
use xcron_types::language::Language;

/// The source of the text that an event quotes.
#[derive(Clone, Copy)]
pub(super) enum ExcerptSource<'t> {
    ReceiverResponse,
    Text(&'t str),
}

impl<V: View> Batch<'_, V> {
    /// Builds the text of an alert event about `outcome`. `source` provides the main part, and a prefix names the run's
    /// period or SDK timer, if it has one. For example: `Timer order-7. Out of stock`.
    pub(super) fn event_excerpt(
        &mut self,
        key: TaskKey,
        task: &Task,
        outcome: &Outcome,
        source: ExcerptSource<'_>,
    ) -> Result<String, V::Error> {
        let last_attempt = self.detail(key, outcome.fire, outcome.attempts)?;
        let mut excerpt = match source {
            ExcerptSource::Text(text) => text.to_owned(),
            ExcerptSource::ReceiverResponse => last_attempt.as_ref().map_or_default(event::excerpt),
        };

        if let Some(period) = outcome.fire.trigger.period() {
            excerpt = period_excerpt(&period.label(), outcome, &excerpt);
        } else if let Some(timer) = self.sdk_timer_name_for_alert(key, task)? {
            excerpt = format!("Timer {timer}. {excerpt}");
            // An empty main part leaves a trailing space.
            excerpt.truncate(excerpt.trim_end().len());
        }

        if let Some(explanation) = self.why_period_was_not_attempted(key, outcome) {
            excerpt = format!("{excerpt} {explanation}");
        }
        Ok(excerpt)
    }

    /// The application's name for the task, such as `order-7`, if an SDK has created the task as a timer.
    ///
    /// All replicas must store identical alerts, so this is `None` while any runs a release that predates such timers.
    fn sdk_timer_name_for_alert<'t>(&mut self, key: TaskKey, task: &'t Task) -> Result<Option<&'t str>, V::Error> {
        let state = self.state_if_loaded(key);
        let name = state.and_then(|state| state.timer_key(&task.definition));
        if name.is_some() && self.all_replicas_know_sdk_timers()? {
            Ok(name)
        } else {
            Ok(None)
        }
    }

    /// The leader's explanation, if `outcome` is about a period (such as a day to process) that it marked as missed or
    /// in doubt without attempting it.
    fn why_period_was_not_attempted(&self, key: TaskKey, outcome: &Outcome) -> Option<&str> {
        let period_ledger = self.state_if_loaded(key)?.ledger.as_ref()?;
        period_ledger.review_note(outcome)
    }
}

/// Describes the periods of `outcome`, the first of which has this `label`.
fn period_excerpt(label: &str, outcome: &Outcome, response: &str) -> String {
    let count = outcome.count;
    if outcome.reason == Reason::Restored {
        format!("Periods in doubt: {count}, from {label} on. They may be done already: check before you retry.")
    } else if count == 1 {
        format!("Period {label}. {response}").trim_end().to_owned()
    } else {
        format!("{count} periods, from {label} on.")
    }
}

/// The text of an alert that a calendar is running out of dates. Empty if it is not running out at `at_ms`.
pub(super) fn calendar_expiry_excerpt(stored: &CalendarCopy, at_ms: u64, runs_wait_beyond_end: bool) -> String {
    let (_namespace, name) = parts_of(&stored.key);
    // Every replica must store identical text, so the language is fixed and the wording changes only with a rule.
    let warning = running_out_warning(name, &stored.calendar.days, at_ms, Language::English).unwrap_or_default();
    if runs_wait_beyond_end {
        return warning;
    }
    warning
        .replace("later runs are waiting", "only its weekend counts now")
        .replace("later runs will wait", "after that only its weekend counts")
}
