//! `xcron setup` and `xcron join`: make a machine a node of a cluster with TLS, tokens and a backup.

mod certificates;
mod files;
mod join_file;
mod zone;

use std::io::{Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::exit::{Exit, usage};
use crate::online::{Api, Online, operator_token};
use crate::profile::{Profile, Profiles};
use crate::setup::files::{NewFiles, Readers};
use crate::setup::join_file::{JoinFile, PEER_PORT_OFFSET, parse_host, variables};
use crate::{backup, cluster, complain, print};
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_server::config::{self, AUTHORITY_KEY_FILE};
use xcron_types::text_file::{self, Comments};
use xcron_types::tokens::{NewToken, Scope};

const DIRECTORY: &str = "/etc/xcron";
const SETTINGS: &str = "node.toml";
const LOCATION: &str = "BACKUP_LOCATION";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `join` waits for each host's list of zones.
const ZONES_DEADLINE: Duration = Duration::from_secs(2);
const POLLS_MAX: u32 = 80;
const EXAMPLES: &str = "\
Examples:
  xcron setup 10.0.0.1 10.0.0.2 10.0.0.3 --allow-targets 10.0.5.0/24 --backup s3://bucket/xcron
  ssh 10.0.0.1 cat /etc/xcron/join.json | xcron join -      on each other machine
  xcron setup --renew                                       on each machine, within two years";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SetupArgs {
    /// The name or IP address of each machine, including this one
    #[arg(value_name = "HOST", value_parser = parse_host, required_unless_present = "renew")]
    hosts: Vec<String>,
    /// Private networks and names that callbacks may go to, such as 10.0.5.0/24,.shop.internal
    #[arg(long, value_name = "LIST")]
    allow_targets: Option<xcron_outbound::target_rules::Targets>,
    #[arg(
        long,
        value_name = "LOCATION",
        help = "Back up continuously, encrypted, to a directory or s3://BUCKET/PATH; the AWS_ variables are saved"
    )]
    backup: Option<String>,
    /// Port of the API; the nodes talk to each other on this port plus 100
    #[arg(long, default_value_t = 8000, value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - PEER_PORT_OFFSET)))]
    port: u16,
    /// Only renew this node's certificate, for the hosts in its `public_url`; the node needs no restart
    #[arg(long, conflicts_with_all = ["hosts", "backup", "allow_targets", "zone"])]
    renew: bool,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct JoinArgs {
    /// The join.json that 'xcron setup' wrote, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Debug, clap::Args)]
struct Machine {
    /// This machine's name or IP address [default: the one of the cluster's hosts that it has]
    #[arg(long, value_parser = parse_host)]
    host: Option<String>,
    /// This machine's failure domain, such as a rack or site; with three zones, the cluster survives the loss of one
    #[arg(long, value_name = "NAME", value_parser = zone::parse)]
    zone: Option<String>,
    /// Where the settings and keys go; with another directory, systemd is not used
    #[arg(long, value_name = "DIR", default_value = DIRECTORY)]
    directory: PathBuf,
    /// The empty data directory; the node runs as its owner
    #[arg(long, value_name = "DIR", default_value = "/var/lib/xcron")]
    data: PathBuf,
}

fn block_on(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn setup(args: &SetupArgs) -> anyhow::Result<ExitCode> {
    block_on(async {
        if args.renew {
            return renew(&args.machine.directory);
        }
        let (new_secret, authority_key) = (
            || ClusterSecret::generate(&SystemEntropy::default()).0,
            certificates::new_key()?,
        );
        let mut cluster = JoinFile {
            hosts: args.hosts.clone(),
            port: args.port,
            first_zone: args.machine.zone.clone().unwrap_or_default(),
            allow_targets: args.allow_targets.clone().unwrap_or_default().to_string(),
            secret: new_secret(),
            authority: certificates::authority(&authority_key)?,
            authority_key,
            backup_key: args.backup.as_ref().map(|_| new_secret()),
            ..JoinFile::default()
        };
        for host in args.hosts.iter().chain(&args.machine.host) {
            if args.hosts.iter().filter(|other| *other == host).count() != 1 {
                return Err(usage(format!("{host} must be among the hosts exactly once")));
            }
        }
        let mut node = NewNode::write(&args.machine, &cluster)?;
        if let Some(location) = &args.backup {
            let is_new = !Path::new(location).exists();
            backup::check_unused(location).await?;
            let directory = Path::new(location).canonicalize().ok();
            if let Some(directory) = directory.as_ref().filter(|_| is_new) {
                node.files.give(directory)?;
            }
            let own =
                std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
            cluster.backup = own
                .filter(|(name, _)| directory.is_none() && (name.starts_with("AWS_") || name == "SSL_CERT_FILE"))
                .collect();
            cluster.backup.insert(
                LOCATION.to_owned(),
                directory.map_or_else(|| location.clone(), |path| path.display().to_string()),
            );
        }
        node.found(&mut cluster).await?;
        cluster.checksum = Some(cluster.checksum_of_keys());
        let file = node.files.write(
            "join.json",
            Readers::Operator,
            &(serde_json::to_string_pretty(&cluster)? + "\n"),
        )?;
        node.start(&cluster, args.backup.is_some())?;
        print(&format!(
            "  next: copy {} to each other machine, and run 'xcron join FILE' there.\n        \
            It has all the cluster's keys. Keep a copy in a safe place elsewhere: a restore needs it.\n",
            file.display()
        ))?;
        if args.backup.is_none() {
            complain("warning: this cluster has no backup: see doc/backup.md");
        }
        if args.allow_targets.is_none() {
            complain(&format!(
                "warning: callbacks go only to public addresses, until you set fire.allow_targets in each {SETTINGS}"
            ));
        }
        Ok(())
    })
}

pub(super) fn join(args: &JoinArgs) -> anyhow::Result<ExitCode> {
    let path = if args.file == Path::new("-") {
        Path::new("/dev/stdin")
    } else {
        &args.file
    };
    let bytes = text_file::bytes_at(path).with_context(|| format!("cannot read {}", path.display()))?;
    let cluster = JoinFile::parse(&bytes).map_err(|why| {
        usage(format!(
            "the join file {} is damaged: {why}. Copy join.json again from the machine that ran 'xcron setup'",
            path.display()
        ))
    })?;
    if cluster
        .checksum
        .as_ref()
        .is_some_and(|written| *written != cluster.checksum_of_keys())
    {
        complain(
            "warning: a key in the join file is not as 'xcron setup' wrote it: unless you have changed it, the file is damaged",
        );
    }
    block_on(async {
        let mut node = NewNode::write(&args.machine, &cluster)?;
        if let Some(warning) = zone::warning(args.machine.zone.as_deref(), &node.zones_of_others(&cluster).await) {
            complain(&format!(
                "warning: {warning}. To correct this, set `zone` in {SETTINGS} and restart the node"
            ));
        }
        if !node.start(&cluster, false)? {
            return Ok(());
        }
        let api = node.api()?;
        if until_available(async || Ok(api.sdk().cluster().await?)).await.is_ok() {
            return cluster::wait_until_replicated(&api).await;
        }
        complain(&format!(
            "warning: the node has not found its cluster, and keeps trying. Check that port {} is open, for TCP and UDP.\n  \
            If the whole cluster was lost, go on with 'xcron cluster init --from-backup' (doc/backup.md).",
            cluster.port.saturating_add(PEER_PORT_OFFSET)
        ));
        Ok(())
    })
}

/// A certificate for the hosts in `public_url`.
fn certificate(directory: &Path) -> anyhow::Result<String> {
    let read = |name| {
        let path = directory.join(name);
        text_file::read(&path, Comments::Trailing).with_context(|| format!("cannot read {}", path.display()))
    };
    config::check_file(&directory.join(SETTINGS)).map_err(|error| usage(error.to_string()))?;
    let settings: toml::Table = toml::from_str(&read(SETTINGS)?)?;
    let text = |key| settings.get(key).and_then(toml::Value::as_str).unwrap_or_default();
    let own = format!("https://{}", text("peer_advertise"));
    let hosts = text("public_url").split(',').chain([&*own]).filter_map(|url| {
        Some(
            url::Url::parse(url)
                .ok()?
                .host_str()?
                .trim_matches(['[', ']'])
                .to_owned(),
        )
    });
    // nginx can verify only a name, and only one for all nodes.
    let hosts: std::collections::BTreeSet<_> = hosts.chain(["xcron".to_owned()]).collect();
    certificates::issue(
        &read(AUTHORITY_KEY_FILE)?,
        &read("node.key")?,
        hosts.into_iter().collect(),
    )
}

/// The key stays, so that the node never sees a pair that does not match.
fn renew(directory: &Path) -> anyhow::Result<()> {
    let (text, path) = (certificate(directory)?, directory.join("node.pem"));
    let file = tempfile::NamedTempFile::new_in(directory)?;
    std::fs::write(&file, text)?;
    file.as_file()
        .set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(print(&format!(
        "renewed {} for {} days; the node reads it by itself\n",
        path.display(),
        certificates::NODE_DAYS
    ))?)
}

async fn until_available<T>(call: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 0..POLLS_MAX {
        match call().await {
            Err(error) if Exit::of_error(&error) == Exit::Unavailable => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
    call().await
}

struct NewNode {
    files: NewFiles,
    url: String,
}

impl NewNode {
    fn write(machine: &Machine, cluster: &JoinFile) -> anyhow::Result<Self> {
        let own = cluster.find_self(machine.host.as_ref())?;
        let mut files = NewFiles::begin(&machine.directory, &machine.data)?;
        let settings = files.write(
            SETTINGS,
            Readers::Node,
            &cluster.settings(
                &own,
                machine.zone.as_deref().unwrap_or_default(),
                &files.directory,
                &files.data,
            ),
        )?;
        for port in [cluster.port, cluster.port.saturating_add(PEER_PORT_OFFSET)] {
            std::net::TcpListener::bind((own.1, port))
                .with_context(|| format!("cannot listen on port {port} of {}", own.0))?;
        }
        files.write(
            "node.env",
            Readers::All,
            &variables([("XCRON_CONFIG", &*settings.to_string_lossy())]),
        )?;
        files.write("secret", Readers::Node, &cluster.secret)?;
        files.write("ca.pem", Readers::All, &cluster.authority)?;
        files.write(AUTHORITY_KEY_FILE, Readers::Operator, &cluster.authority_key)?;
        files.write("node.key", Readers::Node, &certificates::new_key()?)?;
        files.write("node.pem", Readers::All, &certificate(&files.directory)?)?;
        Ok(Self {
            files,
            url: cluster.url(&own.0),
        })
    }

    fn profile(&self, token: String) -> Profile {
        Profile {
            api: self.url.clone(),
            token: Some(token),
            ca_file: Some(self.files.directory.join("ca.pem")),
        }
    }

    fn api(&self) -> anyhow::Result<Api> {
        Online::default().connect(
            self.profile(operator_token(&self.files.directory.join("secret"))?),
            None,
        )
    }

    /// The zones of the cluster's nodes, from the first host that responds.
    async fn zones_of_others(&self, cluster: &JoinFile) -> Vec<String> {
        for api in cluster.hosts.iter().map(|host| cluster.url(host)) {
            let profile = Profile {
                api,
                ..self.profile(cluster.token.clone())
            };
            if let Ok(api) = Online::default().connect(profile, None)
                && let Ok(Ok(status)) = tokio::time::timeout(ZONES_DEADLINE, api.sdk().cluster()).await
            {
                return status.nodes.into_iter().map(|node| node.zone).collect();
            }
        }
        vec![cluster.first_zone.clone()]
    }

    /// Runs the node just long enough to found the cluster and to make its first tokens.
    async fn found(&mut self, cluster: &mut JoinFile) -> anyhow::Result<()> {
        let (api, mut log, (user, group)) = (self.api()?, tempfile::tempfile()?, self.files.owner);
        let mut node = Command::new(std::env::current_exe()?)
            .args(["serve", "--until-stdin-ends", "--log-filter", "error", "--config"])
            .arg(self.files.directory.join(SETTINGS))
            .env_clear()
            .uid(user)
            .gid(group)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log.try_clone()?)
            .spawn()
            .context("cannot start the node")?;
        let token = async |name: &str| {
            let new = NewToken {
                name: name.to_owned(),
                scope: Scope::Admin,
                namespace: None,
                expires_in: None,
            };
            until_available(async || Ok(api.sdk().create_token(&new).await?.token)).await
        };
        let founded = async {
            until_available(async || Ok(api.sdk().init_cluster().await?)).await?;
            until_available(async || Ok(api.sdk().list_tokens().await?)).await?;
            cluster.token = token("admin").await?;
            if cluster.backup_key.is_some() {
                cluster.backup.insert("XCRON_TOKEN".to_owned(), token("backup").await?);
                // A follower that never starts is then a problem in the status.
                until_available(async || backup::expect(api.sdk(), true).await).await?;
            }
            anyhow::Ok(())
        };
        let founded = tokio::select! {
            founded = founded => founded,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };
        // This closes its standard input.
        node.wait()?;
        self.files.own_data();
        let mut said = String::new();
        log.rewind().and_then(|()| log.read_to_string(&mut said))?;
        founded.with_context(|| format!("{said}the cluster was not founded, and nothing was changed"))
    }

    /// Writes the rest. Returns whether systemd runs the node.
    fn start(&mut self, cluster: &JoinFile, follows: bool) -> anyhow::Result<bool> {
        let directory = self.files.directory.display().to_string();
        if let Some(key) = &cluster.backup_key {
            self.files.write("backup.key", Readers::Node, key)?;
            let own = [
                ("XCRON_API", &*self.url),
                ("XCRON_CA_FILE", &format!("{directory}/ca.pem")),
            ];
            self.files.write(
                "follow.env",
                Readers::Operator,
                &variables(
                    cluster
                        .backup
                        .iter()
                        .map(|(name, value)| (&**name, &**value))
                        .chain(own),
                ),
            )?;
        }
        let flag = Profiles::read()?.add_new("production", self.profile(cluster.token.clone()))?;
        self.files.keep()?;
        print(&format!(
            "this node is {}, with its settings in {directory}/{SETTINGS}\nclients must trust {directory}/ca.pem; 'xcron cluster status{flag}' shows the cluster\n",
            self.url
        ))?;
        let systemctl = |arguments: &[&str]| {
            Command::new("systemctl")
                .args(arguments)
                .output()
                .is_ok_and(|output| output.status.success())
        };
        if directory != DIRECTORY || !Path::new("/run/systemd/system").exists() || !systemctl(&["cat", "xcron"]) {
            print(&format!(
                "start the node: xcron serve --config {directory}/{SETTINGS}\n"
            ))?;
            if follows {
                print(&format!(
                    "and its backup: (set -a; . {directory}/follow.env; xcron backup follow \"${LOCATION}\" --key-file {directory}/backup.key)\n"
                ))?;
            }
            return Ok(false);
        }
        for unit in std::iter::once("xcron").chain(follows.then_some("xcron-follow")) {
            ensure!(
                systemctl(&["enable", "--now", unit]),
                "the files are in place, but {unit} did not start: see 'journalctl -u {unit}'"
            );
            print(&format!("started {unit}.service\n"))?;
        }
        Ok(true)
    }
}
