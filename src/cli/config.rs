//! `xcron config`: shows the settings that a node would use, and checks a file of settings.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;

use crate::{EXIT_USAGE, complain, print};
use xcron_server::config::{self, Flags, LoadError};

/// Arguments of `xcron config`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the effective settings as TOML, with the source of each value
    Show(Flags),
    /// Check a configuration file; exits with 2 if it is invalid
    Check { file: PathBuf },
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let result = match args.command {
        Command::Show(flags) => flags
            .load()
            .map(|loaded| (config::show(&loaded), loaded.config.warnings())),
        Command::Check { file } => {
            config::file_warnings(&file).map(|warnings| (format!("{}: ok\n", file.display()), warnings))
        }
    };
    let (text, warnings) = match result {
        Ok(result) => result,
        Err(error) => return Ok(refuse(&error)),
    };
    print(&text)?;
    for warning in warnings {
        complain(&format!("warning: {warning}"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints why the settings cannot be used.
pub(super) fn refuse(error: &LoadError) -> ExitCode {
    complain(&format!("xcron: {}", error.to_string().trim_end()));
    ExitCode::from(EXIT_USAGE)
}
