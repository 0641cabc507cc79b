//! The team's apply file, and the periods that its tasks must run. Dates are computed independently of the product's
//! code.

use jiff::civil::Date;
use jiff::{SignedDuration, Timestamp, ToSpan};
use serde_json::{Value, json};

use super::script::{FIRST, HOLIDAYS, Settings, days, midnight_before};
use crate::campaign::judge::api::ZONE;

pub const STATEMENT: &str = "statement";

#[derive(Clone, Copy)]
pub struct File {
    pub settings: Settings,
    pub edits: usize,
    pub renames: usize,
    pub has_clearing: bool,
    pub has_statement: bool,
    pub has_periods: bool,
    /// The `period.first` of the daily clearing task. The next field is the `end_at` of that task's schedule.
    pub first: Option<Date>,
    pub end_at: Option<Timestamp>,
    /// The deployed calendar lists only the holidays on or after this date.
    pub holidays_from: Date,
}

/// Returns the id of the clearing task after `renames` renames.
pub fn clearing_id(renames: usize) -> String {
    format!("clearing-{renames}")
}

/// Returns 01:00 on `day`, the time at which both tasks run.
fn run_on(day: Date) -> Timestamp {
    midnight_before(day) + SignedDuration::from_hours(1)
}

impl File {
    /// A file without tasks.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            edits: 0,
            renames: 0,
            has_clearing: false,
            has_statement: false,
            has_periods: true,
            first: settings.has_first.then_some(FIRST),
            end_at: None,
            holidays_from: FIRST,
        }
    }

    pub fn clearing_id(&self) -> String {
        clearing_id(self.renames)
    }

    /// Whether the file has a task with this id and with `period`.
    pub fn has_ledger(&self, id: &str) -> bool {
        self.has_periods
            && if id == STATEMENT {
                self.has_statement
            } else {
                self.has_clearing && id == self.clearing_id()
            }
    }

    /// Returns whether the clearing task must process `day`. A holiday stays a day off even after it is removed from
    /// the deployed calendar.
    fn is_working_day(&self, day: Date) -> bool {
        !self.settings.has_calendar || day.weekday().to_monday_zero_offset() < 5 && !HOLIDAYS.contains(&day)
    }

    pub fn working_day_after(&self, day: Date) -> Date {
        let mut later = day.series(1.day()).skip(1);
        later.find(|day| self.is_working_day(*day)).expect("every week has one")
    }

    /// Returns the days that the clearing task must process, each with the due time of its run. These are the working
    /// days that lie wholly before `end_at`.
    pub fn owed_days(&self) -> impl Iterator<Item = (Date, Timestamp)> {
        let is_before_end = |day: &Date| self.end_at.is_none_or(|end| midnight_before(*day + 1.day()) <= end);
        let owed = days().filter(|day| self.is_working_day(*day)).filter(is_before_end);
        owed.map(|day| (day, run_on(self.working_day_after(day))))
    }

    fn statement_format(&self) -> &'static str {
        if self.settings.is_weekly { "%G-W%V" } else { "%Y-%m" }
    }

    pub fn statement_of(&self, day: Date) -> String {
        day.strftime(self.statement_format()).to_string()
    }

    /// Returns the labels of the periods that the task `id` must process, each with its due time.
    pub fn owed(&self, id: &str) -> Vec<(String, Timestamp)> {
        if id != STATEMENT {
            return self.owed_days().map(|(day, due)| (day.to_string(), due)).collect();
        }
        let last_days = days().filter(|day| self.statement_of(*day) != self.statement_of(*day + 1.day()));
        last_days
            .map(|day| (self.statement_of(day), run_on(day + 1.day())))
            .collect()
    }

    /// Builds a task definition. `plain_label` is the template placeholder that identifies the work when the task has
    /// no `period`.
    fn task(&self, id: &str, url: &str, cron: &str, period: Value, plain_label: &str) -> Value {
        let mut task = json!({
            "id": id,
            "labels": {"edit": self.edits.to_string()},
            "schedule": {"cron": cron, "timezone": ZONE.0},
            // The timeout runs in real time, not on the test clock, so it is long enough not to expire on a busy
            // machine.
            "callback": {"url": url, "timeout": "10m", "template": true, "body": {"label": plain_label}},
            "retry": "none",
        });
        if self.has_periods {
            task["period"] = period;
            task["callback"]["body"]["label"] = json!("{{period}}");
            task["callback"]["completion"] = json!({"timeout": "20h"});
            task["retry"] = json!({"max_attempts": self.settings.attempts, "initial_delay": "30h", "max_delay": "30h", "jitter": "0%"});
        }
        task
    }

    pub fn json(&self, url: &str) -> Value {
        let Settings {
            has_calendar,
            is_weekly,
            has_first,
            ..
        } = self.settings;
        let mut tasks = Vec::new();
        if self.has_clearing {
            let (unit, label) = if has_calendar {
                ("business_day", "{{due-1bd:%F}}")
            } else {
                ("day", "{{due-1d:%F}}")
            };
            let period = json!({"unit": unit, "first": self.first.map(|day| day.to_string())});
            let mut task = self.task(&self.clearing_id(), &format!("{url}/clear"), "0 1 * * *", period, label);
            task["schedule"]["calendar"] = json!(has_calendar.then(|| json!({"name": "bank"})));
            task["schedule"]["end_at"] = json!(self.end_at.map(|end| end.to_string()));
            tasks.push(task);
        }
        if self.has_statement {
            let (unit, cron) = if is_weekly {
                ("week", "0 1 * * MON")
            } else {
                ("month", "0 1 1 * *")
            };
            let period = json!({"unit": unit, "first": has_first.then(|| self.statement_of(FIRST))});
            let label = format!("{{{{due-1d:{}}}}}", self.statement_format());
            let mut task = self.task(STATEMENT, &format!("{url}/statement"), cron, period, &label);
            if self.has_periods {
                task["needs"] = json!({"tasks": [self.clearing_id()]});
            }
            tasks.push(task);
        }
        let holidays: Vec<_> = HOLIDAYS
            .iter()
            .filter(|day| **day >= self.holidays_from)
            .map(Date::to_string)
            .collect();
        json!({"calendars": [{"name": "bank", "holidays": holidays, "valid_until": "2100-12-31"}], "tasks": tasks})
    }
}
