//! `/calendars`: lists a namespace's calendars, and shows a year of one with days that can be toggled. Before a change
//! is saved, the visitor reviews the runs that it would move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use futures_util::future::join_all;
use jiff::ToSpan;
use jiff::civil::Date;

use crate::error::PageError;
use crate::fields::encoded;
use crate::format::grouped;
use crate::month::{WEEK, is_day_off, is_weekend, weeks};
use crate::names::require_unused_name;
use crate::status::Badge;
use crate::times::{Times, TimesIn};
use crate::visit::{PageResult, Visit};
use xcron_types::calendars::{Calendar, CalendarDefinition, CalendarEffect, RunChangeKind};
use xcron_types::instant::read_date;
use xcron_types::json;
use xcron_types::tokens::Scope;

const CHANGES_SHOWN: usize = 30;
const DAYS_OF_LEAP_YEAR: usize = 366;
/// The first year in which a calendar can have dates.
const FIRST_YEAR: i16 = 1970;
/// The last year in which a calendar can have dates.
const LAST_YEAR: i16 = 2199;

#[derive(Template)]
#[template(path = "calendars.html")]
struct Calendars<'a> {
    v: &'a Visit,
    list: Vec<Calendar>,
}

#[derive(Template)]
#[template(path = "calendar.html")]
struct CalendarPage<'a> {
    v: &'a Visit,
    stored: Calendar,
    /// The calendar with the visitor's unsaved changes.
    draft: CalendarDefinition,
    year: i16,
    effect: Option<CalendarEffect>,
    /// The API's notes on the draft.
    notes: Vec<String>,
    /// The time zones of the tasks in `effect`, if the visitor wants times in those.
    task_times: BTreeMap<String, Times>,
}

fn path(visit: &Visit, name: &str, rest: &str) -> String {
    visit.link_to(format!("/calendars/{}{rest}", encoded(name)))
}

fn validity(visit: &Visit, calendar: &Calendar) -> Badge {
    let has_warning = calendar.warning.is_some();
    match calendar.definition.valid_until {
        None => Badge::new(if has_warning { "warn" } else { "idle" }, visit.t("No end date")),
        Some(day) if day.0 < visit.times.today() => {
            Badge::new("bad", visit.t("Expired on {}").with(visit.times.date(day.0)))
        }
        Some(day) => {
            let tone = if has_warning { "warn" } else { "good" };
            Badge::new(tone, visit.t("Valid until {}").with(visit.times.date(day.0)))
        }
    }
}

fn next_holiday(visit: &Visit, calendar: &Calendar) -> Option<Date> {
    let holidays = calendar.definition.holidays.iter().map(|day| day.0);
    holidays.filter(|day| *day >= visit.times.today()).min()
}

pub(crate) async fn list(visit: Arc<Visit>) -> PageResult {
    let list = visit.in_namespace(visit.api.list_calendars()).await?.calendars;
    Ok(visit.show(visit.t("Calendars"), &Calendars { v: &visit, list }))
}

/// Handles the forms of the calendar list: deletes the named calendar, or creates an empty one and opens its page.
pub(crate) async fn change(visit: Arc<Visit>) -> PageResult {
    let name = visit.fields.get("name");
    if visit.fields.is("do", "delete-calendar") {
        visit.in_namespace(visit.api.delete_calendar(name)).await?;
        // `done=remove` makes the next page show "Deleted."
        return Ok(visit.redirect_to("/calendars?done=remove"));
    }

    let existing = visit.in_namespace(visit.api.list_calendars()).await?.calendars;
    require_unused_name(&visit, "name", existing.into_iter().map(|calendar| calendar.name))?;

    visit
        .in_namespace(visit.api.put_calendar(name, &CalendarDefinition::default()))
        .await?;
    Ok(visit.redirect_to(format!("/calendars/{}", encoded(name))))
}

