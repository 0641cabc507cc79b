//! `xcron setup` and `xcron join`: make a machine a node of a cluster with TLS, tokens and a backup.

mod alerting;
mod certificates;
mod current;
mod files;
mod join;
mod join_file;
mod node;
mod retry;
mod running;
mod tokens;
mod zone;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use serde_json::json;

use crate::backup::key_file::{KEY_FILE_VARIABLE, NONE, chosen_key_file};
use crate::exit::{CliError, Exit, usage};
use crate::installed::SETTINGS;
use crate::setup::alerting::Alerting;
use crate::setup::files::{NewFiles, Readers};
use crate::setup::join_file::{JoinFile, LOCATION, PEER_PORT_OFFSET, parse_host};
use crate::setup::node::{Machine, NewNode, Services, renew};
use crate::{complain, print};
use xcron_backup::probe;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::{ClusterSecret, PEM_REFUSAL, has_public_key, key_lines, read_key_file};

const EXAMPLES: &str = "\
Examples:
  xcron setup 10.0.0.1 10.0.0.2 10.0.0.3 --allow-targets 10.0.5.0/24 --backup s3://bucket/xcron --backup-key-file backup.key
  xcron setup 10.0.0.1 10.0.0.2 10.0.0.3 --backup /mnt/backup --chat slack --chat-url-env SLACK_URL --watchdog-url-env PING_URL
  ssh 10.0.0.1 cat /etc/xcron/join.json | xcron join -      on each other machine
  ssh 10.0.0.2 xcron setup --print-join-file | xcron join - --host 10.0.0.4 --replace 10.0.0.1
  xcron join join.json --hosts 10.1.0.1,10.1.0.2,10.1.0.3   on each new machine, before a restore
  xcron setup --renew                                       on each machine, within two years";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SetupArgs {
    /// The name or IP address of each machine, including this one
    #[arg(value_name = "HOST", value_parser = parse_host, required_unless_present_any = ["renew", "print_join_file"])]
    hosts: Vec<String>,
    /// Private networks and names that callbacks may go to, such as 10.0.5.0/24,.shop.internal
    #[arg(long, value_name = "LIST")]
    allow_targets: Option<xcron_outbound::target_rules::Targets>,
    #[arg(
        long,
        value_name = "LOCATION",
        help = "Required: back up continuously to a directory or s3://BUCKET/PATH, or 'none'; the AWS_ variables are saved"
    )]
    backup: Option<String>,
    /// The backup's key from 'xcron key generate', of which you keep a copy; or 'none'. Required for S3 [default: a new key]
    #[arg(long, value_name = "FILE", requires = "backup")]
    backup_key_file: Option<PathBuf>,
    /// Port of the API; the nodes talk to each other on this port plus 100
    #[arg(long, default_value_t = 8000, value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - PEER_PORT_OFFSET)))]
    port: u16,
    /// Only renew this node's certificate, for the hosts in its `public_url`; the node needs no restart
    #[arg(long, conflicts_with_all = ["hosts", "backup", "allow_targets", "zone"])]
    renew: bool,
    /// Only print a join file with the current machines, settings and keys; works on any running node
    #[arg(long, conflicts_with_all = ["hosts", "backup", "allow_targets", "zone", "renew"])]
    print_join_file: bool,
    #[command(flatten)]
    alerting: alerting::Flags,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct JoinArgs {
    /// The join.json that 'xcron setup' wrote, or - for standard input
    file: PathBuf,
    /// The cluster's machines, if they are not those in the file, as in a restore at new addresses
    #[arg(long, value_name = "HOST,HOST", value_parser = parse_host, value_delimiter = ',')]
    hosts: Vec<String>,
    /// Take over the name and the replicas of this dead node, given by its name or IP address
    #[arg(long, value_name = "NODE")]
    replace: Option<String>,
    #[command(flatten)]
    machine: Machine,
}

fn block_on(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)?;
    Ok(ExitCode::SUCCESS)
}

/// `xcron setup`: installs a cluster's first node, unless a flag asks only for a new certificate or a join file.
pub(super) fn setup(args: &SetupArgs) -> anyhow::Result<ExitCode> {
    block_on(async {
        if args.renew {
            return renew(&args.machine.directory, args.machine.format);
        }
        if args.print_join_file {
            let mut file = current::build_join_file(&args.machine.directory).await?;
            file.update_checksum();
            print(&file.to_json()?)?;
            return Ok(());
        }

        install_first_node(args).await
    })
}

