//! `xcron calendar`: shows, changes, imports and deletes calendars of business days.

use std::io;
use std::path::{Path, PathBuf};

use clap::Subcommand;

use crate::exit::{Exit, usage};
use crate::online::{Api, segment};
use crate::output::Show;
use crate::output::table::{Column, Table, optional, rows};
use crate::{complain, print};
use xcron_types::calendars::{Calendar, CalendarDefinition, CalendarEffect, RunChange};
use xcron_types::json::Date;
use xcron_types::text::escaped;
use xcron_types::text_file;

mod columns;
mod dates;
mod entry;
mod icalendar;
mod import;
mod json;
mod kinds;
mod ranges;
mod regions;
mod spreadsheet;
mod table;
#[cfg(test)]
mod tests;
mod warnings;
mod words;

use dates::{Dates, describe_changes};

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron calendar import bank business-days.txt --as business-days
  xcron calendar import cn holidays.ics --dry-run
  xcron calendar import cn holidays.csv
  xcron calendar import uk bank-holidays.json --region scotland
  xcron calendar import lk holidays.csv --end exclusive --kind 'Bank holiday=skip'
  xcron calendar set cn --holiday 2100-10-08 --workday 2100-10-09 --valid-until 2100-12-31
  xcron calendar set gulf --weekend FRI,SAT
  xcron task create --cron '0 1 * * *' --tz Asia/Shanghai --calendar cn --business-day 1 --to http://127.0.0.1:9000/clear

A change moves the next runs of all tasks that use the calendar; --dry-run lists them.";

const NAME: &str = "The calendar's name";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List calendars
    List,
    /// Show a calendar's dates
    Show {
        #[arg(help = NAME)]
        name: String,
    },
    /// Create or change a calendar; dates that are not given are kept
    Set {
        #[command(flatten)]
        edit_flags: EditFlags,
        /// Dates that are not business days, such as 2100-01-01; repeat it or separate them with commas
        #[arg(long, value_name = "DATE", value_parser = date_list)]
        holiday: Vec<Box<[Date]>>,
        /// Dates that are business days, although they are on the weekend
        #[arg(long, value_name = "DATE", value_parser = date_list)]
        workday: Vec<Box<[Date]>>,
        /// Dates to remove from the holidays and workdays
        #[arg(long, value_name = "DATE", value_parser = date_list)]
        remove: Vec<Box<[Date]>>,
    },
    /// Read dates from an iCalendar, CSV or JSON file; they replace the stored dates from the file's first to its last
    ///
    /// Banks do not follow a government's list of holidays. Prefer a list of your market's business days, with `--as business-days`;
    /// the manual's page on calendars has a script that prints one.
    ///
    /// CSV: one date in each row, and optionally columns such as `end`, `type`, `region` or `is_open`. JSON: a list of dates or of such
    /// rows, a map from dates to names, a calendar of the API, or gov.uk's bank holidays.
    ///
    /// If the file is ambiguous, nothing is saved: the error shows the rows, and the flag that settles them. Rows that may be
    /// misread or have no effect get a warning.
    Import {
        #[command(flatten)]
        edit_flags: EditFlags,
        /// The file, or '-' for standard input
        file: PathBuf,
        #[command(flatten)]
        flags: entry::ImportFlags,
    },
    /// Delete a calendar that no pending task uses
    Delete {
        #[arg(help = NAME)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct EditFlags {
    #[arg(help = NAME)]
    name: String,
    /// The days of the week that are not business days, or `none` [default for a new calendar: SAT,SUN]
    #[arg(long, value_name = "DAYS", value_delimiter = ',')]
    weekend: Option<Vec<String>>,
    /// The last date for which the calendar is complete [default of an import: the file's last date, or 31 December for a file of calendar years]
    #[arg(long, value_name = "DATE")]
    valid_until: Option<Date>,
    /// Start from an empty calendar instead of the stored one
    #[arg(long)]
    replace: bool,
    /// Only list the dates and runs that would change
    #[arg(long)]
    dry_run: bool,
}

