//! Installs a node on this machine: writes its files, and starts it.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io::{Read, Seek};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::exit::{Exit, usage};
use crate::installed::{DIRECTORY, SETTINGS, variables};
use crate::online::{Api, Online, operator_token};
use crate::print;
use crate::profile::{Profile, Profiles};
use crate::setup::alerting::Alerting;
use crate::setup::files::{NewFiles, Readers};
use crate::setup::join_file::{HEADER_KEYS_FILE, JoinFile, LOCATION, OwnNode, PEER_PORT_OFFSET, parse_host};
use crate::setup::{certificates, zone};
use xcron_backup::follow;
use xcron_server::config::{self, AUTHORITY_KEY_FILE};
use xcron_types::text_file::{self, Comments};
use xcron_types::tokens::{NewToken, Scope};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS_MAX: u32 = 80;

#[derive(Debug, clap::Args)]
pub(super) struct Machine {
    /// This machine's name or IP address [default: the one of the cluster's hosts that it has]
    #[arg(long, value_parser = parse_host)]
    pub host: Option<String>,
    /// This machine's failure domain, such as a rack or site; with three zones, the cluster survives the loss of one
    #[arg(long, value_name = "NAME", value_parser = zone::parse)]
    pub zone: Option<String>,
    /// Where the settings and keys go; with another directory, systemd is not used
    #[arg(long, value_name = "DIR", default_value = DIRECTORY)]
    pub directory: PathBuf,
    /// The empty data directory; the node runs as its owner
    #[arg(long, value_name = "DIR", default_value = "/var/lib/xcron")]
    pub data: PathBuf,
}

impl Machine {
    pub(super) fn uses_systemd(&self) -> bool {
        let is_default = self
            .directory
            .canonicalize()
            .is_ok_and(|path| path == Path::new(DIRECTORY));
        is_default && Path::new("/run/systemd/system").exists() && systemctl(&["cat", "xcron"])
    }
}

pub(super) fn systemctl(arguments: &[&str]) -> bool {
    Command::new("systemctl")
        .args(arguments)
        .output()
        .is_ok_and(|output| output.status.success())
}

pub(super) async fn new_admin_token(api: &Api, name: &str) -> anyhow::Result<String> {
    let new = NewToken {
        name: name.to_owned(),
        scope: Scope::Admin,
        namespace: None,
        expires_in: None,
    };
    until_available(async || Ok(api.sdk().create_token(&new).await?.token)).await
}

/// Issues this node's TLS certificate, in PEM, for the hosts in `public_url` and `peer_advertise`.
fn certificate(directory: &Path) -> anyhow::Result<String> {
    config::check_file(&directory.join(SETTINGS)).map_err(|error| usage(error.to_string()))?;
    let settings: toml::Table = toml::from_str(&read_text(directory, SETTINGS)?)?;
    let setting = |key| settings.get(key).and_then(toml::Value::as_str).unwrap_or_default();

    let mut hosts: BTreeSet<_> = setting("public_url").split(',').filter_map(host_of_url).collect();
    hosts.extend(host_of_url(&format!("https://{}", setting("peer_advertise"))));
    // Add the shared name `xcron`, because nginx verifies all upstream nodes against a single DNS name.
    hosts.insert("xcron".to_owned());

    let authority_key = read_text(directory, AUTHORITY_KEY_FILE)?;
    let node_key = read_text(directory, "node.key")?;
    certificates::issue(&authority_key, &node_key, hosts.into_iter().collect())
}

/// Returns a URL's host, without the brackets around an IPv6 address.
fn host_of_url(url: &str) -> Option<String> {
    let url = url::Url::parse(url).ok()?;
    Some(url.host_str()?.trim_matches(['[', ']']).to_owned())
}

pub(super) fn read_text(directory: &Path, name: &str) -> anyhow::Result<String> {
    let path = directory.join(name);
    text_file::read(&path, Comments::Trailing).with_context(|| format!("cannot read {}", path.display()))
}

/// Replaces the node's certificate atomically. The private key is reused, so that the running node never reads a
/// certificate and a key that do not match.
pub(super) fn renew(directory: &Path) -> anyhow::Result<()> {
    let pem = certificate(directory)?;
    let path = directory.join("node.pem");

    let draft = tempfile::NamedTempFile::new_in(directory)?;
    std::fs::write(&draft, pem)?;
    draft.as_file().set_permissions(Permissions::from_mode(0o644))?;
    draft.as_file().sync_all()?;
    draft.persist(&path)?;

    print(&format!(
        "renewed {} for {} days; the node reads it by itself\n",
        path.display(),
        certificates::NODE_DAYS
    ))?;
    Ok(())
}

