//! `xcron import --from crontab --worker FILE`: writes a worker configuration with the crontab's commands, and lists
//! the user's next steps.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use url::{Host, Url};

use crate::exit::{CliError, Exit, usage};
use crate::import::found::{Command, ParsedJobs};
use crate::import::origins::Nodes;
use crate::online::Api;
use xcron_core::form::secret_subject::subject_of;
use xcron_types::limits::{LIVE_FIRES_MAX, WORKER_RUNS_MAX};
use xcron_types::text::shell_word;
use xcron_types::text_file::{self, Comments};
use xcron_worker::{DEFAULT_CONCURRENCY, DEFAULT_LISTEN, WorkerConfig};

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
    origins: Vec<String>,
    ca_file: Option<PathBuf>,
    secret: Option<String>,
    secret_file: Option<PathBuf>,
    user: Option<&'a str>,
    /// Enough for all jobs to run at once, so that hung commands block no other line, as under cron.
    concurrency: usize,
    jobs: BTreeMap<&'a str, &'a Command>,
}

impl<'a> Settings<'a> {
    /// Builds the settings of the worker file at `path`, and checks that the worker would accept them. The caller must
    /// then set either `secret` or `secret_file`.
    fn without_secret(path: &Path, worker_url: &str, crontab: &'a ParsedJobs, api: &Api) -> anyhow::Result<Self> {
        let mut settings = Self::with_placeholder_secret(worker_url, crontab, api)?;
        settings.validate(path)?;
        settings.secret = None;
        Ok(settings)
    }

    /// Builds the worker's settings for the jobs of `crontab`. The signing secret is a placeholder, so that the
    /// settings can be validated even if the real secret is unavailable.
    fn with_placeholder_secret(worker_url: &str, crontab: &'a ParsedJobs, api: &Api) -> anyhow::Result<Self> {
        let commands_by_job_id = crontab
            .jobs
            .iter()
            .filter_map(|job| Some((job.id.as_str(), crontab.commands.get(&job.id)?)));
        // Count one run for each job, and further runs for the jobs that may overlap themselves.
        let simultaneous_runs_max = crontab.jobs.len() + overlapping_runs(crontab);

        Ok(Self {
            listen: listen_address(worker_url)?,
            origins: vec![Url::parse(api.url())?.origin().ascii_serialization()],
            ca_file: api.ca_file().map(std::path::absolute).transpose()?,
            secret: Some("whsec_AAAA".to_owned()),
            secret_file: None,
            user: crontab.user.as_deref(),
            concurrency: simultaneous_runs_max.clamp(DEFAULT_CONCURRENCY, WORKER_RUNS_MAX),
            jobs: commands_by_job_id.collect(),
        })
    }

    /// Checks that the worker would accept these settings as its file at `path`, with no environment variables set.
    fn validate(&self, path: &Path) -> anyhow::Result<()> {
        WorkerConfig::parse(path, &toml::to_string(self)?, &|_| None, crate::tls::config)
            .context("the worker could not run these jobs")?;
        Ok(())
    }
}

/// Returns the URL at which the nodes reach the worker: `to`, the value of `--to`, or else a loopback URL. Fails if
/// `--to` is missing and the node is on another machine, because it could not reach that URL.
pub(super) fn url(to: Option<&str>, api: &Api) -> anyhow::Result<String> {
    if let Some(to) = to {
        // This call only validates the URL, so that a bad one is rejected before the import does any work.
        listen_address(to)?;
        return Ok(to.to_owned());
    }

    let is_node_local = match Url::parse(api.url())?.host() {
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    };
    if !is_node_local {
        return Err(usage(
            "--to is required: the URL at which the nodes reach the worker, such as http://10.0.0.7:8700/",
        ));
    }

    Ok(format!("http://{DEFAULT_LISTEN}/"))
}

/// Derives the address on which the worker listens from `to`, the URL at which the nodes reach it.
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
fn read_previous(path: &Path) -> anyhow::Result<Option<String>> {
    let name = path.display();
    // The second argument names the file's comment syntax, so that invalid UTF-8 within comments is tolerated.
    let text = match text_file::read(path, Comments::Trailing) {
        Ok(text) => text,
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(cause).context(format!("cannot read {name}")),
    };

    let was_written_by_import = text.starts_with(HEADING);
    if !was_written_by_import {
        let message = format!(
            "{name} exists with other content: it lacks the first line of an imported file; nothing was changed"
        );
        let advice = "pass another file to --worker, and merge its jobs by hand";
        return Err(CliError::new(Exit::Conflict, message).next(advice).into());
    }
    Ok(Some(text))
}

