//! `xcron import --from crontab --worker FILE`: writes a worker configuration with the crontab's commands, and lists
//! the user's next steps.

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
use xcron_types::limits::{LIVE_FIRES_MAX, WORKER_RUNS_MAX};
use xcron_types::text::shell_word;
use xcron_types::text_file::{self, Comments};

const HEADING: &str = "# The jobs of 'xcron worker', imported from a crontab.\n";

/// A worker configuration file that has been prepared but not written yet.
pub(super) struct WorkerFile {
    path: PathBuf,
    text: String,
    /// The file's current content, if an earlier import has written it.
    previous: Option<String>,
    /// The shell command with which an admin can fetch the signing secret. Set if the current token may not read it.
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
    /// Enough for all jobs to run at once, so that hung commands block no other line, as under cron.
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
        // The worker does not support TLS, so an HTTPS URL must belong to a proxy in front of it.
        _ if url.scheme() == "https" => DEFAULT_LISTEN,
        Host::Ipv4(ip) => (ip, port).into(),
        Host::Ipv6(ip) => (ip, port).into(),
        Host::Domain("localhost") => (Ipv4Addr::LOCALHOST, port).into(),
        Host::Domain(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
    })
}

/// Reads the worker file of an earlier import. Returns `None` if there is no file, and fails if no import wrote it.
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

/// Maps each job in the worker file of an earlier import to its shell command. Empty if the file cannot be read, which
/// [`WorkerFile::prepare`] reports.
pub(super) fn shells(path: &Path) -> BTreeMap<String, String> {
    let file: Option<toml::Table> = previous(path).ok().flatten().and_then(|text| text.parse().ok());
    let jobs = file.iter().filter_map(|file| file.get("jobs")?.as_table()).flatten();
    jobs.filter_map(|(id, job)| Some((id.clone(), job.get("shell")?.as_str()?.to_owned())))
        .collect()
}

/// Refuses to add jobs to an existing worker configuration (`previous`) whose jobs may belong to another Unix user,
/// because all jobs of a file run as one user. A crontab without a user column does not reveal its owner, so a known
/// and an unknown user are accepted together only if the old and new jobs share an id.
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

/// Returns the worker file `text` with these jobs added or updated. All other settings and jobs are kept.
fn with_jobs(text: &str, commands: &BTreeMap<&str, &Command>) -> anyhow::Result<String> {
    fn table<'t>(parent: &'t mut toml::Table, name: &str) -> anyhow::Result<&'t mut toml::Table> {
        let entry = parent.entry(name).or_insert_with(|| toml::Table::new().into());
        entry
            .as_table_mut()
            .with_context(|| format!("`{name}` must be a table"))
    }
    // Use only the error's message: its full text quotes the line, which may hold the secret.
    let old: toml::Table = text
        .parse()
        .map_err(|error: toml::de::Error| anyhow::anyhow!("{}", error.message()))?;
    let mut new = old.clone();
    for (id, command) in commands {
        let job = table(table(&mut new, "jobs")?, id)?;
        // The directory `~` is just the default for a crontab that sets no `HOME`, so it must not overwrite a
        // `directory` that the job already has in the file.
        let is_kept = |name: &str| name == "directory" && command.directory == "~" && job.contains_key(name);
        let mut fields = toml::Table::try_from(command)?;
        fields.retain(|name, _| !is_kept(name));
        // An existing job gains no `log_file`, because its owner may want to keep that log out of xcron.
        if !job.is_empty() && !job.contains_key("log_file") {
            fields.remove("log_file");
        }
        job.extend(fields);
    }
    Ok(if new == old {
        text.to_owned()
    } else {
        format!("{HEADING}{}", toml::to_string(&new)?)
    })
}

/// How many further commands can run at once because new tasks may overlap themselves.
fn overlapping_runs(found: &Found) -> usize {
    let policies = found.jobs.iter().filter_map(|job| job.task.get("overlap"));
    policies.filter(|policy| **policy == "allow").count() * (LIVE_FIRES_MAX - 1)
}

/// Returns a warning if the worker file `text` has outgrown its `concurrency`, which may be the user's own choice.
fn concurrency_warning(text: &str, found: &Found) -> Option<String> {
    let file: toml::Table = text.parse().ok()?;
    let allowed = match file.get("concurrency") {
        Some(value) => usize::try_from(value.as_integer()?).ok()?,
        None => DEFAULT_CONCURRENCY,
    };

    let needed = WORKER_RUNS_MAX.min(file.get("jobs")?.as_table()?.len() + overlapping_runs(found));
    (allowed < needed).then(|| {
        format!(
            "warning: raise the worker's `concurrency` from {allowed} to {needed}, or hung commands can block others"
        )
    })
}

impl WorkerFile {
    /// Builds the worker file without writing it. Fails if the worker would refuse the result, or if `path` is an
    /// existing file that no import wrote.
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
            // Use a placeholder secret for now, so that the other settings can be validated even if the real one is
            // unavailable.
            secret: Some("whsec_AAAA".to_owned()),
            secret_file: None,
            user: found.user.as_deref(),
            concurrency: (found.jobs.len() + overlapping_runs(found)).clamp(DEFAULT_CONCURRENCY, WORKER_RUNS_MAX),
            jobs: commands.collect(),
        };
        Config::parse(path, &toml::to_string(&settings)?, &|_| None).context("the worker could not run these jobs")?;
        let secret_file = path.with_extension("secret");
        settings.secret_file = secret_file.file_name().filter(|_| secret.is_none()).map(PathBuf::from);
        let mut secret_command = None;
        if secret.is_none() {
            // The current token may be bound to a namespace, which the admin's command must then name.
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
        if let Some(warning) = concurrency_warning(&text, found) {
            crate::complain(&warning);
        }

        Ok(Self {
            path: path.to_owned(),
            text,
            previous,
            secret_command,
        })
    }

    /// Writes the file atomically, keeping the previous version as `.bak`. A new file is readable only by its owner,
    /// because it contains the signing secret.
    pub(super) fn write(&self) -> anyhow::Result<()> {
        let write = |path: &Path, text: &str| {
            let mut draft = tempfile::NamedTempFile::new_in(self.path.parent().unwrap_or(Path::new(".")))?;
            draft.write_all(text.as_bytes())?;
            draft.as_file().sync_all()?;
            // Keep the old file's owner and mode, because it may have been handed over to the worker's user.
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
                "updated {path}; {} has its last version, with any comments. Next: send SIGHUP to the worker, \
                 and remove any imported lines that cron still runs\n",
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
