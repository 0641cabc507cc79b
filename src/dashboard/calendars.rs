//! `/calendars`: lists a namespace's calendars, and shows a year of one with days that can be toggled. Before a change
//! is saved, the visitor reviews the runs that it would move.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use jiff::ToSpan;
use jiff::civil::Date;

use crate::error::PageError;
use crate::fields::encoded;
use crate::format::grouped;
use crate::month::{WEEK, is_day_off, is_weekend, weeks};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use xcron_types::calendars::{Calendar, CalendarDefinition, CalendarEffect, RunChangeKind};
use xcron_types::instant::read_date;
use xcron_types::json;
use xcron_types::tokens::Scope;

const CHANGES_SHOWN: usize = 30;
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

    // `put_calendar` would overwrite an existing calendar of the same name.
    let existing = visit.in_namespace(visit.api.list_calendars()).await?.calendars;
    if existing.iter().any(|calendar| calendar.name == name) {
        return Err(PageError::new(
            StatusCode::CONFLICT,
            visit.t("The name {} is already taken.").with(name),
        ));
    }

    visit
        .in_namespace(visit.api.put_calendar(name, &CalendarDefinition::default()))
        .await?;
    Ok(visit.redirect_to(format!("/calendars/{}", encoded(name))))
}

impl<'a> CalendarPage<'a> {
    /// Loads the calendar named in the URL, and makes a draft copy of it. If the form was submitted, the visitor's
    /// changes are applied to the draft.
    async fn read(visit: &'a Visit) -> Result<Self, PageError> {
        let stored = visit.in_namespace(visit.api.get_calendar(&visit.id)).await?;
        let year = visit.fields.get("year").parse().unwrap_or(visit.times.today().year());
        let year = year.clamp(FIRST_YEAR, LAST_YEAR);

        let mut draft = stored.definition.clone();
        if visit.is_post {
            draft.weekend = Some(visit.fields.all("weekend").map(str::to_owned).collect());
            // An invalid date is dropped here so that the page can still be shown. `submit` reports it.
            draft.valid_until = read_date(visit.fields.get("valid_until")).ok().map(json::Date);

            // The form has a checkbox named `off` for each day of the year, with the date as its value.
            let days_off: Vec<&str> = visit.fields.all("off").collect();
            let is_off = |day: Date| days_off.contains(&day.to_string().as_str());
            apply_days_off(&mut draft, &stored.definition, year, is_off);
        }

        Ok(Self {
            v: visit,
            stored,
            draft,
            year,
            effect: None,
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

/// Applies to `draft` the days of `year` that the visitor has switched between business day and day off. `is_off` gives
/// each day's state in the submitted form. Days whose state is the same as in `stored` are left unchanged.
fn apply_days_off(
    draft: &mut CalendarDefinition,
    stored: &CalendarDefinition,
    year: i16,
    is_off: impl Fn(Date) -> bool,
) {
    for day in days_of(year).filter(|day| is_off(*day) != is_day_off(stored, day)) {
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
    Ok(CalendarPage::read(&visit).await?.show())
}

/// Handles the form that edits a calendar. The visitor first gets a preview of the runs that the edit would move, and
/// can then save exactly that edit.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    // This loads the stored calendar, and builds `page.draft`, the edited calendar, from the submitted form.
    let mut page = CalendarPage::read(&visit).await?;
    if let Some(Err(error)) = visit.fields.given("valid_until").map(read_date) {
        return Err(PageError::bad_request(format!("`valid_until` {error}")));
    }

    // The field `version` identifies the stored calendar on which the visitor's edit is based.
    if !visit.fields.is("version", &page.version()) {
        let detail = visit.t("Somebody else has saved this calendar in the meantime.");
        return Err(PageError::new(StatusCode::PRECONDITION_FAILED, detail));
    }

    // The field `compared` holds the checksum of the draft that the visitor has last previewed.
    let is_reviewed = visit.fields.is("compared", &page.checksum());
    if visit.fields.is("do", "save") && is_reviewed {
        return save_draft(&visit, &page.draft, page.year).await;
    }

    // Show which runs the draft would move. "Save" ends up here too, if the draft has changed since its preview.
    page.effect = visit
        .in_namespace(visit.api.preview_calendar(&visit.id, &page.draft))
        .await?
        .effect;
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