/// Parses a comma-separated list of dates, or a single date that itself contains a comma, such as `May 1, 2100`.
fn date_list(text: &str) -> Result<Box<[Date]>, &'static str> {
    text.parse()
        .map(|date| [date].into())
        .or_else(|_| text.split(',').map(str::parse).collect())
}

const CALENDARS: Table<Calendar> = Table {
    columns: &[
        Column::id("name", |calendar: &Calendar| calendar.name.clone()),
        Column::text("weekend", |calendar: &Calendar| {
            optional(calendar.definition.weekend.as_ref().map(|days| days.join(",")))
        }),
        Column::text("holidays", |calendar: &Calendar| {
            calendar.definition.holidays.len().to_string()
        }),
        Column::text("workdays", |calendar: &Calendar| {
            calendar.definition.workdays.len().to_string()
        }),
        Column::text("valid until", |calendar: &Calendar| {
            optional(calendar.definition.valid_until)
        }),
        Column::text("warning", |calendar: &Calendar| optional(calendar.warning.as_ref())).minor(),
    ],
    id: |calendar| calendar.name.clone(),
    if_empty: "no calendars; create one with 'xcron calendar import NAME FILE'",
};

const RUNS: Table<RunChange> = Table {
    columns: &[
        Column::id("task", |run: &RunChange| run.task.clone()),
        Column::text("date", |run: &RunChange| run.date.to_string()),
        Column::text("change", |run: &RunChange| run.change.to_string()),
        Column::text("from", |run: &RunChange| optional(run.from)),
        Column::text("to", |run: &RunChange| optional(run.to)),
    ],
    id: |run| run.task.clone(),
    if_empty: "no run would change",
};

pub fn is_calendar_file(bytes: &[u8]) -> bool {
    let given = CalendarDefinition {
        valid_until: "2030-12-31".parse().ok(),
        ..CalendarDefinition::default()
    };
    import::parse(bytes, &entry::ImportFlags::default(), &given)
        .map(|dates| dates.applied_to(&given))
        .is_ok()
}

/// Runs one `xcron calendar` subcommand against a node.
pub(super) async fn online(api: &Api, show: Show, command: Command) -> anyhow::Result<()> {
    let client = api.sdk();
    match command {
        Command::List => {
            let response = client.list_calendars().raw().await?;
            show.table(&rows(&response.body, "calendars")?, &CALENDARS)
        }
        Command::Show { name } => {
            let response = client.get_calendar(validate_name(&name)?).raw().await?;
            // With `-o id`, only this field is printed.
            let id_field = "name";
            show.one(&response.body, id_field)
        }
        Command::Set {
            edit_flags,
            holiday,
            workday,
            remove,
        } => {
            let dates = dates_from_flags(&holiday, &workday, &remove)?;
            set_dates(api, show, &edit_flags, &dates).await
        }
        Command::Import {
            edit_flags,
            file,
            flags: import_flags,
        } => import_file(api, show, &edit_flags, &file, &import_flags).await,
        Command::Delete { name } => {
            let response = client.delete_calendar(validate_name(&name)?).raw().await?;
            show.done(&name, &response.body, &format!("deleted {name}"))
        }
    }
}

/// Returns a calendar's name if it can be used as a segment of a URL's path, and otherwise a usage error.
fn validate_name(name: &str) -> anyhow::Result<&str> {
    segment(name, "calendar")
}

/// Collects the values of `--holiday`, `--workday` and `--remove`. Each flag can be repeated, and each repetition is a
/// list of dates. Fails if a date is both a holiday and a workday.
fn dates_from_flags(
    holidays: &[Box<[Date]>],
    workdays: &[Box<[Date]>],
    removed: &[Box<[Date]>],
) -> anyhow::Result<Dates> {
    let mut dates = Dates::of_lists(&holidays.concat(), &workdays.concat()).map_err(usage)?;
    dates.removed = removed.concat();
    Ok(dates)
}

