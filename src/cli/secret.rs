//! `xcron secret`: prints the secret with which a receiver checks the signatures of callbacks.
//!
//! It is computed from the cluster's secret and stored nowhere: here from the file, or by a node for an `admin` token.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;

use crate::complain;
use crate::exit::usage;
use crate::online::Online;
use crate::print;
use xcron_runtime::secret::{BOM_WARNING, ClusterSecret, PEM_WARNING, has_public_key, read_key_file};
use xcron_storage::identity::SECRET_FILE;
use xcron_types::id::{DEFAULT, TaskId};

const DATA: &str = "xcron-data";
const EXAMPLES: &str = "\
Examples:
  xcron secret billing                                      # from ./xcron-data
  xcron secret billing --secret-file /etc/xcron/secret      # from the cluster secret
  xcron secret billing --api https://10.0.0.1:8000          # from a node, with an admin token
  xcron task create --sign-with billing --after 5s --to http://127.0.0.1:9000/

The secret is requested from a node if you pass --api, --profile or --token-file, or if there is no ./xcron-data.
While the cluster secret is being rotated, two secrets are printed: receivers should accept both.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// The name that tasks use in --sign-with
    name: String,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    file: SecretFile,
}

/// Where the cluster's secret is.
#[derive(Debug, clap::Args)]
pub(super) struct SecretFile {
    /// A node's data directory
    #[arg(long, value_name = "DIR", default_value = DATA)]
    data: PathBuf,
    /// The cluster secret's file, if it is not in the data directory
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let name = TaskId::parse(&args.name).map_err(|error| usage(format!("the name {:?} {error}", args.name)))?;
    let (api, file) = (args.online.api()?, &args.file);
    let is_named = file.secret_file.is_some() || file.data != Path::new(DATA);
    let has_file = file.data.join(SECRET_FILE).exists();
    let has_node = api.has_token() || Online::has_default_node();
    let secrets = if !is_named && (args.online.has_node_flag() || !has_file) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime
            .block_on(api.sdk().get_secret(name.as_str()).into_future())
            .context("cannot get the secret from a node (to compute it locally, pass --data or --secret-file)")?
            .secrets
    } else {
        if !is_named && has_node {
            complain(&format!(
                "warning: this is the secret of ./{DATA}; to ask your node instead, pass --api or --profile"
            ));
        }
        let namespace = api.told_namespace().unwrap_or(DEFAULT);
        (cluster_secret(file).context("cannot compute the secret locally (to ask a node, pass --api)")?)
            .signing_texts(namespace, name.as_str())
    };
    for secret in secrets {
        print(&format!("{secret}\n"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads the cluster's secret.
pub(super) fn cluster_secret(file: &SecretFile) -> anyhow::Result<ClusterSecret> {
    let path = file.secret_file.clone().unwrap_or_else(|| file.data.join(SECRET_FILE));
    let (text, has_bom) = read_key_file(&path).with_context(|| {
        format!(
            "cannot read the cluster secret from {}; pass the node's directory as --data, or the file as --secret-file",
            path.display()
        )
    })?;
    if has_bom {
        complain(&format!("warning: {}: {BOM_WARNING}", path.display()));
    }
    if has_public_key(&text) {
        complain(&format!("warning: {}: {PEM_WARNING}", path.display()));
    }
    ClusterSecret::parse(&text).with_context(|| path.display().to_string())
}
