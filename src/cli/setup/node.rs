//! Installs a node on this machine: writes its files, and starts it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io::{Read, Seek};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::json;

use crate::backup::key_file::NONE;
use crate::exit::usage;
use crate::installed::{DIRECTORY, SETTINGS, variables};
use crate::online::{Api, Online, operator_token};
use crate::output::Format;
use crate::profile::{Profile, Profiles};
use crate::setup::alerting::Alerting;
use crate::setup::files::{NewFiles, Readers};
use crate::setup::join_file::{HEADER_KEYS_FILE, JoinFile, LOCATION, OwnNode, PEER_PORT_OFFSET, parse_host};
use crate::setup::retry::retry_while_unavailable;
use crate::setup::tokens::new_admin_token;
use crate::setup::{certificates, zone};
use xcron_backup::follow;
use xcron_server::config::{self, AUTHORITY_KEY_FILE};
use xcron_types::text_file::{self, Comments};

/// The name under which the cluster's URL and admin token are saved as a profile of the CLI.
pub(super) const PROFILE_NAME: &str = "production";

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
    #[command(flatten)]
    pub format: Format,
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

/// Issues this node's TLS certificate, in PEM, for the hosts in `public_url` and `peer_advertise`.
fn issue_certificate(directory: &Path) -> anyhow::Result<String> {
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
pub(super) fn renew(directory: &Path, format: Format) -> anyhow::Result<()> {
    let pem = issue_certificate(directory)?;
    let path = directory.join("node.pem");

    let temporary = tempfile::NamedTempFile::new_in(directory)?;
    std::fs::write(&temporary, pem)?;
    temporary.as_file().set_permissions(Permissions::from_mode(0o644))?;
    temporary.as_file().sync_all()?;
    temporary.persist(&path)?;

    let days = certificates::NODE_DAYS;
    let text = format!(
        "renewed {} for {days} days; the node reads it by itself\n",
        path.display()
    );
    format.result(&text, &json!({ "certificate": path.to_string_lossy(), "days": days }))
}

/// The services to start on a newly installed machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Services {
    NodeOnly,
    /// The node and the continuous backup, `xcron backup follow`.
    NodeAndBackup,
}

pub(super) struct NewNode {
    pub files: NewFiles,
    pub uses_systemd: bool,
    url: String,
    format: Format,
}