/// `xcron calendar set`: adds the holidays and workdays in `dates` to the calendar, and removes `dates.removed`.
async fn set_dates(api: &Api, show: Show, edit_flags: &EditFlags, dates: &Dates) -> anyhow::Result<()> {
    // The change is applied to `base`: a copy of the stored calendar, or an empty one with `--replace`.
    let (stored, base) = edit_flags.fetch_stored_and_base(api).await?;
    for date in &dates.removed {
        if !base.holidays.contains(date) && !base.workdays.contains(date) {
            return Err(usage(format!(
                "--remove: {date} is neither a holiday nor a workday of this calendar"
            )));
        }
    }

    let new = edit_flags.merged_calendar(dates, &base);

    // A dry run lists every date that would change. A real change lists only the removed dates.
    let change_lines = if edit_flags.dry_run {
        describe_changes(&stored, &new, dates)
    } else {
        dates.removed.iter().map(|date| format!("removed {date}")).collect()
    };
    edit_flags.save_and_report(api, show, &new, dates, change_lines).await
}

/// `xcron calendar import`: replaces the stored dates in the range that the file covers.
///
/// `import_flags` say how to read the file, and `edit_flags` say which calendar to change, and how.
async fn import_file(
    api: &Api,
    show: Show,
    edit_flags: &EditFlags,
    file: &Path,
    import_flags: &entry::ImportFlags,
) -> anyhow::Result<()> {
    // The file is applied to `base`: a copy of the stored calendar, or an empty one with `--replace`.
    let (stored, base) = edit_flags.fetch_stored_and_base(api).await?;

    // How the file is read depends on which days are the weekend, and on `--valid-until`.
    let reading_settings = edit_flags.weekend_and_validity(&base);
    let mut file_dates = read_and_report_skipped(file, import_flags, &reading_settings)?;
    file_dates.valid_until = edit_flags.valid_until.or(file_dates.valid_until);

    // Turn the file's dates into edits of `base`. These also remove the dates that the file omits within its range, and
    // may set `valid_until`.
    let date_edits = file_dates.with_removals_and_validity(&base);
    let new_calendar = edit_flags.merged_calendar(&date_edits, &base);
    print_changed_dates(api, show, describe_changes(&stored, &new_calendar, &date_edits))?;

    // The changed dates have just been printed, so the report need not list them.
    let further_lines = Vec::new();
    edit_flags
        .save_and_report(api, show, &new_calendar, &date_edits, further_lines)
        .await
}

/// Reads the dates in a calendar file, and tells the user about each part of it that is not imported. `target` has the
/// weekend and the `valid_until` of the calendar that they are for.
fn read_and_report_skipped(
    file: &Path,
    flags: &entry::ImportFlags,
    target: &CalendarDefinition,
) -> anyhow::Result<Dates> {
    let dates = read_dates(file, flags, target)
        .map_err(|reason| usage(format!("cannot import {}: {reason}", file.display())))?;

    for skipped in &dates.skipped {
        complain(&format!("not imported: {}", escaped(skipped)));
    }
    Ok(dates)
}

/// Prints `lines` to standard output, or to standard error if the former carries JSON, YAML or the output of `--curl`.
fn print_changed_dates(api: &Api, show: Show, lines: Vec<String>) -> anyhow::Result<()> {
    let uses_stdout = show.is_for_people() && !api.prints_curl_commands();
    for line in lines {
        if uses_stdout {
            print(&(line + "\n"))?;
        } else {
            complain(&line);
        }
    }
    Ok(())
}

fn read_dates(file: &Path, flags: &entry::ImportFlags, target: &CalendarDefinition) -> Result<Dates, String> {
    let bytes = if file == Path::new("-") {
        text_file::bytes_of(io::stdin())
    } else {
        text_file::bytes_at(file)
    };
    import::parse(&bytes.map_err(|error| error.to_string())?, flags, target)
}

impl EditFlags {
    fn weekend(&self) -> Option<Vec<String>> {
        let days = self.weekend.as_ref()?;
        Some(days.iter().filter(|day| *day != "none").cloned().collect())
    }

    /// A calendar without dates, with the two settings that reading a file depends on: `--valid-until`, and the weekend
    /// from `--weekend` or else from `base`.
    fn weekend_and_validity(&self, base: &CalendarDefinition) -> CalendarDefinition {
        CalendarDefinition {
            weekend: self.weekend().or(base.weekend.clone()),
            valid_until: self.valid_until,
            ..CalendarDefinition::default()
        }
    }