/// Creates a cluster whose first node runs on this machine. Also writes the join file, which has the keys and settings
/// that `xcron join` needs on the other machines.
async fn install_first_node(args: &SetupArgs) -> anyhow::Result<()> {
    check_hosts(args)?;
    let backup_location = backup_location(args)?;
    let mut join_file = new_join_file(args)?;
    if let Some(location) = backup_location {
        set_backup_key(args.backup_key_file.as_deref(), location, &mut join_file)?;
    }
    let alerting = args.alerting.read()?;
    // The watchdog is an outside monitor that the nodes ping. Its URL is a setting, so it goes into the join file.
    alerting.add_watchdog(&mut join_file);
    let own_node = join_file.find_self(args.machine.host.as_ref())?;

    // If a step fails before `commit_and_start`, dropping `node` deletes the files that were written for it.
    let files = NewFiles::begin(&args.machine.directory, &args.machine.data)?;
    let mut node = NewNode::install(&args.machine, &join_file, &own_node, files)?;
    if let Some(location) = backup_location {
        prepare_backup(location, &node, &mut join_file).await?;
    }
    node.initialise_cluster(&mut join_file, &alerting).await?;

    // The checksum covers the admin token, which `initialise_cluster` has just added.
    join_file.update_checksum();
    let join_text = join_file.to_json()?;
    let join_path = node.files.write("join.json", Readers::Operator, &join_text)?;

    let services = if join_file.has_backup() {
        Services::NodeAndBackup
    } else {
        Services::NodeOnly
    };
    node.commit_and_start(&join_file, services)?;

    let format = args.machine.format;
    if backup_location.is_some() && args.backup_key_file.is_none() {
        format.text("generated a key for the backup, which cannot be read without it; it is in the join file\n")?;
    }
    format.text(&format!(
        "  next: copy {} to each other machine, and run 'xcron join FILE' there.\n        \
        It has all the cluster's keys. Keep a copy in a safe place elsewhere: a restore needs it.\n",
        join_path.display()
    ))?;
    warn_of_missing_features(args, &alerting);

    let mut result = describe_node(&args.machine, &join_file.url(&own_node.host));
    result["join_file"] = join_path.to_string_lossy().into();
    format.if_json(&result)
}

/// The JSON of the node that was installed on `machine`.
fn describe_node(machine: &Machine, url: &str) -> serde_json::Value {
    json!({
        "api": url,
        "settings": machine.directory.join(SETTINGS).to_string_lossy(),
        "ca_file": machine.directory.join("ca.pem").to_string_lossy(),
    })
}

/// Warns of each feature that a production cluster usually needs, but that the user has not configured.
fn warn_of_missing_features(args: &SetupArgs, alerting: &Alerting) {
    alerting.warn_of_gaps();
    if args.allow_targets.is_none() {
        complain(&format!(
            "warning: callbacks go only to public addresses, until you set fire.allow_targets in each {SETTINGS}"
        ));
    }
}

/// Builds the join file of a new cluster, with fresh keys and a new certificate authority. The API tokens are added
/// later, because only a running node can create them.
fn new_join_file(args: &SetupArgs) -> anyhow::Result<JoinFile> {
    let authority_key = certificates::new_key()?;
    Ok(JoinFile {
        hosts: args.hosts.clone(),
        port: args.port,
        // The zone (such as a rack) of this first node. Empty if the user gave none.
        first_zone: args.machine.zone.clone().unwrap_or_default(),
        allow_targets: args.allow_targets.clone().unwrap_or_default().to_string(),
        secret: new_secret(),
        authority: certificates::authority(&authority_key)?,
        authority_key,
        ..JoinFile::default()
    })
}

/// Where the cluster is backed up. `None` if the operator has chosen to have no backup.
fn backup_location(args: &SetupArgs) -> anyhow::Result<Option<&str>> {
    match args.backup.as_deref() {
        None | Some("") => {
            let advice =
                format!("pass --backup with a directory or s3://BUCKET/PATH, or '--backup {NONE}' to do without");
            let error = CliError::new(
                Exit::Usage,
                "a cluster needs a place for its backup; nothing was changed",
            );
            Err(error.next(advice).into())
        }
        Some(NONE) if args.backup_key_file.is_some() => Err(usage("--backup-key-file needs a backup location")),
        Some(NONE) => Ok(None),
        Some(location) => Ok(Some(location)),
    }
}

