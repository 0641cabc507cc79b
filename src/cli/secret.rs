//! `xcron secret`: prints the secret with which a receiver checks the signatures of callbacks.
//!
//! It is computed from the cluster's secret and stored nowhere: here from the file, or by a node for an `admin` token.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use serde::Deserialize;

use crate::cli::exit::usage;
use crate::cli::online::{Api, Online};
use crate::cli::print;
use xcron_runtime::secret::ClusterSecret;
use xcron_storage::identity::SECRET_FILE;
use xcron_types::id::{DEFAULT, TaskId};

const DATA: &str = "xcron-data";
const EXAMPLES: &str = "\
Examples:
  xcron secret billing                                      of a node with its data in ./xcron-data
  xcron secret billing --secret-file /etc/xcron/secret      of a cluster
  xcron secret billing --api https://10.0.0.1:8000          from a node, with an admin token
  xcron task create --sign-with billing --after 5s --to http://127.0.0.1:9000/

It asks a node if --api, --profile or --token-file is given, or if you have a token and no file of the secret.
While the cluster's secret has two keys, this prints two secrets: receivers should accept both.";

/// Arguments of `xcron secret`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// The name that tasks have in `callback.sign_with`
    name: String,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    file: SecretFile,
}

/// Where the cluster's secret is.
#[derive(Debug, clap::Args)]
pub(super) struct SecretFile {
    /// The data directory of a node
    #[arg(long, value_name = "DIR", default_value = DATA)]
    data: PathBuf,
    /// The file of the cluster's secret, if it is not in the data directory
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let name = TaskId::parse(&args.name).map_err(|error| usage(format!("the name {:?} {error}", args.name)))?;
    let (api, file) = (args.online.api()?, &args.file);
    let is_named = file.secret_file.is_some() || file.data != Path::new(DATA);
    let has_only_token = api.client().has_token() && !file.data.join(SECRET_FILE).exists();
    let secrets = if !is_named && (args.online.has_node_flag() || has_only_token) {
        of_node(&api, &name)?
    } else {
        let namespace = api.told_namespace().unwrap_or(DEFAULT);
        cluster_secret(file)?.signing_texts(namespace, name.as_str())
    };
    for secret in secrets {
        print(&format!("{secret}\n"))?;
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Deserialize)]
struct Shown {
    secrets: Vec<String>,
}

fn of_node(api: &Api, name: &TaskId) -> anyhow::Result<Vec<String>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(api.get(&format!("/v1/secrets/{}", name.as_str())))?;
    Ok(serde_json::from_slice::<Shown>(&answer)?.secrets)
}

/// Reads the cluster's secret.
pub(super) fn cluster_secret(file: &SecretFile) -> anyhow::Result<ClusterSecret> {
    let path = file.secret_file.clone().unwrap_or_else(|| file.data.join(SECRET_FILE));
    let text = fs::read_to_string(&path).with_context(|| {
        format!(
            "the cluster's secret cannot be read from {}: name the node's directory with --data, or the file with --secret-file",
            path.display()
        )
    })?;
    ClusterSecret::parse(&text).with_context(|| path.display().to_string())
}
