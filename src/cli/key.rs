//! `xcron key`: makes keys for the cluster secret, for task headers and for backups.

use std::process::ExitCode;

use crate::print;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Print a random key, with a checksum that reveals a damaged copy
    #[command(after_help = "Examples:\n  (umask 077; set -C; xcron key generate > secret)")]
    Generate,
}

pub(super) fn run(Command::Generate: &Command) -> anyhow::Result<ExitCode> {
    print(&ClusterSecret::generate(&SystemEntropy::default()).0)?;
    Ok(ExitCode::SUCCESS)
}
