//! Choosing a region keeps every day that applies there.

use super::{asks, events, listed, with_flag};

const GERMANY: &str = "date;region
2027-01-01;Alle Länder
2027-01-06;BW,BY
2027-03-08;BE
2027-03-26;Alle Länder
2027-03-29;Alle Länder";

const TWO_COUNTRIES: &str = "date,country,state
2027-01-04,DE,
2027-01-05,DE,BY
2027-01-06,DE,BE
2027-01-07,CH,
2027-01-08,CH,BE";

fn warnings(file: &str, flag: &str) -> String {
    with_flag(file, flag).expect("valid").warnings.concat()
}

#[test]
fn a_part_of_a_region_has_the_days_of_the_whole() {
    let file = "date,region\n2027-01-06,BY\n2027-08-09,BY-AU\n2027-08-16,BY (partly)";

    asks(file, "--region by-au", "01-06 08-09");
    asks(file, "--region BY (partly)", "01-06 08-16");
}

#[test]
fn a_column_for_each_market_is_a_question() {
    let file = "Date,NYSE,LSE\n2027-01-01,closed,closed\n2027-01-18,closed,\n2027-03-29,,closed";

    assert!(with_flag(file, "--column LSE=kind").is_err());
    let question = with_flag(file, "").expect_err("refused");
    assert!(question.contains("as another column has"), "{question}");
}

#[test]
fn a_hyphenated_name_is_not_a_part_of_another_region() {
    asks(
        "date,region\n2027-01-06,Sachsen-Anhalt\n2027-11-17,Sachsen",
        "--region Sachsen-Anhalt",
        "01-06",
    );
}

#[test]
fn a_region_has_the_days_of_its_country() {
    asks(TWO_COUNTRIES, "--region BY", "01-04 01-05");
}

#[test]
fn a_code_that_two_countries_use_needs_its_country() {
    let error = with_flag(TWO_COUNTRIES, "--region BE").expect_err("refused");

    assert!(error.contains("several countries"), "{error}");
    asks(TWO_COUNTRIES, "--region BE,CH", "01-07 01-08");
}

#[test]
fn a_region_is_found_in_any_form_of_list() {
    for list in ["BW/BY", "BW BY", "BW & BY", "BW and BY", "BW、BY", "National|BW"] {
        asks(
            &format!("date,region\n2027-01-06,{list}\n2027-08-16,BY"),
            "--region BY",
            "01-06 08-16",
        );
    }
}

#[test]
fn an_unnamed_region_has_the_days_that_exclude_only_others() {
    asks(
        "date,region\n2027-01-01,\n2027-01-06,TI\n2027-03-26,All except TI",
        "--region other",
        "01-01 03-26",
    );
}

#[test]
fn a_label_that_looks_nationwide_is_asked_about() {
    let error = with_flag(GERMANY, "--region BY").expect_err("refused");

    assert!(error.contains("3 rows of \"Alle Länder\""), "{error}");
    asks(GERMANY, "--region BY,Alle Länder", "01-01 01-06 03-26 03-29");
    asks(GERMANY, "--region BY --as holidays", "01-06");
}

#[test]
fn choosing_the_nationwide_label_leaves_no_warning() {
    assert_eq!(warnings(GERMANY, "--region BY,Alle Länder"), "");
}

#[test]
fn markets_without_a_common_day_are_imported_with_a_warning() {
    let file = "date,market\n2027-01-01,NYSE\n2027-01-18,NYSE\n2027-02-15,NYSE\n2027-03-23,TASE";
    let dates = with_flag(file, "--region TASE").expect("valid");

    assert_eq!(listed(&dates), "2027-03-23");
    assert!(dates.warnings.concat().contains("3 rows of \"NYSE\""));
}

#[test]
fn a_dropped_label_that_may_overlap_the_region_gets_a_warning() {
    for label in ["BY (partly)", "BY-AU", "BW und BY", "außer BE"] {
        let file = format!("date,region\n2027-01-01,\n2027-01-06,BY\n2027-03-08,BE\n2027-08-16,{label}");

        assert!(warnings(&file, "--region BY").contains(label), "{label}");
    }
}

#[test]
fn the_location_of_an_event_can_be_its_region() {
    let file = events(&[
        "DTSTART:20270101",
        "DTSTART:20270106|LOCATION:BW\\,BY",
        "DTSTART:20270308|LOCATION:BE",
    ]);

    asks(&file, "--column location=region --region BY", "01-01 01-06");
}

#[test]
fn a_file_without_regions_says_so() {
    let error = with_flag("2027-01-01", "--region BY").expect_err("refused");

    assert!(error.contains("omit --region"), "{error}");
}

#[test]
fn the_markets_in_the_categories_of_events_are_asked_about() {
    let file = events(&[
        "DTSTART:20270101|SUMMARY:New Year - Closed|CATEGORIES:Holiday,UK|CATEGORIES:US",
        "DTSTART:20270118|SUMMARY:King Day - Closed|CATEGORIES:Holiday,US",
        "DTSTART:20270215|SUMMARY:Presidents Day - Closed|CATEGORIES:Holiday,US",
        "DTSTART:20270329|SUMMARY:Easter Monday - Closed|CATEGORIES:Holiday,UK",
    ]);
    asks(&file, "--region UK", "01-01 03-29");

    let named = file.replace("UK", "London").replace("US", "New York");
    asks(&named, "--column categories=region --region London", "01-01 03-29");
}