    /// Returns the stored calendar, and the calendar to apply the change to: a copy, or an empty one with `--replace`.
    async fn fetch_stored_and_base(&self, api: &Api) -> anyhow::Result<(CalendarDefinition, CalendarDefinition)> {
        let request = api.auxiliary_client().get_calendar(validate_name(&self.name)?);
        match request.await.map_err(anyhow::Error::new) {
            Ok(calendar) if self.replace => Ok((calendar.definition, CalendarDefinition::default())),
            Ok(calendar) => Ok((calendar.definition.clone(), calendar.definition)),
            Err(error) if Exit::of_error(&error) == Exit::NotFound => Ok(Default::default()),
            Err(error) => Err(error),
        }
    }

    /// Merges `dates` into the `stored` calendar, and applies `--valid-until` and `--weekend`.
    fn merged_calendar(&self, dates: &Dates, stored: &CalendarDefinition) -> CalendarDefinition {
        let mut new = dates.applied_to(stored);
        new.valid_until = self.valid_until.or(new.valid_until);
        new.weekend = self.weekend().or(new.weekend);
        new
    }

    /// Saves the calendar `new`, or only previews it with `--dry-run`, and prints the result and any warnings.
    ///
    /// `dates` is the user's input from which `new` was built. `change_lines` are printed above the result, unless the
    /// output is for a program.
    async fn save_and_report(
        &self,
        api: &Api,
        show: Show,
        new: &CalendarDefinition,
        dates: &Dates,
        change_lines: Vec<String>,
    ) -> anyhow::Result<()> {
        let name = &self.name;
        let request = if self.dry_run {
            api.sdk().preview_calendar(name, new)
        } else {
            api.sdk().put_calendar(name, new)
        };
        let response = request.send().await?;
        let calendar = response.value;

        let mut lines = change_lines;
        lines.extend(dates.business_days_summary(new));
        // The node returns an `effect` only for a dry run.
        lines.extend(calendar.effect.map(|effect| describe_dry_run(name, effect)));
        if !self.dry_run {
            lines.push(describe_saved(name, new));
        }
        if show.is_for_people() {
            print(&(lines.join("\n") + "\n"))?;
        } else {
            // With `-o id`, only this field of the response is printed.
            let id_field = "name";
            show.one(&response.body, id_field)?;
        }

        let mut warnings = Vec::from_iter(calendar.warning);
        // Every Raft group must adopt the new calendar. One that has no leader right now has not confirmed that yet.
        warnings.extend(unconfirmed_groups_warning(&calendar.unconfirmed_groups));
        warnings.extend(dates.likely_mistakes(new));
        warnings.extend(calendar.notes);

        for warning in warnings {
            complain(&format!("warning: {warning}"));
        }
        Ok(())
    }
}

/// Returns a warning about the Raft groups that have not confirmed a calendar change yet, if there are any.
fn unconfirmed_groups_warning(groups: &[u16]) -> Option<String> {
    if groups.is_empty() {
        return None;
    }
    Some(format!(
        "the tasks of groups {groups:?} follow the old calendar until their group has a leader"
    ))
}

fn describe_saved(name: &str, calendar: &CalendarDefinition) -> String {
    let holidays = calendar.holidays.len();
    let workdays = calendar.workdays.len();
    let validity = match calendar.valid_until {
        Some(until) => format!(", valid until {until}"),
        None => String::new(),
    };

    format!("saved {name} (holidays: {holidays}, workdays: {workdays}{validity})")
}

/// Formats the runs that a change of the calendar would affect, and a summary line.
fn describe_dry_run(name: &str, effect: CalendarEffect) -> String {
    let table = if effect.changes.is_empty() {
        format!("{}\n", RUNS.if_empty)
    } else {
        let is_wide = false;
        RUNS.render(effect.changes, is_wide)
    };

    let tasks = effect.tasks;
    let caveat = if effect.truncated {
        "; there are more tasks or changes than are listed"
    } else {
        ""
    };
    format!("{table}dry run: {name} was not changed (tasks examined: {tasks}{caveat})")
}
