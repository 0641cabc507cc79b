//! A file that may be misread is imported with a warning.

use xcron_types::calendars::CalendarDefinition;

use super::{events, trading_days, with_flag};

fn warnings(file: &str, flags: &str) -> String {
    let dates = with_flag(file, flags).expect("valid");

    dates
        .likely_mistakes(&dates.applied_to(&CalendarDefinition::default()))
        .join("\n")
}

#[track_caller]
fn warns(file: &str, flags: &str, wanted: &str) {
    let warnings = warnings(file, flags);

    assert!(warnings.contains(wanted), "{warnings}");
}

#[test]
fn a_holiday_on_the_weekend() {
    warns(
        "2027-12-24,Christmas (observed)\n2027-12-25,Christmas",
        "",
        "2027-12-25 (Sat) Christmas",
    );
}

#[test]
fn a_weekend_within_a_longer_holiday_is_not_reported() {
    assert_eq!(warnings("date,days\n2027-10-01,7", ""), "");
}

#[test]
fn a_workday_outside_the_weekend() {
    warns("2027-10-08,workday", "", "2027-10-08 (Fri)");
}

#[test]
fn a_name_that_contradicts_the_kind_until_the_user_decides() {
    let file = events(&["DTSTART:20270308|SUMMARY:妇女节（半天）|DESCRIPTION:公众假期"]);

    warns(&file, "", "line 2: 2027-03-08");
    assert_eq!(warnings(&file, "--kind 妇女节（半天）=holiday"), "");
}

#[test]
fn an_unclear_row_that_the_flag_as_lets_through() {
    warns("2027-12-31,Silvester (halber Tag)", "--as holidays", "may be misread");
}

#[test]
fn an_unread_column_with_numbers() {
    warns(
        "date,name,Dauer\n2027-03-26,Ostern,4 Tage",
        "",
        "\"4 Tage\" under \"Dauer\"",
    );
}

#[test]
fn a_misspelt_column() {
    warns("date\n2027-01-01", "--column tpye=kind", "tpye");
}

#[test]
fn a_year_of_business_days_with_hardly_any_holidays() {
    warns(&trading_days(), "--as business-days", "no data for them:\n    2027");
}

#[test]
fn holidays_passed_as_business_days() {
    warns(
        "2027-01-01\n2027-05-03",
        "--as business-days",
        "lists every business day",
    );
}

#[test]
fn a_year_of_business_days_that_starts_late() {
    let days = trading_days();
    let start = days.find("2027-01-12").expect("a Tuesday");

    warns(&days[start..], "--as business-days", "before 2027-01-12");
}

#[test]
fn a_long_list_is_cut() {
    let file = "2027-12-31,Silvester (halber Tag)\n".repeat(25);

    warns(&file, "--as holidays", "and 15 more");
}
