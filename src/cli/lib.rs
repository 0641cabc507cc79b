//! The command line. Each command has a file or folder, which parses its flags and calls the library.
//!
//! `exit.rs` has the exit codes, `online.rs` the connection to a node, and `output.rs` the output formats.
//!
//! `cargo install` does not optimise this crate, nor the generic and `async` functions that it calls. So work on many tasks or bytes
//! belongs in a plain function of another crate (doc/design/code.md#build-profiles).

mod alert;
mod apply;
mod audit;
mod backup;
mod bench;
mod calendar;
mod channel;
mod check;
mod clock;
mod cluster;
mod config;
mod cron;
mod dev;
mod doctor;
mod exit;
mod export;
mod flow;
mod forecast;
mod help;
mod import;
mod installed;
mod key;
mod listen;
mod logging;
mod namespace;
mod online;
mod output;
mod platform;
mod process;
mod profile;
mod recover;
mod resource;
mod resource_write;
mod runs;
mod secret;
mod serve;
mod setup;
mod shell;
mod signals;
mod stats;
mod systemd;
mod task;
mod terminal;
mod tls;
mod token;
mod values;
mod worker;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};

use xcron_runtime::clock::SystemClock;

pub use xcron_bench::receiver;

/// The readers of files, for tests/fuzz.
#[doc(hidden)]
pub use {apply::is_apply_file, calendar::is_calendar_file};

/// Exit code for invalid flags or settings. clap uses the same one.
const EXIT_USAGE: u8 = 2;

/// The warning of a binary from cargo's profile `dev`, which the quick start and the tests build. `None` in other builds.
const UNOPTIMISED_WARNING: Option<&str> = if cfg!(debug_assertions) {
    Some(
        "this is an unoptimised build, for development only; to measure or deploy xcron, install it with 'cargo install --locked --path .'",
    )
} else {
    None
};

/// A timer service: create a task on any node, and the cluster sends its callback when it is due.
#[derive(Debug, Parser)]
#[command(name = "xcron", version = xcron_runtime::version::own(), after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node (the default command)
    #[command(after_help = serve::EXAMPLES)]
    Serve(serve::Args),
    /// Make this machine the first node of a secure cluster
    Setup(setup::SetupArgs),
    /// Add this machine to the cluster that 'xcron setup' has made
    Join(setup::JoinArgs),
    /// Create, list, change, run and retry tasks
    Task(task::Args),
    /// List runs and open failures
    Runs(runs::Args),
    /// Count the runs of the last 7 days, by status and time
    Stats(stats::Args),
    /// Measure the throughput and lateness of a cluster
    Bench(xcron_bench::BenchArgs),
    /// Preview the run times of a cron expression
    Cron(cron::CronArgs),
    /// Inspect and manage a cluster and its nodes
    Cluster(cluster::Args),
    /// Save and switch between connection profiles
    Profile(profile::Args),
    /// Create, verify and restore backups
    Backup(backup::Args),
    /// Report health as one line and an exit code, for monitoring
    Check(check::Args),
    /// Check disk, clock, limits and ports before starting a node
    #[command(
        after_help = "The options are those of 'xcron serve'. Without --config and --data, the installed settings in /etc/xcron are read."
    )]
    Doctor(doctor::Args),
    /// Export the tasks of a cluster or data directory as NDJSON
    Export(export::Args),
    /// Forecast the callbacks of the next 24 hours
    Forecast(forecast::Args),
    /// Import tasks from an export, a crontab or dkron
    Import(import::Args),
    /// Rebuild a cluster that has permanently lost its quorum
    Recover(recover::Args),
    /// Show a node's time, accept a jump, or advance the test clock
    Clock(clock::Args),
    /// Run a local playground cluster that prints every callback
    Dev(dev::Args),
    /// Run a test receiver that prints every callback
    Listen(listen::Args),
    /// Run the commands in a file as long jobs
    Worker(worker::Args),
    /// Print the secret with which receivers verify callbacks
    Secret(secret::Args),
    /// Show how the cluster differs from a file of tasks and resources
    Plan(apply::PlanArgs),
    /// Make the cluster match a file of tasks and resources
    Apply(apply::ApplyArgs),
    /// Set up the business days that schedules can follow
    #[command(after_help = calendar::EXAMPLES)]
    Calendar(Remote<calendar::Command>),
    /// Rate-limit or pause the callbacks of a group of tasks
    #[command(after_help = flow::EXAMPLES)]
    Flow(Remote<flow::Command>),
    /// Set up the chats, webhooks and mailboxes that get alerts
    #[command(after_help = channel::EXAMPLES)]
    Channel(Remote<channel::Command>),
    /// Choose which failures and delays are sent to which channels
    #[command(after_help = alert::EXAMPLES)]
    Alert(Remote<alert::Command>),
    /// Manage namespace quotas
    #[command(after_help = namespace::EXAMPLES)]
    Namespace(Remote<namespace::Command>),
    /// Create, list and revoke API tokens
    Token(token::Args),
    /// List who has changed what, through any node
    Audit(audit::Args),
    /// Generate a cluster secret, a header key or a backup key
    #[command(subcommand)]
    Key(key::Command),
    /// Show or check settings
    Config(config::Args),
    /// Generate shell completions
    Completion(shell::Completion),
    /// Generate man pages
    Man(shell::Man),
}

