//! Reading calendar files, and what they make of a stored calendar.

use super::*;
use crate::calendar::dates::{Dates, between};
use crate::calendar::entry::{FileContent, ImportFlags};
use crate::calendar::import;

mod ranges;
mod regions;
mod warnings;

fn parse(bytes: &[u8], valid_until: Option<Date>) -> Result<Dates, String> {
    import::parse(
        bytes,
        &ImportFlags::default(),
        &CalendarDefinition {
            valid_until,
            ..CalendarDefinition::default()
        },
    )
}

fn date(text: &str) -> Date {
    text.parse().expect("a date")
}

/// The holidays, and the workdays with a `+`.
fn days(bytes: impl AsRef<[u8]>) -> String {
    listed(&parse(bytes.as_ref(), Some(date("2028-12-31"))).expect("valid"))
}

fn listed(dates: &Dates) -> String {
    let calendar = dates.applied_to(&CalendarDefinition::default());
    let workdays = calendar.workdays.iter().map(|day| format!("+{day}"));
    calendar
        .holidays
        .iter()
        .map(Date::to_string)
        .chain(workdays)
        .collect::<Vec<_>>()
        .join(" ")
}

fn refusal(text: &str) -> String {
    parse(text.as_bytes(), None).expect_err("refused")
}

#[test]
fn a_holiday_on_a_weekend_and_its_day_in_lieu_are_no_question() {
    let list = "Date,Holiday\n2027-03-26,Good Friday\n2027-03-27,Easter Saturday\n2027-04-25,Anzac Day\n\
                2027-05-01,Foundation Day\n2027-05-03,Foundation Day (in lieu)\n";
    assert_eq!(days(list), "2027-03-26 2027-03-27 2027-04-25 2027-05-01 2027-05-03");
}

fn events(events: &[&str]) -> String {
    let event =
        |text: String, lines: &&str| text + "BEGIN:VEVENT\r\n" + &lines.replace('|', "\r\n") + "\r\nEND:VEVENT\r\n";
    events.iter().fold("BEGIN:VCALENDAR\r\n".to_owned(), event) + "END:VCALENDAR\r\n"
}

#[test]
fn the_same_dates_are_read_from_every_format() {
    let ics = events(&[
        "DTSTART;VALUE=DATE:20271001|DTEND;VALUE=DATE:20271003|SUMMARY:国庆节|BEGIN:VALARM|SUMMARY:补班|END:VALARM",
        "DTSTART;TZID=\"a:b\":20271009T090000|DTEND:20271009T180000|SUMMARY:国庆节 补| 班",
    ]);
    let utf16: Vec<u8> = "\u{feff}日期\t类型\r2027/10/1\t休\r2027/10/2\t休\r2027/10/9\t班\r"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for file in [
        ics.as_bytes(),
        &utf16,
        b"2027-10-01\n2027-10-02\n\n# in exchange\n2027-10-09,workday\n",
        b"\xef\xbb\xbfHolidays 2027;;\r\nName;Start;Last day\r\n\"Day; national\";2027-10-01;2027-10-02\r\nWorking day;2027-10-09;\r\n;;\r\n",
        b"cal_date,is_open\n20271001,0\n20271002,0\n20271009,1\n",
        br#"[{"date": "2027-10-01"}, {"date": "2027-10-02"}, {"date": "2027-10-09", "type": "transfer_workday"}]"#,
        b"date,isOffDay\n2027-10-01,TRUE\n2027-10-02,TRUE\n2027-10-09,FALSE\n",
        br#"{"holidays": ["2027-10-02", "2027-10-01"], "workdays": ["2027-10-09"]}"#,
        br#"{"days": [{"date": "2027-10-01"}, {"date": "2027-10-02", "isOffDay": true}, {"date": "2027-10-09", "isOffDay": false}]}"#,
        br#"[{"date": "2027-10-01"}, {"date": "2027-10-02", "name": "Non-working day"}, {"date": "2027-10-09", "name": "Workday"}]"#,
    ] {
        assert_eq!(days(file), "2027-10-01 2027-10-02 +2027-10-09", "{}", String::from_utf8_lossy(file));
    }
}

