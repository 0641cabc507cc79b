//! Arranges the help: groups the commands by purpose, and keeps `xcron task create -h` to one screen.

use std::fmt::Write;

use clap::{Arg, Command};

/// Help sections: each heading with the space-separated names of its commands.
type Sections = [(&'static str, &'static str)];

const COMMANDS: &Sections = &[
    ("Everyday", "task runs stats check cron"),
    ("Getting started", "serve dev listen profile"),
    ("Scheduling", "plan apply calendar flow forecast worker secret"),
    ("Alerting", "channel alert"),
    (
        "Cluster",
        "setup join cluster key token audit namespace config doctor clock",
    ),
    ("Data", "backup export import recover"),
    ("Other", "bench completion man"),
];
const TASK_COMMANDS: &Sections = &[
    (
        "Everyday",
        "create list show explain history logs update update-many move revisions rollback pause resume delete",
    ),
    ("Run", "run retry resolve cancel-run skip-next touch backfill"),
    ("Period", "periods ledgers purge-ledger"),
];

/// The options of `task create -h`, each with a summary that fits one line.
const CREATE_OPTIONS: [(&str, &str); 13] = [
    ("id", "Task id [default: generated]"),
    ("dry-run", "Only show the next runs and the request"),
    ("cron", "Run on a schedule, such as '0 8 * * MON-FRI'"),
    ("at", "Run once, such as at '2100-01-01 08:00' in --tz"),
    ("after", "Run once after a delay, such as 30m"),
    ("every", "Run at an interval, such as 5m, 2w or 1mo"),
    ("fixed-delay", "Run this long after the previous run ends"),
    ("timezone", "Such as Europe/Berlin"),
    ("to", "Callback URL"),
    ("body", "JSON body of the callback"),
    ("period", "Process each past `day` or `month`; miss none"),
    ("timeout", "Time limit of each attempt [default: 5m]"),
    ("grace", "Skip a run that would start this late"),
];
const CREATE_EXAMPLES: &str = "\
Examples:
  xcron task create --after 30m --to URL --body '{\"order\":7}'
  xcron task create --id report --cron '0 9 * * *' --tz Europe/Berlin --to URL";

pub(super) fn arranged(xcron: Command) -> Command {
    with_grouped_subcommands(xcron, COMMANDS).mut_subcommand("task", |task| {
        let globals = task.get_arguments().cloned().collect();
        with_grouped_subcommands(task, TASK_COMMANDS).mut_subcommand("create", |create| shortened(create, globals))
    })
}

/// Makes the command's help list its subcommands under several headings. clap supports only one heading, so the list
/// is written into the help template.
fn with_grouped_subcommands(command: Command, groups: &Sections) -> Command {
    // A style prints as a terminal code: `{style}` turns it on, and `{style:#}` turns it off again.
    let style = *command.get_styles().get_header();

    let is_listed = |name: &str| {
        groups
            .iter()
            .any(|(_, names)| names.split(' ').any(|listed| listed == name))
    };
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        debug_assert!(
            is_listed(subcommand.get_name()),
            "{} has no heading",
            subcommand.get_name()
        );
    }

    let mut list = String::new();
    for (heading, names) in groups {
        // Writing to a `String` cannot fail.
        let _ = writeln!(list, "\n{style}{heading} commands:{style:#}");
        for subcommand in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let name = subcommand.get_name();
            let about = subcommand.get_about().unwrap_or_default();
            let _ = writeln!(list, "  {name:12}  {about}");
        }
    }

    // Names in double braces are placeholders that clap fills in later. Those in single braces are filled in here.
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{style}Options:{style:#}\n{{options}}{{after-help}}"
    ))
}

/// Limits `task create -h` to the most common options. The command gets its own copies of the global options, so that
/// hiding them does not affect other commands.
fn shortened(create: Command, globals: Vec<Arg>) -> Command {
    let shorten = |option: Arg| match CREATE_OPTIONS.iter().find(|(name, _)| option.get_long() == Some(name)) {
        Some((_, summary)) => {
            let details = option.get_help().cloned().unwrap_or_default();
            option.help(summary).long_help(details).help_heading(None)
        }
        None => option.hide_short_help(true),
    };
    create
        .args(globals)
        .mut_args(shorten)
        .override_usage("xcron task create <--cron|--at|--after|--every|--manual> --to <URL> ...")
        .after_help(CREATE_EXAMPLES)
}