const EXAMPLES: &str = "\
Examples:
  xcron                                     run a node: API on 127.0.0.1:8000, data in ./xcron-data
  xcron serve --listen 127.0.0.1:9000       run it on another port
  xcron serve --config xcron.toml           run it with settings from a file
  xcron dev                                 run a local three-node cluster
  xcron listen                              print every callback received
  xcron task create --after 5s --to URL     send a callback in five seconds
  xcron task list                           list tasks
  xcron runs --failed                       list the failures that are still open
  xcron task retry ID                       retry a failed run
  xcron cron next '0 8 * * MON-FRI'         preview a cron expression
  xcron config show                         show each setting, its value and its source
  xcron bench --tasks 1000                  benchmark the local node

Exit codes:
  0 success, 1 failure, 2 invalid usage, 3 not found, 4 conflict,
  5 unavailable or result unknown, 6 unauthorized, 7 rate limited";

/// Runs the command in `arguments`. The first argument is the name of the program.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> anyhow::Result<ExitCode> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    if arguments == [xcron_worker::guard::NAME] {
        return xcron_worker::guard::run();
    }
    let command = match parse(&arguments) {
        Ok(command) => command,
        Err(error) => return usage(error, &arguments),
    };
    xcron_backup::output::install(&backup::Terminal);
    match start(command) {
        // With --curl there is nothing more to do.
        Err(error) if online::is_only_printed(&error) => Ok(ExitCode::SUCCESS),
        ended => ended,
    }
}

fn start(command: Command) -> anyhow::Result<ExitCode> {
    // A node warns in its log instead, which the user of these commands may never read.
    let starts_or_measures_nodes = matches!(
        command,
        Command::Setup(_) | Command::Join(_) | Command::Dev(_) | Command::Bench(_)
    );
    if starts_or_measures_nodes && let Some(warning) = UNOPTIMISED_WARNING {
        complain(&format!("warning: {warning}"));
    }

    match command {
        Command::Serve(args) => serve::run(args),
        Command::Setup(args) => setup::setup(&args),
        Command::Join(args) => setup::join(&args),
        Command::Task(args) => task::run(args),
        Command::Audit(args) => audit::run(&args),
        Command::Runs(args) => runs::run(&args),
        Command::Stats(args) => stats::run(&args),
        Command::Bench(args) => bench::run(args, Arc::new(SystemClock::default())),
        Command::Cron(args) => {
            let clock = SystemClock::default();
            Ok(cron::run(args, &clock, &mut terminal::out(), &mut terminal::errors()))
        }
        Command::Cluster(args) => cluster::run(args),
        Command::Profile(args) => profile::run(args),
        Command::Backup(args) => backup::run(args),
        Command::Check(args) => check::run(&args),
        Command::Doctor(args) => doctor::run(args),
        Command::Export(args) => export::run(args),
        Command::Forecast(args) => forecast::run(&args),
        Command::Import(args) => import::run(&args, &SystemClock::default()),
        Command::Recover(args) => recover::run(args),
        Command::Clock(args) => clock::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Listen(args) => listen::run(args, SystemClock::default()),
        Command::Worker(args) => worker::run(&args, Arc::new(SystemClock::default())),
        Command::Secret(args) => secret::run(&args),
        Command::Plan(args) => apply::plan(&args),
        Command::Apply(args) => apply::apply(&args),
        Command::Calendar(args) => args.run(calendar::online),
        Command::Flow(args) => args.run(flow::online),
        Command::Channel(args) => args.run(channel::online),
        Command::Alert(args) => args.run(alert::online),
        Command::Namespace(args) => args.run(namespace::online),
        Command::Token(args) => token::run(args),
        Command::Key(command) => key::run(&command),
        Command::Config(args) => config::run(args),
        Command::Completion(args) => args.run(definition()).map(|()| ExitCode::SUCCESS),
        Command::Man(args) => args.run(definition()).map(|()| ExitCode::SUCCESS),
    }
}

