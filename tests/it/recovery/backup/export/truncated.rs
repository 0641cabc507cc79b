//! An import notices an export that is empty, or that ends too early.

use std::fs;

use crate::failures::Setup;
use crate::harness::node::Place;

/// The lines of an export with three tasks.
async fn exported_lines() -> Vec<String> {
    let old = Setup::new().await;
    for id in ["a", "b", "c"] {
        old.types(
            &format!("task create --id {id} --every 1h --to http://127.0.0.1:9/"),
            0,
            "",
        );
    }
    let export = old.types("export", 0, "");
    export.split_inclusive('\n').map(str::to_owned).collect()
}

#[track_caller]
fn import(into: &Setup, lines: &[String], flags: &str, code: i32, part: &str) {
    let place = Place::new();
    fs::write(place.path("export"), lines.concat()).expect("writable");
    into.types(
        &format!("import {} {flags}", place.path("export").display()),
        code,
        part,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_export_fails() {
    let new = Setup::new().await;
    for flags in ["", "--dry-run", "--undelete"] {
        import(&new, &[], flags, 1, "the input is empty");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_is_cut_between_lines_fails() {
    let lines = exported_lines().await;
    let new = Setup::new().await;
    for flags in ["--dry-run", "", "--undelete"] {
        import(&new, &lines[..2], flags, 1, "the export is truncated");
    }
    import(&new, &lines, "", 0, "3 imported");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_file_does_not_hide_a_truncated_one() {
    let lines = exported_lines().await;
    import(
        &Setup::new().await,
        &[&lines[..1], &lines].concat(),
        "",
        1,
        "the export is truncated",
    );
}
