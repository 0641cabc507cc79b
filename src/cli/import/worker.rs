//! `xcron import --from crontab --worker FILE`: the worker's file for the commands of a crontab, and what the user does next.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Serialize;
use url::{Host, Url};

use crate::exit::{CliError, Exit, usage};
use crate::import::found::{Command, Found, SIGNED_WITH};
use crate::online::Api;
use crate::worker::config::{Config, DEFAULT_CONCURRENCY, DEFAULT_LISTEN};
use xcron_types::limits::WORKER_RUNS_MAX;
use xcron_types::text::shell_word;
use xcron_types::text_file::{self, Comments};

const HEADING: &str = "# The jobs of 'xcron worker', imported from a crontab.\n";

/// The file that is about to be written.
pub(super) struct WorkerFile {
    path: PathBuf,
    text: String,
    /// The file of a previous import.
    previous: Option<String>,
    /// The command that gets the secret, if the cluster would not give it to this user.
    secret_command: Option<String>,
}

#[derive(Serialize)]
struct Settings<'a> {
    listen: SocketAddr,
    origins: [String; 1],
    ca_file: Option<PathBuf>,
    secret: Option<String>,
    secret_file: Option<PathBuf>,
    user: Option<&'a str>,
    concurrency: usize,
    jobs: BTreeMap<&'a str, &'a Command>,
}

/// The URL at which the nodes reach the worker.
pub(super) fn url(to: Option<&str>, api: &Api) -> anyhow::Result<String> {
    if let Some(to) = to {
        return listen_address(to).map(|_| to.to_owned());
    }
    let is_local = Url::parse(api.url())?.host().is_some_and(|host| match host {
        Host::Ipv4(ip) => ip.is_loopback(),
        Host::Ipv6(ip) => ip.is_loopback(),
        Host::Domain(name) => name == "localhost",
    });
    if !is_local {
        return Err(usage(
            "--to is required: the URL at which the nodes reach the worker, such as http://10.0.0.7:8700/",
        ));
    }
    Ok(format!("http://{DEFAULT_LISTEN}/"))
}

fn listen_address(to: &str) -> anyhow::Result<SocketAddr> {
    let invalid = || usage("--to must be the worker's URL, such as http://10.0.0.7:8700/");
    let url = Url::parse(to).map_err(|_| invalid())?;
    let port = url.port_or_known_default().ok_or_else(invalid)?;
    Ok(match url.host().ok_or_else(invalid)? {
        // The worker speaks no TLS, so this is a proxy in front of it.
        _ if url.scheme() == "https" => DEFAULT_LISTEN,
        Host::Ipv4(ip) => (ip, port).into(),
        Host::Ipv6(ip) => (ip, port).into(),
        Host::Domain("localhost") => (Ipv4Addr::LOCALHOST, port).into(),
        Host::Domain(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
    })
}

/// The text of the file, if an import has written it. Another file is an error.
fn previous(path: &Path) -> anyhow::Result<Option<String>> {
    let name = path.display();
    match text_file::read(path, Comments::Trailing) {
        Ok(text) if text.starts_with(HEADING) => Ok(Some(text)),
        Ok(_) => Err(CliError::new(
            Exit::Conflict,
            format!(
                "{name} exists with other content: it lacks the first line of an imported file; nothing was changed"
            ),
        )
        .next("pass another file to --worker, and merge its jobs by hand")
        .into()),
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause).context(format!("cannot read {name}")),
    }
}

/// The command of each job in the file of a previous import. [`WorkerFile::prepare`] reports a file that cannot be read.
pub(super) fn shells(path: &Path) -> BTreeMap<String, String> {
    let file: Option<toml::Table> = previous(path).ok().flatten().and_then(|text| text.parse().ok());
    let jobs = file.iter().filter_map(|file| file.get("jobs")?.as_table()).flatten();
    jobs.filter_map(|(id, job)| Some((id.clone(), job.get("shell")?.as_str()?.to_owned())))
        .collect()
}

