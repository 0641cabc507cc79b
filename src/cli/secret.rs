//! `xcron secret`: prints the secret with which a receiver checks the signatures of callbacks.
//!
//! It is computed from the cluster's secret and stored nowhere: here from the file, or by a node for an `admin` token.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde_json::json;

use crate::complain;
use crate::exit::usage;
use crate::online::{Api, Online};
use crate::output::Format;
use xcron_core::form::secret_subject::subject_of;
use xcron_runtime::secret::{BOM_WARNING, ClusterSecret, PEM_WARNING, has_public_key, read_key_file};
use xcron_storage::identity::{DataDirectory, SECRET_FILE};
use xcron_types::id::DEFAULT;

const DATA: &str = "xcron-data";
/// How long the local node may take to confirm the secret of the default data directory.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const EXAMPLES: &str = "\
Examples:
  xcron secret http://127.0.0.1:9000                                  # of the local node
  xcron secret https://shop.example --secret-file /etc/xcron/secret   # from the cluster secret
  xcron secret https://shop.example --api https://10.0.0.1:8000       # from a node, with an admin token
  xcron secret billing                                                # for tasks with --sign-with billing

The secret is requested from a node if you pass --api, --profile or --token-file, or if there is no ./xcron-data.
If ./xcron-data belongs to a stopped node and another answers at $XCRON_API (default: 127.0.0.1:8000), the running node's secret is printed.
While the cluster secret is being rotated, two secrets are printed: receivers should accept both.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// The receiver's URL, of which only the scheme, host and port count; or the name that tasks use in --sign-with
    #[arg(value_name = "URL|NAME")]
    name: String,
    #[command(flatten)]
    online: Online,
    #[command(flatten)]
    file: SecretFile,
    #[command(flatten)]
    format: Format,
}

/// Where the cluster's secret is.
#[derive(Debug, clap::Args)]
pub(super) struct SecretFile {
    /// A node's data directory [default: xcron-data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The cluster secret's file, if it is not in the data directory
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

impl SecretFile {
    fn data(&self) -> &Path {
        self.data.as_deref().unwrap_or(Path::new(DATA))
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let name = subject_of(&args.name).map_err(usage)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    for secret in runtime.block_on(find_secrets(args, &name))? {
        args.format
            .result(&format!("{secret}\n"), &json!({ "secret": secret }))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn find_secrets(args: &Args, name: &str) -> anyhow::Result<Vec<String>> {
    let api = args.online.api()?;
    let file = &args.file;

    if file.secret_file.is_some() || file.data() != Path::new(DATA) {
        return compute(file, &api, name);
    }
    if args.online.has_node_flag() || !file.data().join(SECRET_FILE).exists() {
        return request(&api, name).await;
    }

    let computed = compute(file, &api, name)?;
    if file.data.is_some() {
        return Ok(computed);
    }
    Ok(confirm(computed, &api, name).await)
}

fn compute(file: &SecretFile, api: &Api, name: &str) -> anyhow::Result<Vec<String>> {
    let secret = cluster_secret(file).context("cannot compute the secret locally (to ask a node, pass --api)")?;
    Ok(secret.signing_texts(api.requested_namespace().unwrap_or(DEFAULT), name))
}

async fn request(api: &Api, name: &str) -> anyhow::Result<Vec<String>> {
    const FAILED: &str = "cannot get the secret from a node (to compute it locally, pass --data or --secret-file)";
    Ok(api.sdk().get_secret(name).await.context(FAILED)?.secrets)
}

/// Compares the secrets of the default data directory with those of the node that other commands use, and returns the
/// ones to print. The directory may be left over from another node, whose secrets would verify no callback.
async fn confirm(computed: Vec<String>, api: &Api, name: &str) -> Vec<String> {
    let url = api.listed_urls();
    let Ok(Ok(requested)) = tokio::time::timeout(CONFIRM_TIMEOUT, request(api, name)).await else {
        complain(&format!(
            "warning: this is the secret of ./{DATA}, and no node at {url} confirmed it; to ask your node, pass --api"
        ));
        return computed;
    };
    if requested == computed {
        return computed;
    }

    if belongs_to_stopped_node(Path::new(DATA)) {
        complain(&format!(
            "warning: this is the secret of the node at {url}; for the stopped node in ./{DATA}, pass --data ./{DATA}"
        ));
        return requested;
    }
    complain(&format!(
        "warning: this is the secret of ./{DATA}, but the node at {url} has another; for that one, pass --api {url}"
    ));
    computed
}

/// Whether `data` holds a node's data and is not locked. An error leaves that unknown, and counts as `false`.
fn belongs_to_stopped_node(data: &Path) -> bool {
    DataDirectory::is_in(data) && DataDirectory::open(data).is_ok()
}

/// Reads the cluster's secret.
pub(super) fn cluster_secret(file: &SecretFile) -> anyhow::Result<ClusterSecret> {
    let path = file
        .secret_file
        .clone()
        .unwrap_or_else(|| file.data().join(SECRET_FILE));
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