/// A job's command line and its settings, as an earlier import wrote them to the worker file.
#[derive(Deserialize)]
pub(super) struct StoredJob {
    pub(super) shell: String,
    pub(super) strict: Option<bool>,
}

/// The jobs with a `shell` in the worker file of an earlier import, by name. Empty if the file cannot be read, which
/// [`WorkerFile::prepare`] reports.
pub(super) fn stored_jobs(path: &Path) -> BTreeMap<String, StoredJob> {
    let file: Option<toml::Table> = read_previous(path).ok().flatten().and_then(|text| text.parse().ok());
    let jobs = file.iter().filter_map(|file| file.get("jobs")?.as_table()).flatten();
    jobs.filter_map(|(id, job)| Some((id.clone(), job.clone().try_into().ok()?)))
        .collect()
}

/// Checks that the new jobs in `settings` belong to the same Unix user as those in the existing worker file `previous`.
/// A worker runs all its jobs as one user.
///
/// A user is `None` if the crontab had no user column.
fn check_same_user(previous: &str, settings: &Settings<'_>) -> anyhow::Result<()> {
    // Ignore a syntax error here, because merging the jobs reports it afterwards.
    let Ok(old_file) = previous.parse::<toml::Table>() else {
        return Ok(());
    };
    let old_user = old_file.get("user").and_then(toml::Value::as_str);
    // A shared job id shows that the file was written from the same crontab.
    let is_same_crontab = old_file
        .get("jobs")
        .is_some_and(|jobs| settings.jobs.keys().any(|id| jobs.get(id).is_some()));

    // In the messages, "they" are the new crontab lines, and "it" is the existing worker file.
    let reason = match (old_user, settings.user) {
        (Some(old), Some(new)) if old == new => return Ok(()),
        (Some(old), Some(new)) => format!("they run as {new}, but its jobs as {old}"),
        // From here on, at least one user is unknown. That is harmless if the same crontab is being imported again.
        _ if is_same_crontab => return Ok(()),
        (None, Some(new)) => format!("they run as {new}, but it has no `user`: set that if it is the same"),
        (Some(old), None) => format!("they name no user, and would run as {old}: add a user column if that is meant"),
        (None, None) => {
            crate::complain("note: these lines will run as the same user as the other jobs of the worker's file");
            return Ok(());
        }
    };

    let error = CliError::new(Exit::Conflict, format!("{reason}; nothing was changed"))
        .next("for another user, pass another file to --worker, and another port in --to");
    Err(error.into())
}

/// Returns the worker file `text` with the jobs of `settings` added or updated, and with any further nodes in its
/// `origins`. All other settings and jobs are kept.
fn merge_jobs(text: &str, settings: &Settings<'_>) -> anyhow::Result<String> {
    // Use only the error's message: its full text quotes the line, which may hold the signing secret.
    let old: toml::Table = text
        .parse()
        .map_err(|error: toml::de::Error| anyhow::anyhow!("{}", error.message()))?;

    let mut new = old.clone();
    if let Some(origins) = new.get_mut("origins").and_then(toml::Value::as_array_mut) {
        add_origins(origins, &settings.origins);
    }
    // The file may have been written for another URL, whose tasks still need their secret.
    if let (Some(toml::Value::String(listed)), Some(needed)) = (new.get_mut("secret"), &settings.secret)
        && !needed.split(' ').any(|secret| listed.contains(secret))
    {
        listed.extend([" ", needed]);
    }
    for (id, command) in &settings.jobs {
        let jobs = subtable(&mut new, "jobs")?;
        let job = subtable(jobs, id)?;
        update_job(job, command)?;
    }

    // Serialising loses the user's comments, so avoid it if nothing has changed.
    if new == old {
        return Ok(text.to_owned());
    }
    Ok(format!("{HEADING}{}", toml::to_string(&new)?))
}

/// Completes the `origins` of a worker file, unless the user has chosen others than the cluster's, such as a proxy.
fn add_origins(listed: &mut Vec<toml::Value>, of_cluster: &[String]) {
    let mut all: Vec<toml::Value> = of_cluster.iter().map(|origin| origin.as_str().into()).collect();
    if listed.iter().all(|origin| all.contains(origin)) {
        all.retain(|origin| !listed.contains(origin));
        listed.append(&mut all);
    }
}

