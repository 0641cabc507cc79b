//! Entries with two dates, and how far a file makes its calendar valid.

use xcron_types::calendars::CalendarDefinition;

use super::{asks, date, days, events, parse, refusal};

#[test]
fn two_dates_in_one_entry_are_asked_about() {
    for file in [
        r#"[{"name": "A", "range": ["2027-03-03", "2027-03-05"], "type": "holiday"}]"#,
        r#"[{"name": "A", "date": {"start": "2027-03-03", "end": "2027-03-05"}}]"#,
        r#"[["2027-03-03", "2027-03-05"]]"#,
        r#"{"name": "A", "range": ["2027-03-03", "2027-03-05"]}"#,
        "holidays,name\n\"2027-03-03;2027-03-05\",A",
        "date,date\n2027-03-03,2027-03-05",
    ] {
        assert!(refusal(file).contains("two dates"), "{file}");
        asks(file, "--end inclusive --as holidays", "03-03 03-04 03-05");
        asks(file, "--end exclusive --as holidays", "03-03 03-04");
    }
}

#[test]
fn the_user_can_say_that_two_dates_are_single_days() {
    let file = r#"[{"on": ["2027-03-03", "2027-03-05"], "type": "holiday"},
        {"on": ["2027-02-27", "2027-03-13"], "type": "workday"}]"#;
    asks(file, "--column on=holiday", "03-03 03-05 +02-27 +03-13");
}

#[test]
fn a_day_that_is_written_twice_proves_that_pairs_are_ranges() {
    assert_eq!(
        days(r#"[["2027-01-01", "2027-01-01"], ["2027-03-03", "2027-03-05"]]"#),
        "2027-01-01 2027-03-03 2027-03-04 2027-03-05"
    );
}

#[test]
fn two_neighbours_among_longer_lists_need_no_question() {
    let file = r#"[["2027-03-03", "2027-03-04"], ["2027-05-03", "2027-05-04", "2027-05-05"]]"#;
    assert!(days(file).starts_with("2027-03-03 2027-03-04 2027-05-03"));
}

#[test]
fn a_second_date_is_not_taken_for_a_name_or_a_time() {
    asks(
        r#"{"2027-03-03": "2027-03-04"}"#,
        "--column value=end --end inclusive",
        "03-03 03-04",
    );
    asks(
        "date,end time\n2027-03-03,2027-03-04",
        "--column end time=end --end inclusive",
        "03-03 03-04",
    );
}

#[test]
fn a_period_among_the_dates_of_an_event_is_refused() {
    let file = events(&["DTSTART:20270101|RDATE;VALUE=PERIOD:20270303T000000/20270306T000000"]);
    assert!(refusal(&file).contains("RDATE"));
}

/// The end of the validity and the warnings, after importing these dates into a calendar that is valid until `stored`.
fn validity(file: &str, stored: Option<&str>) -> (String, String) {
    let stored = CalendarDefinition {
        valid_until: stored.map(date),
        ..CalendarDefinition::default()
    };
    let dates = parse(file.replace(' ', "\n").as_bytes(), None).expect("valid");
    let dates = dates.with_removals_and_validity(&stored);
    (dates.valid_until.expect("set").to_string(), dates.warnings.concat())
}

#[test]
fn a_file_of_calendar_years_is_valid_to_the_end_of_the_last() {
    for file in [
        "2027-01-01 2027-10-07",
        "2026-12-31 2027-11-23",
        "2027-07-05 2027-12-24",
        "2026-01-01 2026-10-08 2026-12-31 2027-10-07",
    ] {
        assert_eq!(validity(file, None), ("2027-12-31".to_owned(), String::new()), "{file}");
    }
}

#[test]
fn any_other_file_is_valid_to_its_last_date() {
    for file in [
        "2026-04-29 2027-01-01 2027-03-22",
        "2027-01-01 2027-06-18",
        "2026-11-26 2027-01-01 2027-10-11",
        "2026-01-01 2026-12-25 2027-01-01 2027-10-11",
    ] {
        let (until, warnings) = validity(file, None);
        assert!(file.ends_with(&until) && warnings.contains("--valid-until"), "{file}");
    }
}

#[test]
fn a_gap_between_the_calendar_and_the_file_is_pointed_out() {
    let next_year = "2028-01-03 2028-12-25";
    assert!(validity(next_year, Some("2027-06-18")).1.contains("2027-06-18"));
    assert_eq!(validity(next_year, Some("2027-12-31")).1, "");
}