/// The arguments of a command whose subcommands talk to a node.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
struct Remote<C: Subcommand> {
    #[command(subcommand)]
    command: C,
    #[command(flatten)]
    online: online::Online,
    #[command(flatten)]
    show: output::Show,
}

impl<C: Subcommand> Remote<C> {
    fn run(
        self,
        run: impl AsyncFnOnce(&online::Api, output::Show, C) -> anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(run(&self.online.api()?, self.show, self.command))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// All commands and their options.
fn definition() -> clap::Command {
    help::arranged(with_conventions(Cli::command()))
}

/// Applies what holds for every command: `ls` means `list`, `--tz` means `--timezone`, and global options have their own heading.
fn with_conventions(command: clap::Command) -> clap::Command {
    let option = |option: Arg| match option.get_long() {
        _ if option.is_global_set() => option.help_heading("Global options"),
        Some("timezone") => option.visible_alias("tz"),
        Some("tz") => option.visible_alias("timezone"),
        _ => option,
    };
    let alias = (command.get_name() == "list").then_some("ls");
    (command.visible_aliases(alias))
        .mut_args(option)
        .mut_subcommands(with_conventions)
}

/// Without a command, `serve` runs. It is parsed from no arguments, so that environment variables apply.
fn parse(arguments: &[OsString]) -> Result<Command, clap::Error> {
    let mut definition = definition();
    let matches = definition.try_get_matches_from_mut(arguments)?;
    for warning in values::warnings(&definition, &matches) {
        complain(&format!("warning: {warning}"));
    }
    match Cli::from_arg_matches(&matches)?.command {
        Some(command) => Ok(command),
        None => Ok(Command::Serve(serve::Args::parse_from_environment()?)),
    }
}

/// Prints help (exit code 0) or an error in the arguments (exit code 2).
fn usage(mut error: clap::Error, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    name_variable(&mut error, arguments);
    if error.use_stderr() {
        // It repeats the wrong argument, which a script may have taken from a task.
        complain(error.render().to_string().trim_end());
    } else {
        unless_closed(error.print())?;
    }
    // For a monitor, 2 would mean that the cluster is down.
    if error.use_stderr() && arguments.get(1).is_some_and(|command| command == "check") {
        return Ok(ExitCode::from(check::Level::Unknown.exit_code()));
    }
    Ok(ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(EXIT_USAGE)))
}

/// If an invalid value came from a variable of the environment, names the variable. clap always names the flag.
fn name_variable(error: &mut clap::Error, arguments: &[OsString]) {
    let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg) else {
        return;
    };
    let flag = argument.split_whitespace().next().unwrap_or_default().to_owned();
    let is_flag = |given: &OsString| {
        let given = given.to_string_lossy();
        given == flag || given.strip_prefix(&flag).is_some_and(|rest| rest.starts_with('='))
    };
    let Some(name) = flag.strip_prefix("--").filter(|_| !arguments.iter().any(is_flag)) else {
        return;
    };
    let variable = format!("XCRON_{}", name.replace('-', "_").to_uppercase());
    if std::env::var_os(&variable).is_some() {
        error.insert(ContextKind::InvalidArg, ContextValue::String(variable));
    }
}

/// Prints to stdout. A closed pipe is not an error: `head` closes it.
fn print(text: &str) -> io::Result<()> {
    let mut stdout = terminal::out();
    unless_closed(stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()))
}

/// Prints to stderr. Errors are ignored: nothing else could report them.
fn complain(text: &str) {
    let _ = writeln!(terminal::errors(), "{text}");
}

/// Prints progress or a summary. It goes to stderr, so that stdout has only the command's result.
fn print_status(text: &str) {
    complain(text);
}

/// Prints an error, and returns the exit code that it has.
pub fn report(error: &anyhow::Error) -> ExitCode {
    let (text, code) = exit::explain(error);
    complain(&text);
    code
}

fn unless_closed(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        definition().debug_assert();
    }

    #[test]
    fn no_command_means_serve() {
        assert!(matches!(parse(&["xcron".into()]), Ok(Command::Serve(_))));
    }

    #[test]
    fn every_command_is_in_a_group_of_the_help() {
        for mut command in [
            definition(),
            definition().find_subcommand("task").expect("defined").clone(),
        ] {
            let help = command.render_help().to_string();
            for listed in command.get_subcommands().filter(|listed| listed.get_name() != "help") {
                assert!(help.contains(&format!("\n  {listed} ")), "{listed}");
            }
        }
    }
}
