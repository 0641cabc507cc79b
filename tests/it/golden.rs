//! The help of every command is a golden file, so that a review sees each change. `calls/releases.rs` has the golden responses.

use crate::harness::command::xcron;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/golden/help.txt");

/// The subcommands that a command's help lists.
pub fn subcommands(help: &str) -> Vec<&str> {
    let groups = help.split("\n\n").filter_map(|block| block.split_once("ommands:\n"));
    let listed = groups.flat_map(|(_, commands)| commands.lines());
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).collect()
}

/// The help of a command and of all commands below it.
fn help(command: &str) -> String {
    let (code, text, errors) = xcron(&format!("{command} --help"), &[("COLUMNS", "100")]);
    assert_eq!(code, 0, "{command}: {errors}");
    let below: String = subcommands(&text)
        .into_iter()
        .map(|name| help(&format!("{command} {name}")))
        .collect();
    format!("$ xcron{command} --help\n{text}\n{below}")
}

#[test]
fn the_help_is_as_in_its_golden_file() {
    xcron_testkit::generated::assert_current(FILE, &help(""));
}