#[test]
fn a_line_may_be_folded_inside_a_character() {
    let whole = events(&["DTSTART:20271009|SUMMARY:补班"]);
    let at = whole.find('班').expect("it is there");
    for inside in [at + 1, at + 2] {
        let (before, after) = whole.as_bytes().split_at(inside);
        assert_eq!(days([before, b"\r\n ", after].concat()), "+2027-10-09");
    }
}

#[test]
fn a_yearly_event_repeats_until_its_end() {
    for (event, wanted) in [
        ("DTSTART:20270501|RRULE:FREQ=YEARLY", "2027-05-01 2028-05-01"),
        (
            "DTSTART:20270531|RRULE:FREQ=YEARLY;BYMONTH=5;BYDAY=-1MO;COUNT=3",
            "2027-05-31 2028-05-29 2029-05-28",
        ),
        (
            "DTSTART:20261225|DURATION:P2D|RRULE:FREQ=YEARLY;UNTIL=20271225|EXDATE:20261225",
            "2027-12-25 2027-12-26",
        ),
    ] {
        assert_eq!(days(events(&[event])), wanted);
    }
}

#[test]
fn a_cancelled_event_is_listed_as_not_imported() {
    let file = events(&["DTSTART:20270101", "DTSTART:20270103|STATUS:CANCELLED"]);
    let dates = parse(file.as_bytes(), None).expect("valid");
    assert_eq!(dates.days.len(), 1);
    assert_eq!(dates.skipped, [r#"line 5: "": it is cancelled"#]);
}

#[test]
fn a_refusal_names_the_line_and_the_cause() {
    for (file, wanted) in [
        (
            "date\n2027-01-01\n\n\n01/05/2027\n".to_owned(),
            "line 5: \"01/05/2027\"",
        ),
        (
            "date,flag\n2027-01-01,0\n".to_owned(),
            "line 2: the column \"flag\" has yes and no",
        ),
        ("2027-01-01\nEaster\n".to_owned(), "line 2: it has no date"),
        (
            "2027-01-01,2027-01-03\n".to_owned(),
            "line 1: the column \"column 2\" has further dates",
        ),
        (
            "2027-01-01\n2027-01-01,workday".to_owned(),
            "line 2: 2027-01-01 is both",
        ),
        ("[\n\"2027-02-30\"]".to_owned(), "item 1"),
        (r#"{"holiday": "2027-01-01"}"#.to_owned(), "the field \"holiday\""),
        (events(&["DTSTART:20270101|RRULE:FREQ=WEEKLY"]), "line 2: the rule"),
        (events(&["DTSTART:20270101|RRULE:FREQ=YEARLY"]), "--valid-until"),
        (events(&["DTSTART:20270101|DTEND:21270101"]), "at most 4000"),
        (events(&["DTSTART:20270101"]).replace("END:VCALENDAR", ""), "cut off"),
        ("date,name\nTBD,Eid\n2027-01-01,A".to_owned(), "line 2: it has no date"),
        ("2027-12-31,Silvester (halber Tag)".to_owned(), "--kind"),
        (
            events(&["DTSTART:20270101", "DTSTART:20270106|LOCATION:Bayern"]),
            "location: Bayern",
        ),
        (String::new(), "no dates"),
        ("2027-10-09,调休".to_owned(), "--kind"),
        (events(&["DTSTART:20270106|SUMMARY:Epiphany (BW, BY)"]), "unclear"),
        (
            "日付,休日\n2027-01-01,○\n2027-01-04,".to_owned(),
            "\"no 休日\": 1 row, such as line 3",
        ),
        ("date,observed\n2027-07-04,July 5".to_owned(), "--date-format"),
        ("2027-11-26,Close at 1pm".to_owned(), "unclear"),
        ("Datum;BW;BY\n2027-01-06;x;x".to_owned(), "--column"),
        ("24.12.27".to_owned(), "--date-format"),
        ("date,type\n2027-01-01,B".to_owned(), "\"B\": 1 row, such as line 2"),
        ("2027-02-14,Valentine's Day".to_owned(), "--kind"),
        ("date,state\n2027-01-01,a\n2027-01-04,b".to_owned(), "--region"),
        (trading_days(), "--as business-days"),
        (format!("workdays\n{}", trading_days()), "--as business-days"),
        ("PK\x03\x04".to_owned(), "xlsx"),
    ] {
        assert!(refusal(&file).contains(wanted), "{file}: {}", refusal(&file));
    }
}

#[test]
fn a_file_replaces_only_the_dates_from_its_first_to_its_last() {
    let stored = CalendarDefinition {
        holidays: ["2027-12-25", "2028-05-02", "2028-12-31"].map(date).into(),
        ..CalendarDefinition::default()
    };
    let dates = parse(b"2027-12-31\n2028-05-01\n2028-10-01", None)
        .expect("valid")
        .with_removals_and_validity(&stored);
    let new = dates.applied_to(&stored);
    assert_eq!(
        new.holidays,
        ["2027-12-25", "2027-12-31", "2028-05-01", "2028-10-01", "2028-12-31"].map(date)
    );
    assert_eq!(new.valid_until, Some(date("2028-12-31")));
}

#[test]
fn the_next_new_year_does_not_make_its_year_valid() {
    let stored = CalendarDefinition::default();
    for file in ["2027-05-01\n2028-01-01", "2028-01-01"] {
        let dates = parse(file.as_bytes(), None)
            .expect("valid")
            .with_removals_and_validity(&stored);
        assert_eq!(dates.applied_to(&stored).valid_until, Some(date("2028-01-01")));
    }
}

#[test]
fn an_import_does_not_cut_off_later_holidays() {
    let stored = CalendarDefinition {
        holidays: vec![date("2028-05-01")],
        ..CalendarDefinition::default()
    };
    let dates = parse(b"2028-01-01", None)
        .expect("valid")
        .with_removals_and_validity(&stored);
    assert_eq!(dates.applied_to(&stored).valid_until, Some(date("2028-05-01")));
}

#[test]
fn a_missing_year_is_pointed_out() {
    let stored = CalendarDefinition {
        holidays: vec![date("2027-01-01")],
        ..CalendarDefinition::default()
    };
    let likely_mistakes = |file: &str| {
        let dates = parse(file.as_bytes(), None).expect("valid");
        dates.likely_mistakes(&dates.applied_to(&stored)).concat()
    };
    assert!(likely_mistakes("2030-01-01").contains("no holidays in 2029"));
    assert_eq!(likely_mistakes("2028-01-03,调休"), "");
}

/// The weekdays of 2027 but 1 January and 1 October.
fn trading_days() -> String {
    let all = between(date("2027-01-04"), date("2027-12-31"));
    all.filter(|day| day.0.weekday().to_monday_one_offset() < 6 && *day != date("2027-10-01"))
        .map(|day| day.to_string() + "\n")
        .collect()
}

#[test]
fn the_gaps_in_a_list_of_trading_days_are_its_holidays() {
    assert_eq!(days(format!("trade_date\n{}", trading_days())), "2027-01-01 2027-10-01");
    let (reading, empty) = (
        ImportFlags {
            declared_content: Some(FileContent::BusinessDays),
            ..ImportFlags::default()
        },
        CalendarDefinition::default(),
    );
    let dates = import::parse(trading_days().as_bytes(), &reading, &empty).expect("valid");
    assert_eq!(
        dates.business_days_summary(&dates.applied_to(&empty)).as_deref(),
        Some("business days: 259 in 2027")
    );
}

#[test]
fn only_days_off_become_holidays() {
    for file in [
        "2027-10-01,the next working day is 8 October",
        "date,status\n2027-10-01,closed\n2027-11-26,early close",
        "1955/1/1\n2027/10/1",
        "1959/4/10,休日（祝日扱い）\n2027/10/1,元日",
        &events(&["DTSTART:20271001|DTEND:20271001T050001Z"]),
        &events(&[
            "DTSTART:20271001|X-APPLE-SPECIAL-DAY:WORK-HOLIDAY",
            "DTSTART:20271008|SUMMARY:寒露",
        ]),
    ] {
        assert_eq!(days(file), "2027-10-01", "{file}");
    }
}

#[test]
fn a_legacy_encoding_is_known_by_its_words() {
    assert_eq!(
        days(encoding_rs::GBK.encode("日期,天数,类型\n2027/10/9,2,班").0),
        "+2027-10-09 +2027-10-10"
    );
    assert_eq!(days(encoding_rs::SHIFT_JIS.encode("2027/1/1,元日").0), "2027-01-01");
    assert!(
        parse(b"2027-01-06,K\xf6nige", None)
            .expect_err("refused")
            .contains("--encoding")
    );
}

#[test]
fn flags_choose_the_region_the_order_of_a_date_and_the_encoding() {
    let [region, date_format, encoding] = ["by", "dmy", "latin1"].map(|flag| Some(flag.to_owned()));
    let reading = ImportFlags {
        region,
        date_format,
        encoding,
        ..ImportFlags::default()
    };
    let dates = import::parse(
        b"Datum;Name;Bundesland\n6.1.2027;K\xf6nige;BW,BY\n8.3.2027;Frauentag;BE",
        &reading,
        &CalendarDefinition::default(),
    );
    assert!(dates.expect("valid").days.keys().eq([&date("2027-01-06")]));
}

#[test]
fn a_file_of_workdays_removes_no_holiday() {
    let stored = CalendarDefinition {
        holidays: vec![date("2027-05-03")],
        ..CalendarDefinition::default()
    };
    let dates = parse(b"2027-04-25,workday\n2027-10-09,workday", None)
        .expect("valid")
        .with_removals_and_validity(&stored);
    assert_eq!(dates.applied_to(&stored).holidays, stored.holidays);
}

fn with_flag(file: &str, flag: &str) -> Result<Dates, String> {
    #[derive(clap::Parser)]
    struct Flags {
        #[command(flatten)]
        reading: ImportFlags,
    }
    let arguments = flag.split("--").map(|flag| match flag.trim().split_once(' ') {
        Some((name, value)) => format!("--{name}={value}"),
        None => "import".to_owned(),
    });
    let flags = <Flags as clap::Parser>::try_parse_from(arguments);
    import::parse(
        file.as_bytes(),
        &flags.expect(flag).reading,
        &CalendarDefinition::default(),
    )
}

/// Checks that the file is refused without a guessed answer, and that `flag` gives the wanted days of 2027.
#[track_caller]
fn asks(file: &str, flag: &str, wanted: &str) {
    let question = refusal(file);
    assert!(question.contains(" --"), "it names no flag: {question}");
    assert!(!question.contains("for example"), "{question}");
    assert_eq!(listed(&with_flag(file, flag).expect(flag)).replace("2027-", ""), wanted);
}

#[test]
fn an_end_that_may_be_exclusive_is_asked_about() {
    asks("start,end\n2027-03-03,2027-03-04", "--end exclusive", "03-03");
    asks("start,end\n2027-03-03,2027-03-04", "--end inclusive", "03-03 03-04");
    asks(
        &events(&["DTSTART:20270101|DTEND:20270101", "DTSTART:20270303|DTEND:20270304"]),
        "--end inclusive",
        "01-01 03-03 03-04",
    );
}

#[test]
fn a_length_or_a_single_day_proves_that_ends_are_inclusive() {
    assert_eq!(days("start,end,days\n2027-03-03,2027-03-04,2"), "2027-03-03 2027-03-04");
    assert!(days("start,end\n2027-01-01,2027-01-01\n2027-03-03,2027-03-05").ends_with("03-05"));
}

#[test]
fn an_unread_column_with_dates_or_durations_is_asked_about() {
    asks("fecha,dias\n2027-03-03,2", "--column dias=days", "03-03 03-04");
    asks("date,note\n2027-03-03,2 days", "--column note=days", "03-03 03-04");
    asks(
        "date,swap\n2027-03-03,\"2027-03-06,2027-03-13\"",
        "--column swap=workday",
        "03-03 +03-06 +03-13",
    );
    asks(
        "holidays,days,swap\n2027-03-03,2,2027-03-06、2027-03-13",
        "--column swap=workday",
        "03-03 03-04 +03-06 +03-13",
    );
    asks("2027-10-01,共7天", "--as holidays", "10-01");
}

#[test]
fn a_mix_of_kinds_is_asked_about_in_any_language() {
    asks(
        "date,name,laji\n2027-01-01,A,vapaa\n2027-01-06,B,vapaa\n2027-04-30,C,lyhyt",
        "--kind *=holiday",
        "01-01 01-06 04-30",
    );
    asks(
        "date,type\n2027-01-01,public\n2027-01-04,bank",
        "--kind bank=skip",
        "01-01",
    );
    asks(
        "2027-01-01,Újév\n2027-03-06,Munkanap\n2027-10-09,Munkanap",
        "--kind munkanap=workday",
        "01-01 +03-06 +10-09",
    );
    asks(
        r#"{"holidays": ["2027-01-01"], "eves": ["2027-04-30"]}"#,
        "--kind eves=skip",
        "01-01",
    );
    asks(
        "date,holiday\n2027-01-01,true\n2027-02-14,false\n2027-12-31,false",
        "--kind *=skip",
        "01-01",
    );
    asks(
        &events(&["DTSTART:20270101", "DTSTART:20270104T120000"]),
        "--kind *=skip",
        "01-01",
    );
    asks(
        &events(&["DTSTART:20270101", "DTSTART:20271101|SUMMARY:A (regional holiday)"]),
        "--region none",
        "01-01",
    );
}

#[test]
fn a_regional_holiday_without_regions_applies_in_all_of_them() {
    let file = "Date;Type;Scope;Name;States\n2027-01-06;Public;Regional;A;BW,BY\n2027-12-25;Public;Regional;B;";
    asks(file, "--region BY", "01-06 12-25");
    asks(file, "--region none", "12-25");
}

#[test]
fn the_regions_of_a_thunderbird_calendar_are_read() {
    let event = |day, regions, kind| {
        format!(
            "DTSTART:2027{day}|UID:{:032}-2027-{regions}|CATEGORIES:Holidays|DESCRIPTION:{kind}",
            0
        )
    };
    let file = events(&[
        &event("0106", "bw-by", "Local holiday -|SUMMARY:A (BW, BY)"),
        &event("0201", "all-except-by", "Local holiday -|SUMMARY:B (All except BY)"),
        &event("0308", "be", "Local holiday"),
        &event("0326", "all", "Christian"),
    ]);
    asks(&file, "--region BY", "01-06 03-26");
    asks(&file, "--region BE", "02-01 03-08 03-26");
}

#[test]
fn the_order_of_day_and_month_is_asked_about_unless_a_date_proves_it() {
    asks("01/05/2027", "--date-format mdy", "01-05");
    assert_eq!(days("01/05/2027\n24/12/2027"), "2027-05-01 2027-12-24");
}

#[test]
fn a_gap_in_a_list_of_all_weekends_is_asked_about() {
    let weekends =
        between(date("2027-01-01"), date("2027-03-01")).filter(|day| day.0.weekday().to_monday_one_offset() > 5);
    let file = weekends
        .map(|day| day.to_string() + "\n")
        .collect::<String>()
        .replace("2027-02-06\n", "");
    assert!(refusal(&file).contains("--as days-off"));
    assert!(listed(&with_flag(&file, "--as days-off").expect("valid")).ends_with("02-28 +2027-02-06"));
}

#[test]
fn a_misspelt_kind_is_refused() {
    assert!(with_flag("2027-01-01,Eve", "--kind evee=skip").is_err());
}

#[test]
fn a_name_that_occurs_only_on_the_weekend_is_asked_about() {
    let file = "2027-05-14,Выходной\n2027-05-15,Рабочая суббота";
    asks(file, "--kind Рабочая суббота=workday", "05-14 +05-15");
    assert_eq!(days("2027-12-25,Noël\n2028-12-25,Noël"), "2027-12-25 2028-12-25");
}

#[test]
fn a_date_that_would_be_skipped_is_asked_about() {
    asks("1. Januar;Neujahr\n2027-03-26;Karfreitag", "--as holidays", "03-26");
    asks(
        r#"{"holidays": ["2027-03-26"], "extra": "2027-05-03"}"#,
        "--as holidays",
        "03-26",
    );
    assert_eq!(days("Holidays 2027\n2027-03-26"), "2027-03-26");
}