pub(super) async fn until_available<T>(call: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 0..POLLS_MAX {
        match call().await {
            Err(error) if Exit::of_error(&error) == Exit::Unavailable => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
    call().await
}

pub(super) struct NewNode {
    pub files: NewFiles,
    pub uses_systemd: bool,
    url: String,
}

impl NewNode {
    /// Writes the new node's settings, keys and certificates, and checks that its ports are free. An error drops
    /// `files`, which removes everything written so far.
    pub(super) fn write(
        machine: &Machine,
        join_file: &JoinFile,
        own_node: &OwnNode,
        mut files: NewFiles,
    ) -> anyhow::Result<Self> {
        let zone = machine.zone.as_deref().unwrap_or_default();
        let text = join_file.node_settings(own_node, zone, &files.directory, &files.data);
        let settings_path = files.write(SETTINGS, Readers::Node, &text)?;

        let config = config::load_file(&settings_path).map_err(|error| usage(error.to_string()))?;
        let callbacks_need_files =
            config.fire.ca_file != Path::new("") || config.fire.credentials_file != Path::new("");
        if callbacks_need_files {
            xcron_server::node::check_outbound(&config).map_err(|error| {
                usage(format!(
                    "{error}. The cluster's settings name this file: copy it to this machine first"
                ))
            })?;
        }

        // Try the ports now, while a failure can still undo everything.
        for port in [join_file.port, join_file.port.saturating_add(PEER_PORT_OFFSET)] {
            std::net::TcpListener::bind((own_node.address, port))
                .with_context(|| format!("cannot listen on port {port} of {}", own_node.host))?;
        }

        let environment = variables([("XCRON_CONFIG", &*settings_path.to_string_lossy())]);
        files.write("node.env", Readers::All, &environment)?;
        files.write("secret", Readers::Node, &join_file.secret)?;
        if let Some(keys) = &join_file.header_keys {
            files.write(HEADER_KEYS_FILE, Readers::Node, keys)?;
        }

        files.write("ca.pem", Readers::All, &join_file.authority)?;
        files.write(AUTHORITY_KEY_FILE, Readers::Operator, &join_file.authority_key)?;
        files.write("node.key", Readers::Node, &certificates::new_key()?)?;
        files.write("node.pem", Readers::All, &certificate(&files.directory)?)?;

        Ok(Self {
            files,
            uses_systemd: machine.uses_systemd(),
            url: join_file.url(&own_node.host),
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

    /// Runs the node just long enough to initialise the cluster and create its first tokens.
    pub(super) async fn initialise_cluster(
        &mut self,
        join_file: &mut JoinFile,
        alerting: &Alerting,
    ) -> anyhow::Result<()> {
        let api = self.api()?;
        let mut log = tempfile::tempfile()?;
        let (user, group) = self.files.owner;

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

        let result = tokio::select! {
            result = bootstrap(&api, join_file, alerting) => result,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };

        // `wait` closes the node's standard input, which stops the node because of `--until-stdin-ends`.
        node.wait()?;
        self.files.include_data_in_rollback();

        let mut node_errors = String::new();
        log.rewind()?;
        log.read_to_string(&mut node_errors)?;
        result.with_context(|| format!("{node_errors}the cluster was not founded, and nothing was changed"))
    }

    /// Writes the node's remaining files, and starts the node through systemd or prints the command to start it. With
    /// `starts_backup`, does the same for the continuous backup (`xcron backup follow`).
    pub(super) fn start(&mut self, join_file: &JoinFile, starts_backup: bool) -> anyhow::Result<()> {
        let directory = self.files.directory.display().to_string();
        if let Some(key) = &join_file.backup_key {
            self.files.write("backup.key", Readers::Node, key)?;

            let ca_file = format!("{directory}/ca.pem");
            let local = [("XCRON_API", self.url.as_str()), ("XCRON_CA_FILE", ca_file.as_str())];
            let shared = join_file
                .backup
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str()));
            let environment = variables(shared.chain(local));
            self.files.write("follow.env", Readers::Operator, &environment)?;
        }

        // Save the URL and the token as a profile of the CLI. This returns the `--profile` flag that selects it, which
        // is empty if it has become the current profile.
        let profile_flag = Profiles::read()?.add_new("production", self.profile(join_file.token.clone()))?;
        // From here on, a failure no longer removes the files.
        self.files.keep()?;
        print(&format!(
            "this node is {}, with its settings in {directory}/{SETTINGS}\nclients must trust {directory}/ca.pem; 'xcron cluster status{profile_flag}' shows the cluster\n",
            self.url
        ))?;

        if !self.uses_systemd {
            print(&format!(
                "start the node: xcron serve --config {directory}/{SETTINGS}\n"
            ))?;
            if starts_backup {
                // `${LOCATION}` prints as `$BACKUP_LOCATION`, a shell variable that `follow.env` sets.
                print(&format!(
                    "and its backup: (set -a; . {directory}/follow.env; xcron backup follow \"${LOCATION}\" --key-file {directory}/backup.key)\n"
                ))?;
            }
            return Ok(());
        }

        start_unit("xcron")?;
        if starts_backup {
            start_unit("xcron-follow")?;
        }
        Ok(())
    }
}

/// Initialises the cluster of a newly started node, and stores its first tokens in the join file.
async fn bootstrap(api: &Api, join_file: &mut JoinFile, alerting: &Alerting) -> anyhow::Result<()> {
    until_available(async || Ok(api.sdk().init_cluster().await?)).await?;

    // Wait with a read until tokens are available, because creating one is not safe to repeat.
    until_available(async || Ok(api.sdk().list_tokens().await?)).await?;
    join_file.token = new_admin_token(api, "admin").await?;

    until_available(async || alerting.set_up_chat_alerts(api).await).await?;

    if join_file.backup_key.is_some() {
        let token = new_admin_token(api, "backup").await?;
        join_file.backup.insert("XCRON_TOKEN".to_owned(), token);
        // Announce the backup now, so that the cluster reports a problem if the backup service never starts.
        let expects_continuous_backup = true;
        until_available(async || follow::expect(api.sdk(), expects_continuous_backup).await).await?;
    }
    Ok(())
}

fn start_unit(unit: &str) -> anyhow::Result<()> {
    ensure!(
        systemctl(&["enable", "--now", unit]),
        "the files are in place, but {unit} did not start: see 'journalctl -u {unit}'"
    );
    print(&format!("started {unit}.service\n"))?;
    Ok(())
}
