//! `xcron key`: makes keys for the cluster secret, for task headers and for backups.

use std::process::ExitCode;

use serde_json::json;

use crate::output::Format;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Print a random key, with a checksum that reveals a damaged copy
    #[command(after_help = "Examples:\n  (umask 077; set -C; xcron key generate > secret)")]
    Generate(Format),
}

pub(super) fn run(Command::Generate(format): &Command) -> anyhow::Result<ExitCode> {
    let (line, _) = ClusterSecret::generate(&SystemEntropy::default());
    format.result(&line, &json!({ "key": line.trim_end() }))?;
    Ok(ExitCode::SUCCESS)
}