/// All jobs of a file run as one user. A crontab without a user column does not say whose it is.
fn check_user(previous: &str, new: &Settings<'_>) -> anyhow::Result<()> {
    let Ok(old) = previous.parse::<toml::Table>() else {
        return Ok(());
    };
    let is_same_crontab = old
        .get("jobs")
        .is_some_and(|jobs| new.jobs.keys().any(|id| jobs.get(id).is_some()));
    let why = match (old.get("user").and_then(toml::Value::as_str), new.user) {
        (Some(old), Some(new)) if old != new => format!("they run as {new}, but its jobs as {old}"),
        (None, Some(new)) if !is_same_crontab => {
            format!("they run as {new}, but it has no `user`: set that if it is the same")
        }
        (Some(old), None) if !is_same_crontab => {
            format!("they name no user, and would run as {old}: add a user column if that is meant")
        }
        (None, None) if !is_same_crontab => {
            crate::complain("note: these lines will run as the same user as the other jobs of the worker's file");
            return Ok(());
        }
        _ => return Ok(()),
    };
    Err(CliError::new(Exit::Conflict, format!("{why}; nothing was changed"))
        .next("for another user, pass another file to --worker, and another port in --to")
        .into())
}

/// Sets these commands, and keeps all other settings and jobs.
fn with_jobs(text: &str, commands: &BTreeMap<&str, &Command>) -> anyhow::Result<String> {
    fn table<'t>(parent: &'t mut toml::Table, name: &str) -> anyhow::Result<&'t mut toml::Table> {
        let entry = parent.entry(name).or_insert_with(|| toml::Table::new().into());
        entry
            .as_table_mut()
            .with_context(|| format!("`{name}` must be a table"))
    }
    // The library's own text quotes the line, which may hold the secret.
    let old: toml::Table = text
        .parse()
        .map_err(|error: toml::de::Error| anyhow::anyhow!("{}", error.message()))?;
    let mut new = old.clone();
    for (id, command) in commands {
        let job = table(table(&mut new, "jobs")?, id)?;
        // Without HOME, the crontab says nothing of the directory.
        let is_kept = |name: &str| name == "directory" && command.directory == "~" && job.contains_key(name);
        let mut fields = toml::Table::try_from(command)?;
        fields.retain(|name, _| !is_kept(name));
        job.extend(fields);
    }
    Ok(if new == old {
        text.to_owned()
    } else {
        format!("{HEADING}{}", toml::to_string(&new)?)
    })
}

impl WorkerFile {
    /// Fails if the worker would refuse the file, or if one that no import wrote is in its place.
    pub(super) async fn prepare(path: &Path, to: &str, found: &Found, api: &Api) -> anyhow::Result<Self> {
        let secret = match api.lookup().get_secret(SIGNED_WITH).await.map_err(anyhow::Error::new) {
            Ok(response) => Some(response.secrets.join(" ")),
            Err(error) if Exit::of_error(&error) == Exit::Unauthorised => None,
            Err(error) => return Err(error),
        };
        let commands = (found.jobs.iter()).filter_map(|job| Some((job.id.as_str(), found.commands.get(&job.id)?)));
        let mut settings = Settings {
            listen: listen_address(to)?,
            origins: [Url::parse(api.url())?.origin().ascii_serialization()],
            ca_file: api.ca_file().map(std::path::absolute).transpose()?,
            // Any secret will do to check the rest.
            secret: Some("whsec_AAAA".to_owned()),
            secret_file: None,
            user: found.user.as_deref(),
            // cron has no limit, and all lines may be due at once.
            concurrency: found.jobs.len().clamp(DEFAULT_CONCURRENCY, WORKER_RUNS_MAX),
            jobs: commands.collect(),
        };
        Config::parse(path, &toml::to_string(&settings)?, &|_| None).context("the worker could not run these jobs")?;
        let secret_file = path.with_extension("secret");
        settings.secret_file = secret_file.file_name().filter(|_| secret.is_none()).map(PathBuf::from);
        let mut secret_command = None;
        if secret.is_none() {
            // A token that is not an admin's may have a namespace of its own.
            let own = api.lookup().whoami().await.ok().and_then(|token| token.namespace);
            let namespace = api.told_namespace().map(str::to_owned).or(own);
            let flag = namespace.map_or(String::new(), |name| format!(" --namespace {name}"));
            let file = shell_word(&secret_file.to_string_lossy());
            secret_command = Some(format!("(umask 077; xcron secret {SIGNED_WITH}{flag} > {file})"));
        }
        settings.secret = secret;
        let previous = previous(path)?;
        let text = match &previous {
            Some(previous) => {
                check_user(previous, &settings)
                    .with_context(|| format!("cannot add these lines to {}", path.display()))?;
                with_jobs(previous, &settings.jobs).with_context(|| format!("cannot update {}", path.display()))?
            }
            None => format!("{HEADING}{}", toml::to_string(&settings)?),
        };
        Ok(Self {
            path: path.to_owned(),
            text,
            previous,
            secret_command,
        })
    }