impl<'a> CalendarPage<'a> {
    /// Puts the visitor's changes, if the form was submitted, on top of the `stored` calendar.
    fn new(visit: &'a Visit, stored: Calendar) -> Self {
        let year = visit.fields.get("year").parse().unwrap_or(visit.times.today().year());
        let year = year.clamp(FIRST_YEAR, LAST_YEAR);

        let mut draft = stored.definition.clone();
        if visit.is_post {
            let shown = hidden_calendar(visit, "shown").unwrap_or_else(|| draft.clone());
            let drawn = hidden_calendar(visit, "drawn").unwrap_or_else(|| shown.clone());
            apply_changes(&mut draft, &shown, &submitted_calendar(visit, &drawn, year));
        }

        Self {
            v: visit,
            stored,
            draft,
            year,
            effect: None,
            notes: Vec::new(),
            task_times: BTreeMap::new(),
        }
    }

    /// The displayed year of `calendar`, for a hidden input. `shown` has the stored calendar from which the visitor has
    /// started, and `drawn` the draft that the days' checkboxes show.
    fn year_as_json(&self, calendar: &CalendarDefinition) -> String {
        let mut calendar = calendar.clone();
        calendar.holidays.retain(|day| day.0.year() == self.year);
        calendar.workdays.retain(|day| day.0.year() == self.year);
        serde_json::to_string(&calendar).expect("plain structs always encode")
    }

    /// Refuses a new holiday or workday beyond "Valid until", because the calendar decides nothing there.
    fn refuse_days_beyond_validity(&self) -> Result<(), PageError> {
        let Some(last_day) = self.draft.valid_until else {
            return Ok(());
        };
        let stored = &self.stored.definition;
        let new_holidays = self.draft.holidays.iter().filter(|day| !stored.holidays.contains(day));
        let new_workdays = self.draft.workdays.iter().filter(|day| !stored.workdays.contains(day));

        match new_holidays.chain(new_workdays).map(|day| day.0).max() {
            Some(day) if day > last_day.0 => {
                let detail = self
                    .v
                    .t("{} is after “Valid until”, so it would have no effect. Extend that date.");
                Err(PageError::bad_request(detail.with(self.v.times.date(day))).about("valid_until"))
            }
            _ => Ok(()),
        }
    }

    /// Loads the runs that the draft would change.
    async fn load_review(&mut self) -> Result<(), PageError> {
        let visit = self.v;
        let preview = visit
            .in_namespace(visit.api.preview_calendar(&visit.id, &self.draft))
            .await?;

        if visit.times.choice == TimesIn::Task {
            let changes = preview.effect.iter().flat_map(|effect| &effect.changes);
            let ids: BTreeSet<&str> = changes.take(CHANGES_SHOWN).map(|change| change.task.as_str()).collect();
            let reads: Vec<_> = (ids.into_iter())
                .map(|id| visit.in_namespace(visit.api.tasks().get(id)).into_future())
                .collect();

            // A task that cannot be read has its times in the browser's zone, with their offset.
            for task in join_all(reads).await.into_iter().flatten() {
                self.task_times
                    .insert(task.id, visit.times.of(&task.definition.schedule));
            }
        }

        self.effect = preview.effect;
        self.notes = preview.notes;
        Ok(())
    }

    fn times_of(&self, task: &str) -> &Times {
        self.task_times.get(task).unwrap_or(&self.v.times)
    }

    /// The names of the draft's weekend days, if they differ from the stored ones.
    fn new_weekend(&self) -> Option<String> {
        if has_same_weekend(&self.draft, &self.stored.definition) {
            return None;
        }
        let days = WEEK.iter().filter(|(_, day)| is_weekend(&self.draft, day));
        let names: Vec<_> = days.map(|(_, day)| self.v.times.weekday(day).to_string()).collect();
        Some(if names.is_empty() {
            "–".to_owned()
        } else {
            names.join(", ")
        })
    }

    fn months(&self) -> impl Iterator<Item = Date> + use<> {
        jiff::civil::date(self.year, 1, 1).series(1.month()).take(12)
    }

    /// The calendar's last modification time. The form sends it back, to detect that somebody else has saved meanwhile.
    fn version(&self) -> String {
        self.stored.updated_at.unwrap_or_default().to_string()
    }