impl NewNode {
    /// Writes the new node's settings, keys and certificates, and checks that its ports are free. An error drops
    /// `files`, which removes everything written so far.
    pub(super) fn install(
        machine: &Machine,
        join_file: &JoinFile,
        own_node: &OwnNode,
        mut files: NewFiles,
    ) -> anyhow::Result<Self> {
        let zone = machine.zone.as_deref().unwrap_or_default();
        let text = join_file.node_settings(own_node, zone, &files.directory, &files.data);
        let settings_path = files.write(SETTINGS, Readers::Node, &text)?;

        // Look for problems now, while a failure still undoes everything.
        check_settings(&settings_path)?;
        check_ports_are_free(own_node, join_file.port)?;

        let environment = variables([("XCRON_CONFIG", &*settings_path.to_string_lossy())]);
        files.write("node.env", Readers::All, &environment)?;
        write_keys_and_certificates(&mut files, join_file)?;

        Ok(Self {
            files,
            uses_systemd: machine.uses_systemd(),
            url: join_file.url(&own_node.host),
            format: machine.format,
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
    ///
    /// If this fails, dropping `self` deletes all the node's files, so that the machine is left unchanged.
    pub(super) async fn initialise_cluster(
        &mut self,
        join_file: &mut JoinFile,
        alerting: &Alerting,
    ) -> anyhow::Result<()> {
        let api = self.api()?;
        let mut error_log = tempfile::tempfile()?;
        let mut node_process = self.spawn_temporary_node(&error_log)?;

        let result = tokio::select! {
            result = bootstrap(&api, join_file, alerting) => result,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };

        stop_temporary_node(&mut node_process)?;
        // The node has written to its data directory. If the setup fails, those files must be deleted too.
        self.files.include_data_in_rollback();

        // The node's own error messages may explain a failure, so show them first.
        let node_errors = read_from_start(&mut error_log)?;
        result.with_context(|| format!("{node_errors}the cluster was not founded, and nothing was changed"))
    }

    /// Starts the node as a child process, which logs its errors to `error_log` and exits when its standard input is
    /// closed.
    fn spawn_temporary_node(&self, error_log: &File) -> anyhow::Result<Child> {
        let (user, group) = self.files.owner;
        Command::new(std::env::current_exe()?)
            .args(["serve", "--until-stdin-ends", "--log-filter", "error", "--config"])
            .arg(self.files.directory.join(SETTINGS))
            .env_clear()
            .uid(user)
            .gid(group)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(error_log.try_clone()?)
            .spawn()
            .context("cannot start the node")
    }

    /// Writes the node's remaining files, and makes the installation permanent. Then starts `services` through systemd,
    /// or prints the commands that start them.
    pub(super) fn commit_and_start(&mut self, join_file: &JoinFile, services: Services) -> anyhow::Result<()> {
        let directory = self.files.directory.display().to_string();
        self.write_backup_files(join_file, &directory)?;

        // Save the URL and the token as a profile of the CLI. `profile_flag` selects that profile in later commands, as
        // in ` --profile production`. It is empty if the CLI now uses this profile by default.
        let profile = self.profile(join_file.token.clone());
        let profile_flag = Profiles::read()?.add_new(PROFILE_NAME, profile)?;

        // From here on, a failure no longer removes the files.
        self.files.keep(self.format)?;
        self.format.text(&format!(
            "this node is {}, with its settings in {directory}/{SETTINGS}\nclients must trust {directory}/ca.pem; 'xcron cluster status{profile_flag}' shows the cluster\n",
            self.url
        ))?;

        if !self.uses_systemd {
            return print_start_commands(&directory, join_file, services, self.format);
        }

        start_unit("xcron", self.format)?;
        if services == Services::NodeAndBackup {
            // This unit is the backup service.
            start_unit("xcron-follow", self.format)?;
        }
        Ok(())
    }

    /// Writes the key and the environment file of the backup service, `xcron backup follow`, if the cluster has a
    /// backup. `directory` is the node's settings directory.
    fn write_backup_files(&mut self, join_file: &JoinFile, directory: &str) -> anyhow::Result<()> {
        if !join_file.has_backup() {
            return Ok(());
        }
        if let Some(key) = &join_file.backup_key {
            self.files.write("backup.key", Readers::Node, key)?;
        }

        let ca_file = format!("{directory}/ca.pem");
        let node_variables = [("XCRON_API", self.url.as_str()), ("XCRON_CA_FILE", ca_file.as_str())];
        let cluster_variables = join_file
            .backup
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let environment = variables(cluster_variables.chain(node_variables));
        self.files.write("follow.env", Readers::Operator, &environment)?;
        Ok(())
    }
}

/// Prints the shell commands that start `services` without systemd. `directory` is the node's settings directory.
fn print_start_commands(
    directory: &str,
    join_file: &JoinFile,
    services: Services,
    format: Format,
) -> anyhow::Result<()> {
    format.text(&format!(
        "start the node: xcron serve --config {directory}/{SETTINGS}\n"
    ))?;
    if services == Services::NodeAndBackup {
        let key_file = match join_file.backup_key {
            Some(_) => format!("{directory}/backup.key"),
            None => NONE.to_owned(),
        };
        // `${LOCATION}` prints as `$BACKUP_LOCATION`, a shell variable that `follow.env` sets.
        format.text(&format!(
            "and its backup: (set -a; . {directory}/follow.env; xcron backup follow \"${LOCATION}\" --key-file {key_file})\n"
        ))?;
    }
    Ok(())
}

/// Checks that the settings file is valid, and that the files which it names for callbacks are usable on this machine.
fn check_settings(settings_path: &Path) -> anyhow::Result<()> {
    let config = config::load_file(settings_path).map_err(|error| usage(error.to_string()))?;

    // An empty path means that the setting is not set.
    let callbacks_need_files = config.fire.ca_file != Path::new("") || config.fire.credentials_file != Path::new("");
    if callbacks_need_files {
        xcron_server::node::check_outbound(&config).map_err(|error| {
            usage(format!(
                "{error}. The cluster's settings name this file: copy it to this machine first"
            ))
        })?;
    }
    Ok(())
}

/// Checks that the node can listen on `api_port` and on the port for traffic between nodes.
fn check_ports_are_free(own_node: &OwnNode, api_port: u16) -> anyhow::Result<()> {
    let peer_port = api_port.saturating_add(PEER_PORT_OFFSET);
    for port in [api_port, peer_port] {
        std::net::TcpListener::bind((own_node.address, port))
            .with_context(|| format!("cannot listen on port {port} of {}", own_node.host))?;
    }
    Ok(())
}

/// Writes the cluster's shared keys and certificate authority, and a new TLS key and certificate for this node.
fn write_keys_and_certificates(files: &mut NewFiles, join_file: &JoinFile) -> anyhow::Result<()> {
    files.write("secret", Readers::Node, &join_file.secret)?;
    // These optional keys encrypt the secret HTTP headers of stored tasks.
    if let Some(keys) = &join_file.header_keys {
        files.write(HEADER_KEYS_FILE, Readers::Node, keys)?;
    }

    files.write("ca.pem", Readers::All, &join_file.authority)?;
    files.write(AUTHORITY_KEY_FILE, Readers::Operator, &join_file.authority_key)?;
    files.write("node.key", Readers::Node, &certificates::new_key()?)?;

    // The certificate comes last, because issuing it reads the authority's key and `node.key` from their files.
    let certificate = issue_certificate(&files.directory)?;
    files.write("node.pem", Readers::All, &certificate)?;
    Ok(())
}

/// Stops a node that runs with `--until-stdin-ends` by closing its standard input, and waits until it has exited.
fn stop_temporary_node(node: &mut Child) -> std::io::Result<()> {
    drop(node.stdin.take());
    node.wait()?;
    Ok(())
}

fn read_from_start(file: &mut File) -> std::io::Result<String> {
    let mut text = String::new();
    file.rewind()?;
    file.read_to_string(&mut text)?;
    Ok(text)
}

/// Initialises the cluster of a newly started node, and stores its first tokens in the join file.
async fn bootstrap(api: &Api, join_file: &mut JoinFile, alerting: &Alerting) -> anyhow::Result<()> {
    retry_while_unavailable(async || Ok(api.sdk().init_cluster().await?)).await?;

    // A new cluster needs a moment before it can handle token requests. Poll with a read, whose failure
    // leaves nothing to undo.
    retry_while_unavailable(async || Ok(api.sdk().list_tokens().await?)).await?;
    join_file.token = new_admin_token(api, "admin").await?;

    retry_while_unavailable(async || alerting.set_up_chat_alerts(api).await).await?;

    if join_file.has_backup() {
        let backup_environment = &mut join_file.backup;
        add_backup_token(api, backup_environment).await?;
        announce_continuous_backup(api).await?;
    }
    Ok(())
}

/// Creates an API token for the backup service, and adds it to that service's environment variables.
async fn add_backup_token(api: &Api, environment: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    let token = new_admin_token(api, "backup").await?;
    environment.insert("XCRON_TOKEN".to_owned(), token);
    Ok(())
}

/// Tells the cluster to expect a continuous backup, so that it reports a problem if the backup service never starts.
async fn announce_continuous_backup(api: &Api) -> anyhow::Result<()> {
    let is_backup_expected = true;
    retry_while_unavailable(async || follow::expect(api.sdk(), is_backup_expected).await).await
}

fn start_unit(unit: &str, format: Format) -> anyhow::Result<()> {
    ensure!(
        systemctl(&["enable", "--now", unit]),
        "the files are in place, but {unit} did not start: see 'journalctl -u {unit}'"
    );
    format.text(&format!("started {unit}.service\n"))?;
    Ok(())
}