/// Puts the backup's key into the join file. Only a backup to a directory gets a new key if the operator names none.
fn set_backup_key(given: Option<&Path>, location: &str, join_file: &mut JoinFile) -> anyhow::Result<()> {
    match chosen_key_file(given, location, "--backup-key-file")? {
        Some(path) => join_file.backup_key = Some(read_backup_key(path)?),
        None if given.is_none() => join_file.backup_key = Some(new_secret()),
        None => drop(join_file.backup.insert(KEY_FILE_VARIABLE.to_owned(), NONE.to_owned())),
    }
    Ok(())
}

/// Reads a key file, and refuses one that the backup service would refuse.
fn read_backup_key(path: &Path) -> anyhow::Result<String> {
    let name = path.display();
    let (text, _) = read_key_file(path).with_context(|| format!("cannot read {name}"))?;
    // The backup service ignores a byte order mark too.
    let text = text.trim_start_matches('\u{feff}');

    if has_public_key(text) {
        return Err(usage(format!("{name}: {PEM_REFUSAL}")));
    }
    key_lines(text).map_err(|error| usage(format!("{name}: {error}")))?;
    Ok(text.to_owned())
}

fn new_secret() -> String {
    ClusterSecret::generate(&SystemEntropy::default()).0
}

fn check_hosts(args: &SetupArgs) -> anyhow::Result<()> {
    for host in args.hosts.iter().chain(&args.machine.host) {
        let occurrences = args.hosts.iter().filter(|other| *other == host).count();
        if occurrences != 1 {
            return Err(usage(format!("{host} must be among the hosts exactly once")));
        }
    }
    Ok(())
}

/// Checks that the backup location, a directory or an S3 URL, is unused and that the backup service can write to it.
/// Stores the location and any S3 credentials in `join_file.backup`, the environment of that service.
async fn prepare_backup(location: &str, node: &NewNode, join_file: &mut JoinFile) -> anyhow::Result<()> {
    let environment = &mut join_file.backup;
    match create_unused_backup_location(location).await? {
        BackupLocation::Directory { path, is_new } => {
            // The backup service runs as the node's user, so that user must own a directory that was just created.
            if is_new {
                node.files.give_to_node(&path)?;
            }
            environment.insert(LOCATION.to_owned(), path.display().to_string());
        }
        BackupLocation::S3 => {
            copy_s3_variables(environment);
            environment.insert(LOCATION.to_owned(), location.to_owned());
        }
    }

    let (user, group) = node.files.owner;
    probe::probe_as_service(environment, user, group, node.uses_systemd)
}

enum BackupLocation {
    Directory {
        /// The directory's absolute path.
        path: PathBuf,
        /// Whether this command has created the directory.
        is_new: bool,
    },
    S3,
}

/// Checks that `location` holds no backup yet, and creates it if it names a missing directory. Returns which kind of
/// location it is.
async fn create_unused_backup_location(location: &str) -> anyhow::Result<BackupLocation> {
    let local_path = Path::new(location);
    let is_new = !local_path.exists();

    // This check also creates a missing directory. So afterwards, only an S3 URL is not an existing path.
    probe::check_unused(location).await?;
    if let Ok(path) = local_path.canonicalize() {
        return Ok(BackupLocation::Directory { path, is_new });
    }
    Ok(BackupLocation::S3)
}

/// Copies the variables that an S3 client needs, such as its credentials, from this process to `environment`.
fn copy_s3_variables(environment: &mut BTreeMap<String, String>) {
    for (name, value) in std::env::vars_os() {
        if let Ok(name) = name.into_string()
            && let Ok(value) = value.into_string()
            && (name.starts_with("AWS_") || name == "SSL_CERT_FILE")
        {
            environment.insert(name, value);
        }
    }
}

pub(super) fn join(args: &JoinArgs) -> anyhow::Result<ExitCode> {
    let mut file = JoinFile::read(&args.file)?;
    if !args.hosts.is_empty() {
        file.hosts.clone_from(&args.hosts);
    }

    let machine = &args.machine;
    let url = file.url(&file.find_self(machine.host.as_ref())?.host);
    block_on(async {
        join::run(file, machine, args.replace.as_deref()).await?;
        machine.format.if_json(&describe_node(machine, &url))
    })
}
