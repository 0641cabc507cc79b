//! The command line. Each command has a file or folder, which parses its flags and calls the library.
//!
//! `exit.rs` has the exit codes, `online.rs` what the commands share that talk to a node. Called by `main.rs`.

mod backup;
mod bench;
mod callback;
mod check;
mod client;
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
mod import;
mod listen;
mod logging;
mod namespace;
mod online;
mod output;
mod process;
mod profile;
pub mod receiver;
mod recover;
mod secret;
mod serve;
mod shell;
mod signals;
mod systemd;
mod task;
mod terminal;
mod token;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, Parser, Subcommand};

use xcron_runtime::clock::SystemClock;

/// Exit code for invalid flags or settings. clap uses the same one.
const EXIT_USAGE: u8 = 2;

/// A timer service: post a task to any node, and its body is posted to its URL at the due time.
#[derive(Debug, Parser)]
#[command(name = "xcron", version = xcron_runtime::version::own(), after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node (what `xcron` alone does)
    #[command(after_help = serve::EXAMPLES)]
    Serve(serve::Args),
    /// Create, list, show, change, pause, run and delete tasks
    Task(task::Args),
    /// Measure nodes from outside: create tasks, wait for their callbacks, report rates and lateness
    Bench(bench::BenchArgs),
    /// Say when a crontab line fires, before a task is made of it
    Cron(cron::CronArgs),
    /// Look at a running cluster, or ask a node to leave it
    Cluster(cluster::Args),
    /// Give clusters names, and choose the one that commands ask
    Profile(profile::Args),
    /// Save a running cluster, check a backup, or make a new cluster of one
    Backup(backup::Args),
    /// Say in one line, and by the exit code, whether the cluster is well: for monitors
    Check(check::Args),
    /// Check disk, clock, limits and ports before a start; takes the settings of `serve`
    Doctor(xcron_server::config::Flags),
    /// Write the tasks of a cluster or of a data directory, one line of JSON each
    Export(export::Args),
    /// Show how many callbacks the next 24 hours have, and when most of them are due
    Forecast(forecast::Args),
    /// Create the tasks of an export, a crontab or dkron; nothing that is there is changed
    Import(import::Args),
    /// Make a surviving data directory a cluster of its own, after the majority was lost for good
    Recover(recover::Args),
    /// Say that a node's wall clock is right after a jump that nobody else can confirm
    Clock(clock::Args),
    /// Try a cluster on this machine: nodes to kill and restart, and a target that prints every callback
    Dev(dev::Args),
    /// Print every callback that arrives here: a target to try tasks with
    Listen(listen::Args),
    /// Print the secret with which receivers check the signatures of callbacks
    Secret(secret::Args),
    /// Limit how fast the callbacks of several tasks begin together, or pause them
    Flow(flow::Args),
    /// Limit how many tasks a namespace may have and create
    Namespace(namespace::Args),
    /// Make, list and revoke tokens: who may use the API
    Token(token::Args),
    /// Show or check settings
    Config(config::Args),
    /// Print what a shell needs to complete commands
    Completion(shell::Completion),
    /// Write the manual pages
    Man(shell::Man),
}

const EXAMPLES: &str = "\
Examples:
  xcron                                     run a node: API on 127.0.0.1:8000, data in ./xcron-data
  xcron serve --listen 127.0.0.1:9000       the same on another port
  xcron serve --config xcron.toml           the same with settings from a file
  xcron dev                                 a cluster of three nodes to play with
  xcron listen                              a target that prints every callback
  xcron task create --after 5s --to URL     a callback in five seconds
  xcron task list                           the tasks of the cluster
  xcron cron next '0 8 * * MON-FRI'         the next instants of a crontab line
  xcron config show                         every setting, its value, and where it came from
  xcron bench --tasks 1000                  how fast and how punctual is the node on this machine

Exit codes:
  0 done, 1 failed, 2 wrong flags or values, 3 not found, 4 in conflict with what is there,
  5 not done or not known, 6 not authorised, 7 too many requests";

/// Runs the command in `arguments`. The first argument is the name of the program.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> anyhow::Result<ExitCode> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let command = match Cli::try_parse_from(&arguments).and_then(or_serve) {
        Ok(command) => command,
        Err(error) => return usage(error, &arguments),
    };
    match start(command) {
        // With --curl there is nothing more to do.
        Err(error) if error.is::<online::OnlyPrinted>() => Ok(ExitCode::SUCCESS),
        ended => ended,
    }
}

fn start(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Serve(args) => serve::run(args),
        Command::Task(args) => task::run(args),
        Command::Bench(args) => bench::run(args, Arc::new(SystemClock::default())),
        Command::Cron(args) => {
            let clock = SystemClock::default();
            Ok(cron::run(args, &clock, &mut terminal::out(), &mut terminal::errors()))
        }
        Command::Cluster(args) => cluster::run(args),
        Command::Profile(args) => profile::run(args),
        Command::Backup(args) => backup::run(args),
        Command::Check(args) => check::run(&args),
        Command::Doctor(flags) => doctor::run(flags),
        Command::Export(args) => export::run(args),
        Command::Forecast(args) => forecast::run(&args),
        Command::Import(args) => import::run(&args, &SystemClock::default()),
        Command::Recover(args) => recover::run(args),
        Command::Clock(args) => clock::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Listen(args) => listen::run(args, SystemClock::default()),
        Command::Secret(args) => secret::run(&args),
        Command::Flow(args) => flow::run(args),
        Command::Namespace(args) => namespace::run(args),
        Command::Token(args) => token::run(args),
        Command::Config(args) => config::run(args),
        Command::Completion(args) => args.run(Cli::command()).map(|()| ExitCode::SUCCESS),
        Command::Man(args) => args.run(Cli::command()).map(|()| ExitCode::SUCCESS),
    }
}

/// Without a command, `serve` runs. It is parsed from no arguments, so that variables of the environment count.
fn or_serve(cli: Cli) -> Result<Command, clap::Error> {
    match cli.command {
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
        return Ok(ExitCode::from(check::Level::Unknown as u8));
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
        Cli::command().debug_assert();
    }

    #[test]
    fn no_command_means_serve() {
        let cli = Cli::try_parse_from(["xcron"]).expect("no argument is needed");
        assert!(matches!(or_serve(cli), Ok(Command::Serve(_))));
    }
}