/// Writes the settings of an imported `command` into `job`, its table in the worker file. `job` is empty if it is new.
fn update_job(job: &mut toml::Table, command: &Command) -> anyhow::Result<()> {
    let mut fields = toml::Table::try_from(command)?;

    // `~` is only the default for a crontab that sets no `HOME`, so it must not overwrite the job's own directory.
    if command.directory == "~" && job.contains_key("directory") {
        fields.remove("directory");
    }

    // The worker treats new lines in `log_file` as the job's output. Do not add that setting to an existing job,
    // because the user may have left it out to keep the log out of xcron.
    let is_existing_job = !job.is_empty();
    if is_existing_job && !job.contains_key("log_file") {
        fields.remove("log_file");
    }

    if command.strict.is_none() {
        job.remove("strict");
    }
    job.extend(fields);
    Ok(())
}

/// The table `name` within `parent`, which is created if it is missing.
fn subtable<'t>(parent: &'t mut toml::Table, name: &str) -> anyhow::Result<&'t mut toml::Table> {
    let entry = parent.entry(name).or_insert_with(|| toml::Table::new().into());
    entry
        .as_table_mut()
        .with_context(|| format!("`{name}` must be a table"))
}

/// Reads the secret with which the worker verifies callbacks. Returns `None` if the current token may not read it.
async fn read_signing_secret(api: &Api, secret_name: &str) -> anyhow::Result<Option<String>> {
    match api
        .auxiliary_client()
        .get_secret(secret_name)
        .await
        .map_err(anyhow::Error::new)
    {
        Ok(response) => Ok(Some(response.secrets.join(" "))),
        Err(error) if Exit::of_error(&error) == Exit::Unauthorised => Ok(None),
        Err(error) => Err(error),
    }
}

/// The shell command with which an admin saves the signing secret to `file`.
async fn fetch_secret_command(api: &Api, secret_name: &str, file: &Path) -> String {
    // The current token may be bound to a namespace, which the admin's command must then name. If the lookup
    // fails, the command is still useful as advice, so the error is ignored.
    let token_namespace = api
        .auxiliary_client()
        .whoami()
        .await
        .ok()
        .and_then(|token| token.namespace);
    let flag = match api.requested_namespace().or(token_namespace.as_deref()) {
        Some(name) => format!(" --namespace {name}"),
        None => String::new(),
    };

    let secret_name = shell_word(secret_name);
    let file = shell_word(&file.to_string_lossy());
    format!("(umask 077; xcron secret {secret_name}{flag} > {file})")
}

/// How many further commands can run at once because new tasks may overlap themselves.
fn overlapping_runs(crontab: &ParsedJobs) -> usize {
    let policies = crontab.jobs.iter().filter_map(|job| job.task.get("overlap"));
    policies.filter(|policy| **policy == "allow").count() * (LIVE_FIRES_MAX - 1)
}

/// Returns a warning if the worker file `text` has outgrown its `concurrency`, which may be the user's own choice.
fn concurrency_warning(text: &str, crontab: &ParsedJobs) -> Option<String> {
    let file: toml::Table = text.parse().ok()?;
    let allowed = match file.get("concurrency") {
        Some(value) => usize::try_from(value.as_integer()?).ok()?,
        None => DEFAULT_CONCURRENCY,
    };

    let needed = WORKER_RUNS_MAX.min(file.get("jobs")?.as_table()?.len() + overlapping_runs(crontab));
    (allowed < needed).then(|| {
        format!(
            "warning: raise the worker's `concurrency` from {allowed} to {needed}, or hung commands can block others"
        )
    })
}

/// Returns the text of the worker file at `path`, which is now `previous`, with the jobs of `settings` merged into it.
fn add_jobs_to_file(path: &Path, previous: &str, settings: &Settings<'_>) -> anyhow::Result<String> {
    check_same_user(previous, settings).with_context(|| format!("cannot add these lines to {}", path.display()))?;
    merge_jobs(previous, settings).with_context(|| format!("cannot update {}", path.display()))
}

