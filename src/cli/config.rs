//! `xcron config`: shows the settings that a node would use, and checks a file of settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use serde_json::json;

use crate::logging::check_targets;
use crate::output::Format;
use crate::{EXIT_USAGE, complain};
use xcron_server::config::{self, Flags, LoadError, Loaded, Source};

/// Arguments of `xcron config`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    format: Format,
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
    let warnings = match args.command {
        Command::Show(flags) => match flags.load() {
            Ok(loaded) => {
                check_targets(&loaded.config.log.filter)?;
                print_settings(&loaded, args.format)?;
                loaded.config.warnings()
            }
            Err(error) => return Ok(refuse(&error)),
        },
        Command::Check { file } => match config::load_file(&file) {
            Ok(config) => {
                check_targets(&config.log.filter)?;

                let warnings = config.warnings();
                let file = file.display().to_string();
                let result = json!({ "file": file, "warnings": warnings });
                args.format.result(&format!("{file}: ok\n"), &result)?;
                warnings
            }
            Err(error) => return Ok(refuse(&error)),
        },
    };

    for warning in warnings {
        complain(&format!("warning: {warning}"));
    }
    Ok(ExitCode::SUCCESS)
}

fn print_settings(loaded: &Loaded, format: Format) -> anyhow::Result<()> {
    let text = config::show(loaded);
    if !format.is_json() {
        return Ok(format.text(&text)?);
    }

    let mut sources = BTreeMap::new();
    for (key, source) in &loaded.sources {
        let name = match source {
            Source::Default => "default",
            Source::File => "file",
            Source::Environment => "environment",
            Source::Flag => "flag",
        };
        sources.insert(key, name);
    }

    // The text has the computed values, and hides the secret ones.
    let settings: toml::Table = toml::from_str(&text)?;
    format.if_json(&json!({ "settings": settings, "sources": sources }))
}

/// Prints why the settings cannot be used.
pub(super) fn refuse(error: &LoadError) -> ExitCode {
    complain(&format!("xcron: {}", error.to_string().trim_end()));
    ExitCode::from(EXIT_USAGE)
}
