//! Reading calendar files, and what they make of a stored calendar.

use super::*;
use crate::calendar::dates::{Dates, between};
use crate::calendar::entry::{Meaning, Reading};
use crate::calendar::import;

fn parse(bytes: &[u8], valid_until: Option<Date>) -> Result<Dates, String> {
    import::parse(
        bytes,
        &Reading::default(),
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
    let calendar = parse(bytes.as_ref(), Some(date("2028-12-31")))
        .expect("valid")
        .applied_to(&CalendarDefinition::default());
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
        b"\xef\xbb\xbfHolidays 2027;;\r\nName;Start;End\r\n\"Day; national\";2027-10-01;2027-10-02\r\nWorking day;2027-10-09;\r\n;;\r\n",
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
fn an_event_that_is_no_day_off_is_named() {
    let file = events(&[
        "DTSTART:20270101",
        "DTSTART:20270102T090000Z|SUMMARY:Lunch",
        "DTSTART:20270103|STATUS:CANCELLED",
    ]);
    let dates = parse(file.as_bytes(), None).expect("valid");
    assert_eq!(dates.days.len(), 1);
    assert_eq!(
        dates.skipped,
        [
            r#"line 5: "Lunch": it is not an all-day event"#,
            r#"line 9: "": it is cancelled"#
        ]
    );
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
            "line 2: it is unclear what \"0\" means",
        ),
        ("2027-01-01\nEaster\n".to_owned(), "line 2: it has no date"),
        ("2027-01-01,2027-01-03\n".to_owned(), "line 1: it has two dates"),
        (
            "2027-01-01\n2027-01-01,workday".to_owned(),
            "line 2: 2027-01-01 is both",
        ),
        ("[\n\"2027-02-30\"]".to_owned(), "item 1"),
        (r#"{"holiday": ["2027-01-01"]}"#.to_owned(), "the field \"holiday\""),
        (events(&["DTSTART:20270101|RRULE:FREQ=WEEKLY"]), "line 2: the rule"),
        (events(&["DTSTART:20270101|RRULE:FREQ=YEARLY"]), "--valid-until"),
        (events(&["DTSTART:20270101|DTEND:21270101"]), "at most 4000"),
        (events(&["DTSTART:20270101"]).replace("END:VCALENDAR", ""), "cut off"),
        (String::new(), "no dates"),
        ("2027-10-09,调休".to_owned(), "--as"),
        (events(&["DTSTART:20270106|SUMMARY:Epiphany (BW, BY)"]), "unclear"),
        (
            "日付,休日\n2027-01-01,○\n2027-01-04,".to_owned(),
            "line 3: it has nothing under",
        ),
        ("date,observed\n2027-07-04,July 5".to_owned(), "--date-format"),
        ("2027-11-26,Close at 1pm".to_owned(), "unclear"),
        ("Datum;BW;BY\n2027-01-06;x;x".to_owned(), "unclear"),
        ("24.12.2027".to_owned(), "--date-format"),
        ("date,type\n2027-01-01,B".to_owned(), "line 2: it is unclear"),
        ("2027-02-14,Valentine's Day".to_owned(), "observances"),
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
        .replacing_span(&stored);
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
        let dates = parse(file.as_bytes(), None).expect("valid").replacing_span(&stored);
        assert_eq!(dates.applied_to(&stored).valid_until, Some(date("2028-01-01")));
    }
}

#[test]
fn an_import_does_not_cut_off_later_holidays() {
    let stored = CalendarDefinition {
        holidays: vec![date("2028-05-01")],
        ..CalendarDefinition::default()
    };
    let dates = parse(b"2028-01-01", None).expect("valid").replacing_span(&stored);
    assert_eq!(dates.applied_to(&stored).valid_until, Some(date("2028-05-01")));
}

#[test]
fn a_missing_year_is_pointed_out() {
    let stored = CalendarDefinition {
        holidays: vec![date("2027-01-01")],
        ..CalendarDefinition::default()
    };
    let doubts = |file: &str| {
        let dates = parse(file.as_bytes(), None).expect("valid");
        dates.doubts(&dates.applied_to(&stored)).concat()
    };
    assert!(doubts("2030-01-01").contains("no holidays in 2029"));

    assert!(doubts("2027-10-01,共7天").contains("no dates are read"));
    assert_eq!(doubts("2028-01-03,调休"), "");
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
        Reading {
            meaning: Some(Meaning::BusinessDays),
            ..Reading::default()
        },
        CalendarDefinition::default(),
    );
    let dates = import::parse(trading_days().as_bytes(), &reading, &empty).expect("valid");
    assert_eq!(
        dates.business_days(&dates.applied_to(&empty)).as_deref(),
        Some("business days: 259 in 2027")
    );
}

#[test]
fn only_days_off_become_holidays() {
    for file in [
        "2027-10-01,the next working day is 8 October",
        "日期,备注\n2027-10-01,10月9日上班",
        "date,status\n2027-10-01,closed\n2027-11-26,early close",
        "1955/1/1\n2027/10/1",
        "1959/4/10,休日（祝日扱い）\n2027/10/1,元日",
        &events(&["DTSTART:20271001|DTEND:20271001T050001Z"]),
        r#"[{"date":"2027-10-01","countryCode":"GB"},{"date":"2027-11-30","countryCode":"GB","global":false,"counties":["GB-SCT"]}]"#,
        &events(&[
            "DTSTART:20271001|X-APPLE-SPECIAL-DAY:WORK-HOLIDAY",
            "DTSTART:20271008|SUMMARY:寒露",
        ]),
        &events(&[
            "DTSTART:20271001",
            "DTSTART:20271101|SUMMARY:All Saints (regional holiday)",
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
    let reading = Reading {
        meaning: None,
        region,
        date_format,
        encoding,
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
        .replacing_span(&stored);
    assert_eq!(dates.applied_to(&stored).holidays, stored.holidays);
}