impl WorkerFile {
    /// Builds the configuration file with which `xcron worker` runs the jobs of `crontab`, but does not write it yet.
    /// If an earlier import has written `path`, the jobs are merged into that file.
    ///
    /// Fails if the worker would reject the settings, or if `path` is an existing file that no import wrote.
    /// `is_default_url` says that `worker_url` is the loopback URL that applies without `--to`.
    pub(super) async fn prepare(
        path: &Path,
        worker_url: &str,
        is_default_url: bool,
        crontab: &ParsedJobs,
        api: &Api,
    ) -> anyhow::Result<Self> {
        let sign_with = crontab
            .jobs
            .iter()
            .find_map(|job| job.task["callback"]["sign_with"].as_str());
        let secret_name = subject_of(sign_with.unwrap_or(worker_url)).map_err(usage)?;
        let secret = read_signing_secret(api, &secret_name).await?;
        let mut settings = Settings::without_secret(path, worker_url, crontab, api)?;
        let previous = read_previous(path)?;

        let nodes = Nodes::fetch(api).await?;
        if is_default_url && nodes.are_on_several_machines() {
            crate::complain(
                "warning: these tasks fail when a node on another machine calls this worker's loopback address; \
                 delete them, and import them with --to URL and a new file for --worker",
            );
        }
        match nodes.origins() {
            Some(origins) => settings.origins = origins,
            None => crate::complain(&format!(
                "warning: the other nodes' URLs are unknown here, so the worker cannot report while {} is down; \
                 list all nodes in the worker's `origins`, unless that is a load balancer",
                nodes.own_origin()
            )),
        }

        let secret_command = if secret.is_some() {
            settings.secret = secret;
            None
        } else {
            // This API token may not read the secret. So the worker will read it from a separate file, and the user is
            // given a shell command with which an admin can create that file.
            let secret_file = path.with_extension("secret");
            // The bare file name is enough, because the worker looks for it beside its configuration file.
            settings.secret_file = secret_file.file_name().map(PathBuf::from);
            Some(fetch_secret_command(api, &secret_name, &secret_file).await)
        };

        // An existing file keeps its own settings. It only gets the new jobs, nodes and secrets.
        let text = match &previous {
            Some(previous) => add_jobs_to_file(path, previous, &settings)?,
            None => format!("{HEADING}{}", toml::to_string(&settings)?),
        };
        if let Some(warning) = concurrency_warning(&text, crontab) {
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
        let failure = || format!("cannot write {}", self.path.display());
        if let Some(previous) = &self.previous {
            if *previous == self.text {
                return Ok(());
            }
            self.write_atomically(&self.backup_path(), previous)
                .with_context(failure)?;
        }

        self.write_atomically(&self.path, &self.text).with_context(failure)
    }

    /// Writes `text` to `destination`, which is either the worker's file (`self.path`) or its `.bak` copy beside it.
    /// Both get the owner and the mode of the current worker file.
    fn write_atomically(&self, destination: &Path, text: &str) -> anyhow::Result<()> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
        temporary.write_all(text.as_bytes())?;
        temporary.as_file().sync_all()?;

        // Keep the old file's owner and mode, because it may have been handed over to the worker's user.
        if let Ok(old) = fs::metadata(&self.path) {
            std::os::unix::fs::fchown(temporary.as_file(), Some(old.uid()), Some(old.gid()))?;
            temporary.as_file().set_permissions(old.permissions())?;
        }

        temporary.persist(destination)?;
        Ok(())
    }

    fn backup_path(&self) -> PathBuf {
        self.path.with_added_extension("bak")
    }

    /// The message that tells the user what to do after the worker's file has been created or updated.
    pub(super) fn next_steps(&self) -> String {
        let path = self.path.to_string_lossy();
        let was_updated = self.previous.as_ref().is_some_and(|previous| *previous != self.text);
        if was_updated {
            return format!(
                "updated {path}; {} has its last version, with any comments. Next: send SIGHUP to the worker, \
                 and remove any imported lines that cron still runs\n",
                self.backup_path().display()
            );
        }

        // The file is new or unchanged, so list all the steps that set up a worker.
        let mut steps = Vec::new();
        if let Some(command) = &self.secret_command {
            steps.push(format!("get the secret with an admin token: {command}"));
        }
        steps.push(format!(
            "start the worker as the crontab's user: xcron worker --config {}",
            shell_word(&path)
        ));
        steps.push("remove the imported lines from the crontab, or they will run twice".to_owned());

        let mut lines = vec![format!("wrote {path}; next:\n")];
        for (number, step) in (1..).zip(steps) {
            lines.push(format!("  {number}. {step}\n"));
        }
        lines.concat()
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
    fn a_file_gains_the_other_nodes_unless_it_has_origins_of_its_own() {
        for (own, count) in [("http://b", 2), ("http://proxy", 1)] {
            let mut listed = vec![toml::Value::from(own)];
            add_origins(&mut listed, &["http://a".to_owned(), "http://b".to_owned()]);
            assert_eq!((listed[0].as_str(), listed.len()), (Some(own), count));
        }
    }

    #[test]
    fn the_lines_of_another_or_an_unknown_user_do_not_join_a_file() {
        let joins = |previous, user| {
            let new = Settings {
                listen: DEFAULT_LISTEN,
                origins: Vec::new(),
                ca_file: None,
                secret: None,
                secret_file: None,
                user,
                concurrency: 1,
                jobs: BTreeMap::new(),
            };
            check_same_user(previous, &new).is_ok()
        };
        assert_eq!(
            [Some("root"), Some("www-data"), None].map(|user| joins("user = 'root'", user)),
            [true, false, false]
        );
        assert!(!joins("", Some("www-data")));
    }
}