    /// A checksum of the draft. The form sends it back, so that only the exact change that was reviewed is saved.
    fn checksum(&self) -> String {
        crc32fast::hash(format!("{:?}", self.draft).as_bytes()).to_string()
    }

    /// The dates of the displayed year that the draft turns into days off (`to_off`), or else into business days.
    fn changed_days(&self, to_off: bool) -> Vec<String> {
        let is_changed =
            |day: &Date| is_day_off(&self.draft, day) == to_off && is_day_off(&self.stored.definition, day) != to_off;
        days_of(self.year)
            .filter(is_changed)
            .map(|day| self.v.times.date(day))
            .collect()
    }

    fn show(&self) -> axum::response::Response {
        self.v.show(&self.stored.name, self)
    }
}

fn days_of(year: i16) -> impl Iterator<Item = Date> {
    jiff::civil::date(year, 1, 1)
        .series(1.day())
        .take_while(move |day| day.year() == year)
}

fn hidden_calendar(visit: &Visit, name: &str) -> Option<CalendarDefinition> {
    let calendar: CalendarDefinition = serde_json::from_str(visit.fields.get(name)).ok()?;
    (calendar.holidays.len() + calendar.workdays.len() <= DAYS_OF_LEAP_YEAR).then_some(calendar)
}

/// The calendar that the submitted form describes. `drawn` is the one that its checkboxes have shown.
fn submitted_calendar(visit: &Visit, drawn: &CalendarDefinition, year: i16) -> CalendarDefinition {
    let mut typed = drawn.clone();
    typed.weekend = Some(visit.fields.all("weekend").map(str::to_owned).collect());
    // An invalid date is dropped here so that the page can still be shown. `submit` reports it.
    typed.valid_until = read_date(visit.fields.get("valid_until")).ok().map(json::Date);

    // The form has a checkbox named `off` for each day of the year, with the date as its value.
    let days_off: Vec<&str> = visit.fields.all("off").collect();
    apply_days_off(&mut typed, drawn, year, |day| {
        days_off.contains(&day.to_string().as_str())
    });
    typed
}

fn has_same_weekend(one: &CalendarDefinition, other: &CalendarDefinition) -> bool {
    WEEK.iter()
        .all(|(_, day)| is_weekend(one, day) == is_weekend(other, day))
}

/// Applies to `draft` the differences from `shown` to `typed`, and leaves the rest of it as it is.
fn apply_changes(draft: &mut CalendarDefinition, shown: &CalendarDefinition, typed: &CalendarDefinition) {
    if !has_same_weekend(shown, typed) {
        draft.weekend.clone_from(&typed.weekend);
    }
    if shown.valid_until != typed.valid_until {
        draft.valid_until = typed.valid_until;
    }

    let dates = |calendar: &CalendarDefinition| [&calendar.holidays[..], &calendar.workdays[..]].concat();
    let listing = |calendar: &CalendarDefinition, day: &json::Date| {
        (calendar.holidays.contains(day), calendar.workdays.contains(day))
    };
    for day in [dates(shown), dates(typed)].concat() {
        let (is_holiday, is_workday) = listing(typed, &day);
        if (is_holiday, is_workday) == listing(shown, &day) {
            continue;
        }

        draft.holidays.retain(|other| *other != day);
        draft.workdays.retain(|other| *other != day);
        if is_holiday {
            draft.holidays.push(day);
        } else if is_workday {
            draft.workdays.push(day);
        }
    }

    // The checksum of a draft must not depend on the order of the clicks.
    draft.holidays.sort_by_key(|day| day.0);
    draft.workdays.sort_by_key(|day| day.0);
}

