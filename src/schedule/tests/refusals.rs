//! Every refusal with its text.

use super::cron;
use crate::{Cron, CronError, Field, Problem};
use xcron_types::limits::CRON_BYTES_MAX;

fn refusal(expression: &str) -> String {
    match Cron::parse(expression, "UTC") {
        Ok(cron) => panic!("{expression:?} was accepted: {}", cron.describe()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn refusals_name_the_field_the_fault_and_the_allowed_values() {
    for (expression, field, fault) in [
        ("60 * * * *", Field::Minute, r#""60" is out of range"#),
        ("99999999999999999999999 * * * *", Field::Minute, "is out of range"),
        ("*/0 * * * *", Field::Minute, "step of 0"),
        ("1,,2 * * * *", Field::Minute, "empty"),
        (", * * * *", Field::Minute, "empty"),
        ("*5 * * * *", Field::Minute, "after the *"),
        ("*-5 * * * *", Field::Minute, "after the *"),
        ("-5 * * * *", Field::Minute, "not a valid number or name"),
        ("1-2-3 * * * *", Field::Minute, "not a valid number or name"),
        ("*/2/3 * * * *", Field::Minute, "not a number"),
        ("L * * * *", Field::Minute, "not a valid number or name"),
        ("* 24 * * *", Field::Hour, "is out of range"),
        ("* 22-2 * * *", Field::Hour, r#""22-2" is a reversed range"#),
        ("* 1-5/ * * *", Field::Hour, "not a number"),
        ("* * 0 * *", Field::DayOfMonth, "is out of range"),
        ("* * 32 * *", Field::DayOfMonth, "is out of range"),
        ("* * L,15 * *", Field::DayOfMonth, "stand alone"),
        ("* * L-31 * *", Field::DayOfMonth, "is out of range"),
        ("* * L-0 * *", Field::DayOfMonth, "is out of range"),
        ("* * L-3W * *", Field::DayOfMonth, "not a supported form"),
        ("* * 31W * *", Field::DayOfMonth, "1W to 28W"),
        ("* * 32W * *", Field::DayOfMonth, "is out of range"),
        ("* * * 0 *", Field::Month, "is out of range"),
        ("* * * NOV-FEB *", Field::Month, "is a reversed range"),
        ("* * * MON *", Field::Month, "not a valid number or name"),
        ("* * * * 8", Field::DayOfWeek, "is out of range"),
        ("* * * * FRI-SUN", Field::DayOfWeek, "use 7 for Sunday"),
        ("* * * * 7-1", Field::DayOfWeek, "is a reversed range"),
        ("* * * * MONDAY", Field::DayOfWeek, "not a valid number or name"),
        ("* * * * 5#6", Field::DayOfWeek, "is out of range"),
        ("* * * * 5#", Field::DayOfWeek, "not a supported form"),
        ("* * * * 8#1", Field::DayOfWeek, "is out of range"),
        ("* * * * 1#1,2#2", Field::DayOfWeek, "stand alone"),
        ("* * * * 1,5L", Field::DayOfWeek, "stand alone"),
        ("* * * * L", Field::DayOfWeek, "not a supported form"),
        ("* * * * 1-5L", Field::DayOfWeek, "not a supported form"),
        ("* * *\n* *", Field::DayOfWeek, ""),
    ] {
        if fault.is_empty() {
            assert!(
                Cron::parse(expression, "UTC").is_err(),
                "a line end does not separate fields"
            );
            continue;
        }
        let said = refusal(expression);
        assert!(said.starts_with(&format!("{field}: ")), "{expression}: {said}");
        assert!(said.contains(fault), "{expression}: {said}");
        assert!(
            said.ends_with(&format!("; allowed: {}", field.allowed())),
            "{expression}: {said}"
        );
    }
    let problem = Problem::Backwards;
    let expected = CronError::Field {
        field: Field::Hour,
        item: "22-2".to_owned(),
        problem,
    };
    assert_eq!(Cron::parse("0 1,22-2 * * *", "UTC"), Err(expected));
}

#[test]
fn refusals_of_seconds_and_choices() {
    for (expression, field, fault) in [
        ("~/5 * * * *", Field::Minute, "~ stands for a single value"),
        ("5~60 * * * *", Field::Minute, "is out of range"),
        ("~5 * * * *", Field::Minute, "not a valid number or name"),
        ("9~5 * * * *", Field::Minute, "is a reversed range"),
        ("60 * * * * *", Field::Second, "is out of range"),
        ("L * * * * *", Field::Second, "not a valid number or name"),
        ("* 60 * * * *", Field::Minute, "is out of range"),
        ("* * * * FRI~SUN", Field::DayOfWeek, "use 7 for Sunday"),
    ] {
        let said = refusal(expression);
        assert!(
            said.starts_with(&format!("{field}: ")) && said.contains(fault),
            "{expression}: {said}"
        );
    }
}

#[test]
fn refusals_of_whole_lines() {
    assert_eq!(Cron::parse(" \t", "UTC"), Err(CronError::Empty));
    assert_eq!(Cron::parse("TZ=UTC", "UTC"), Err(CronError::Empty));
    assert!(refusal("* * * *").contains("found 4 fields, expected 5 (minute, hour"));
    assert!(refusal("*").contains("found 1 field, expected"));
    assert!(refusal("0 0 * * * * *").contains("found 7 fields"));
    assert!(refusal("* * * *").ends_with("or 6 with seconds first"));
    assert!(refusal("@reboot").contains("@reboot"));
    assert!(refusal("@every 5m").contains("@hourly"));
    let long = format!("{} * * * *", "0,".repeat(200));
    assert_eq!(Cron::parse(&long, "UTC"), Err(CronError::TooLong { bytes: long.len() }));
    let longest = format!("{}0 * * * *", "0,".repeat((CRON_BYTES_MAX - 9) / 2));
    assert_eq!(longest.len(), CRON_BYTES_MAX - 1);
    assert_eq!(cron(&longest, "UTC"), cron("0 * * * *", "UTC"));
}