    /// Only its owner can read the file: it has the secret.
    pub(super) fn write(&self) -> anyhow::Result<()> {
        let write = |path: &Path, text: &str| {
            let mut draft = tempfile::NamedTempFile::new_in(self.path.parent().unwrap_or(Path::new(".")))?;
            draft.write_all(text.as_bytes())?;
            draft.as_file().sync_all()?;
            // The worker's user may own it by now.
            if let Ok(old) = fs::metadata(&self.path) {
                std::os::unix::fs::fchown(draft.as_file(), Some(old.uid()), Some(old.gid()))?;
                draft.as_file().set_permissions(old.permissions())?;
            }
            anyhow::Ok(draft.persist(path).map(drop)?)
        };
        let written = match &self.previous {
            Some(previous) if *previous == self.text => Ok(()),
            Some(previous) => write(&self.backup(), previous).and_then(|()| write(&self.path, &self.text)),
            None => write(&self.path, &self.text),
        };
        written.with_context(|| format!("cannot write {}", self.path.display()))
    }

    fn backup(&self) -> PathBuf {
        self.path.with_added_extension("bak")
    }

    pub(super) fn next_steps(&self) -> String {
        let path = self.path.to_string_lossy();
        if self.previous.as_ref().is_some_and(|previous| *previous != self.text) {
            let backup = self.backup();
            return format!(
                "updated {path}; {} has its last version, with any comments. Next: send SIGHUP to the worker\n",
                backup.display()
            );
        }
        let secret =
            (self.secret_command.as_ref()).map(|command| format!("get the secret with an admin token: {command}"));
        let steps = secret.into_iter().chain([
            format!("add the other nodes, if any, to `origins` in {path}"),
            format!(
                "start the worker as the crontab's user: xcron worker --config {}",
                shell_word(&path)
            ),
            "remove the imported lines from the crontab, or they will run twice".to_owned(),
        ]);
        let line = |text, (index, step): (usize, String)| format!("{text}  {}. {step}\n", index + 1);
        steps.enumerate().fold(format!("wrote {path}; next:\n"), line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worker_listens_where_the_nodes_send() {
        for (to, address) in [
            ("http://10.0.0.7:9000/x", "10.0.0.7:9000"),
            ("http://localhost:9000", "127.0.0.1:9000"),
            ("http://batch.internal", "0.0.0.0:80"),
            ("https://batch.example", "127.0.0.1:8700"),
        ] {
            assert_eq!(listen_address(to).expect(to).to_string(), address);
        }
        assert!(listen_address("10.0.0.7:8700").is_err());
    }

    #[test]
    fn the_lines_of_another_or_an_unknown_user_do_not_join_a_file() {
        let joins = |previous, user| {
            let new = Settings {
                listen: DEFAULT_LISTEN,
                origins: [String::new()],
                ca_file: None,
                secret: None,
                secret_file: None,
                user,
                concurrency: 1,
                jobs: BTreeMap::new(),
            };
            check_user(previous, &new).is_ok()
        };
        assert_eq!(
            [Some("root"), Some("www-data"), None].map(|user| joins("user = 'root'", user)),
            [true, false, false]
        );
        assert!(!joins("", Some("www-data")));
    }
}
