//! Checks that each test reaches its part of the gate. Used by `tests/tidy.rs`.

use std::path::Path;

use crate::rules::declared_module;
use crate::{breaks, passes, texts};

#[test]
fn no_module_is_mistaken_for_one_that_selects_a_part_of_the_gate() {
    breaks("src/core/a.rs", "pub mod too_long;", "for long");
    breaks("tests/it/a.rs", "mod old_releases {", "for releases");
    passes("tests/it/a.rs", "mod long;\nmod long_jobs;\nmod campaign_short;");
    passes("src/core/a.rs", "mod old_releases;");
}

/// The compiler ignores a file without a `mod` line, so its tests would silently run in no part of the gate.
#[test]
fn every_file_of_tests_is_declared_as_a_module() {
    let files = texts(&["src", "tests/it", "tests/testkit"], "rs");
    let mut undeclared = Vec::new();

    for (path, text) in &files {
        if !text.contains("#[test]") && !text.contains("#[tokio::test") {
            continue;
        }
        let file = Path::new(path);
        let name = file.file_stem().and_then(|stem| stem.to_str()).expect("a name");
        if ["lib", "main"].contains(&name) {
            continue;
        }

        // A file in the folder of an inline module is declared further up.
        let folders = file.ancestors().skip(1);
        let mut parents = folders.flat_map(|folder| {
            [
                folder.with_extension("rs"),
                folder.join("lib.rs"),
                folder.join("main.rs"),
            ]
        });
        let parent = parents.find_map(|parent| files.iter().find(|(path, _)| Path::new(path) == parent));
        let is_declared = parent.is_some_and(|(_, text)| text.lines().any(|line| declared_module(line) == Some(name)));

        // `#[path]` can name a file from anywhere.
        let quoted = format!("{name}.rs\"");
        if !is_declared
            && !files
                .iter()
                .any(|(_, text)| text.contains("#[path") && text.contains(&quoted))
        {
            undeclared.push(path);
        }
    }
    assert!(undeclared.is_empty(), "{undeclared:#?}");
}