/// Applies to `draft` the days of `year` that the visitor has switched between business day and day off. `is_off` gives
/// each day's state in the submitted form. Days whose state is the same as in `drawn` are left unchanged.
fn apply_days_off(
    draft: &mut CalendarDefinition,
    drawn: &CalendarDefinition,
    year: i16,
    is_off: impl Fn(Date) -> bool,
) {
    for day in days_of(year).filter(|day| is_off(*day) != is_day_off(drawn, day)) {
        let entry = json::Date(day);
        draft.holidays.retain(|holiday| *holiday != entry);
        draft.workdays.retain(|workday| *workday != entry);

        // A calendar lists only the exceptions to its normal week.
        let should_be_off = is_off(day);
        let is_normally_off = is_weekend(draft, day.weekday());
        if should_be_off && !is_normally_off {
            draft.holidays.push(entry);
        } else if !should_be_off && is_normally_off {
            draft.workdays.push(entry);
        }
    }
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let stored = match (
        visit.in_namespace(visit.api.get_calendar(&visit.id)).await,
        hidden_calendar(&visit, "shown"),
    ) {
        (Ok(stored), _) => stored,
        // The calendar is gone or cannot be read, but the form keeps the visitor's input.
        (Err(_), Some(shown)) if visit.is_post => {
            let mut last_seen = Calendar::default();
            last_seen.name.clone_from(&visit.id);
            last_seen.definition = shown;
            last_seen.updated_at = visit.fields.get("version").parse().ok();
            last_seen
        }
        (Err(error), _) => return Err(error.into()),
    };
    Ok(CalendarPage::new(&visit, stored).show())
}

/// Handles the form that edits a calendar. The visitor first gets a preview of the runs that the edit would move, and
/// can then save exactly that edit.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let stored = visit.in_namespace(visit.api.get_calendar(&visit.id)).await?;
    let mut page = CalendarPage::new(&visit, stored);

    // The field `version` identifies the stored calendar on which the visitor's edit is based. If the draft is what
    // is stored, as after a repeated submission, nothing can be overwritten.
    if !visit.fields.is("version", &page.version()) && page.draft != page.stored.definition {
        return Err(visit.conflict());
    }
    if let Some(Err(error)) = visit.fields.given("valid_until").map(read_date) {
        return Err(PageError::invalid("valid_until", error));
    }
    page.refuse_days_beyond_validity()?;

    // The field `compared` holds the checksum of the draft that the visitor has last previewed.
    let is_reviewed = visit.fields.is("compared", &page.checksum());
    if visit.fields.is("do", "save") && is_reviewed {
        return save_draft(&visit, &page.draft, page.year).await;
    }

    // "Save" ends up here too, if the draft has changed since its preview.
    page.load_review().await?;
    Ok(page.show())
}

/// Stores `draft` as the calendar named in the URL, and redirects to that calendar's page for `year`.
async fn save_draft(visit: &Visit, draft: &CalendarDefinition, year: i16) -> PageResult {
    let saved = visit.in_namespace(visit.api.put_calendar(&visit.id, draft)).await?;

    // The message "partly" warns that some Raft groups have not confirmed the change yet. "edit" just says "Saved."
    let is_confirmed = saved.unconfirmed_groups.is_empty();
    let message_key = if is_confirmed { "edit" } else { "partly" };
    let year_page = path(visit, &visit.id, &format!("?year={year}"));
    Ok(visit.redirect_with_success(message_key, &year_page))
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn a_click_changes_only_its_day() {
        let listed = |days: &[Date]| days.iter().copied().map(json::Date).collect::<Vec<_>>();
        let (other_year, saturday, monday, friday, sunday) = (
            date(2026, 10, 1),
            date(2027, 10, 2),
            date(2027, 10, 4),
            date(2027, 10, 1),
            date(2027, 10, 10),
        );
        let stored = CalendarDefinition {
            holidays: listed(&[other_year, saturday, monday]),
            ..CalendarDefinition::default()
        };
        let mut draft = stored.clone();
        apply_days_off(&mut draft, &stored, 2027, |day| {
            is_day_off(&stored, day) != [monday, friday, sunday].contains(&day)
        });
        assert_eq!(draft.holidays, listed(&[other_year, saturday, friday]));
        assert_eq!(draft.workdays, listed(&[sunday]));
    }
}
