//! Parses the worker's TOML file, which has its settings and jobs. Errors name the file, the line and the field, and
//! never quote a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde::Deserialize;
use toml::Spanned;
use url::Url;

use crate::exit::usage;
use crate::tls;
use crate::worker::parameters::{PARAMETERS_MAX, Pattern};
use xcron_client::{Client, Reporter};
use xcron_types::id::TaskId;
use xcron_types::json;
use xcron_types::limits::{WORKER_CONFIG_BYTES_MAX, WORKER_RUNS_MAX};
use xcron_types::signature::SigningSecret;
use xcron_types::text_file::{self, Comments};

pub(crate) const DEFAULT_LISTEN: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8700));
pub(crate) const DEFAULT_CONCURRENCY: usize = 16;
pub(super) const DEFAULT_SHELL: &str = "/bin/sh";
const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_mins(1);
const DEFAULT_KILL_AFTER: Duration = Duration::from_secs(10);
/// Time limit for sending a report to one node. The worker then tries another node, so that heartbeats arrive in time.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit for a node's response to a report. Real responses are far smaller.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const SECRET_VARIABLE: &str = "WEBHOOK_SECRET";
/// The environment variables that every command inherits from the worker. Others may hold secrets, so they are
/// withheld unless `pass_environment` names them.
const INHERITED: [&str; 7] = ["HOME", "LANG", "LC_ALL", "LOGNAME", "PATH", "TZ", "USER"];

#[derive(Debug)]
pub(crate) struct Config {
    pub(super) listen: SocketAddr,
    pub(super) state: PathBuf,
    /// The secrets that verify callback signatures: normally one, and two while the cluster secret is being rotated.
    pub(super) secrets: Vec<SigningSecret>,
    pub(super) reporter: Reporter,
    pub(super) concurrency: usize,
    pub(super) stop_timeout: Duration,
    pub(super) jobs: BTreeMap<String, Job>,
    user: Option<String>,
    /// The names in `pass_environment` that the worker's environment lacks.
    unset_variables: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Job {
    /// The program and its arguments.
    pub(super) argv: Vec<String>,
    pub(super) directory: PathBuf,
    /// The command's complete environment, apart from the per-run variables that come from the request.
    pub(super) environment: BTreeMap<String, String>,
    /// Text for the command's standard input. With `None`, the command reads the request body there.
    pub(super) stdin: Option<String>,
    pub(super) concurrency: Option<usize>,
    pub(super) timeout: Option<Duration>,
    /// Grace period between SIGTERM and SIGKILL when the command is terminated.
    pub(super) kill_after: Duration,
    pub(super) parameters: BTreeMap<String, Pattern>,
    pub(super) takes_test_calls: bool,
    /// The exit codes that count as success, besides 0.
    pub(super) harmless_exit_codes: Vec<i32>,
    /// Whether the command's output also goes to the worker's own log.
    pub(super) copies_output: bool,
    /// The command's own log, whose new lines count as its output.
    pub(super) log_file: Option<PathBuf>,
}

type Variables = BTreeMap<Spanned<String>, Spanned<String>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    listen: Option<SocketAddr>,
    origins: Option<Spanned<Vec<Spanned<String>>>>,
    ca_file: Option<Spanned<PathBuf>>,
    secret: Option<Spanned<String>>,
    secret_file: Option<Spanned<PathBuf>>,
    state: Option<PathBuf>,
    user: Option<String>,
    concurrency: Option<Spanned<usize>>,
    stop_timeout: Option<json::Duration>,
    #[serde(default)]
    copy_output: bool,
    #[serde(default)]
    environment: Variables,
    #[serde(default)]
    pass_environment: Vec<Spanned<String>>,
    #[serde(default)]
    jobs: BTreeMap<Spanned<String>, JobTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JobTable {
    command: Option<Spanned<Vec<String>>>,
    shell: Option<Spanned<String>>,
    directory: Option<PathBuf>,
    #[serde(default)]
    environment: Variables,
    #[serde(default)]
    pass_environment: Vec<Spanned<String>>,
    stdin: Option<String>,
    concurrency: Option<NonZeroUsize>,
    timeout: Option<Spanned<json::Duration>>,
    kill_after: Option<json::Duration>,
    #[serde(default)]
    parameters: Variables,
    #[serde(default)]
    test_calls: bool,
    #[serde(default)]
    harmless_exit_codes: Vec<Spanned<i32>>,
    log_file: Option<PathBuf>,
}

/// A configuration file being parsed: its path, its text, and a lookup for the worker's environment variables.
struct Source<'a> {
    path: &'a Path,
    text: &'a str,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

impl Config {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        let text = read_text(path).map_err(|cause| usage(format!("{cause:#}")))?;
        Self::parse(&std::path::absolute(path)?, &text, &|name| std::env::var(name).ok())
    }

    /// Parses `text` as the content of the file at `path`. `variable` looks up the worker's environment variables.
    pub(crate) fn parse(path: &Path, text: &str, variable: &dyn Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        let source = Source { path, text, variable };
        let file: Document = toml::from_str(text).map_err(|error| source.syntax_error(&error))?;
        let concurrency = match &file.concurrency {
            Some(count) if (1..=WORKER_RUNS_MAX).contains(count.get_ref()) => *count.get_ref(),
            Some(count) => {
                let why = format!("must be from 1 to {WORKER_RUNS_MAX}");
                return Err(source.error(count.span(), "concurrency", why));
            }
            None => DEFAULT_CONCURRENCY,
        };
        let inherited = INHERITED.map(|name| Some((name.to_owned(), variable(name)?)));
        let mut environment = inherited.into_iter().flatten().collect();
        source.add_variables(&mut environment, &file.environment)?;
        source.pass_variables(&mut environment, &file.pass_environment, &file.environment)?;
        let mut jobs = BTreeMap::new();
        for (name, table) in &file.jobs {
            let job = source.job(name, table, environment.clone(), file.copy_output)?;
            jobs.insert(name.get_ref().clone(), job);
        }
        if jobs.is_empty() {
            return Err(source.lacks("it has no jobs: add a table such as [jobs.backup], with `command` or `shell`"));
        }
        // systemd sets `STATE_DIRECTORY` for a unit that has `StateDirectory=`.
        let of_systemd = || Some(PathBuf::from(variable("STATE_DIRECTORY")?.split(':').next()?));
        let state = (file.state.as_deref().map(|state| source.resolved(state))).or_else(of_systemd);
        Ok(Self {
            listen: file.listen.unwrap_or(DEFAULT_LISTEN),
            state: state.unwrap_or_else(|| path.with_extension("state")),
            reporter: source.reporter(&file)?,
            secrets: source.secrets(&file)?,
            concurrency,
            stop_timeout: file.stop_timeout.map_or(DEFAULT_STOP_TIMEOUT, Into::into),
            jobs,
            unset_variables: source.unset_variables(&file),
            user: file.user,
        })
    }

    /// Fails if the worker lacks a variable that it should pass on. This is not a parsing error, because `--check` may
    /// run where the variables are not set, such as in the build of an image.
    pub(super) fn check_variables(&self) -> anyhow::Result<()> {
        if self.unset_variables.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = self.unset_variables.iter().map(String::as_str).collect();
        Err(usage(format!(
            "`pass_environment` has variables that are not set, or not UTF-8: {}; set them, or remove them from the list",
            names.join(", ")
        )))
    }

    /// Fails if the setting `user` names another user than the worker runs as. Commands that were written for one user
    /// must not run with the rights of another.
    pub(super) fn check_user(&self) -> anyhow::Result<()> {
        let Some(wanted) = &self.user else { return Ok(()) };
        // Ask `id`, because it also knows users from directory services such as LDAP.
        let id = std::process::Command::new("id").args(["-u", "--", wanted]).output();
        let id = id.context("cannot run `id` to check `user`")?;
        match String::from_utf8_lossy(&id.stdout).trim().parse::<u32>() {
            Ok(uid) if uid == rustix::process::geteuid().as_raw() => Ok(()),
            Ok(_) => Err(usage(format!("`user` is {wanted:?}: start the worker as that user"))),
            Err(_) => Err(usage(format!("`user` is {wanted:?}, but there is no such user"))),
        }
    }
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let (mut bytes, name) = (Vec::new(), path.display());
    let limit = WORKER_CONFIG_BYTES_MAX as u64 + 1;
    let read = std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    let length = read.with_context(|| format!("cannot read {name}"))?;
    anyhow::ensure!(
        length <= WORKER_CONFIG_BYTES_MAX,
        "{name} is larger than {WORKER_CONFIG_BYTES_MAX} bytes"
    );
    text_file::decode(&bytes, Comments::Trailing).with_context(|| format!("cannot read {name}"))
}

impl Source<'_> {
    fn line(&self, span: &Range<usize>) -> usize {
        self.text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1
    }

    fn error(&self, span: Range<usize>, field: &str, why: impl Display) -> anyhow::Error {
        let (path, line) = (self.path.display(), self.line(&span));
        usage(format!("{path}, line {line}: `{field}` {why}"))
    }

    fn lacks(&self, what: &str) -> anyhow::Error {
        usage(format!("{}: {what}", self.path.display()))
    }

    /// Describes a TOML error without quoting the line. The `toml` crate's own text quotes it, and could leak a secret.
    fn syntax_error(&self, error: &toml::de::Error) -> anyhow::Error {
        let Some(span) = error.span() else {
            return self.lacks(error.message());
        };
        let (path, line) = (self.path.display(), self.line(&span));
        let text = self.text.lines().nth(line - 1).unwrap_or_default();
        let assignment = text.split_once('=');
        let is_key =
            |key: &&str| key.chars().all(|c| c.is_alphanumeric() || "._-".contains(c)) && !key.contains("whsec_");
        let key = assignment.map(|(key, _)| key.trim()).filter(is_key);
        let hint = match key {
            _ if text.contains('\u{a0}') => "; the line has a no-break space (U+00A0)",
            _ if text.starts_with("```") => "; remove the Markdown fence",
            Some("command") => r#"; write command = ["program", "argument"], or shell = "a line for the shell""#,
            _ => "",
        };
        let message = match error.message() {
            message if message.contains("whsec_") => "a secret is not expected here",
            message => message,
        };
        let field = key.map_or(String::new(), |key| format!("`{key}`: "));
        usage(format!("{path}, line {line}: {field}{message}{hint}"))
    }

    /// Resolves a configured path against the configuration file's directory. `~` is the worker's home directory.
    fn resolved(&self, path: &Path) -> PathBuf {
        match (path.strip_prefix("~"), (self.variable)("HOME")) {
            (Ok(rest), Some(home)) => Path::new(&home).join(rest),
            _ => self.path.parent().unwrap_or(Path::new("")).join(path),
        }
    }

    fn secrets(&self, file: &Document) -> anyhow::Result<Vec<SigningSecret>> {
        const FORM: &str = "must hold what 'xcron secret NAME' prints, which starts with whsec_";
        let parsed = |text: &str| {
            let secrets = text.split_whitespace();
            let secrets: Option<Vec<_>> = secrets.map(SigningSecret::parse).collect();
            secrets.filter(|secrets| !secrets.is_empty())
        };
        match (&file.secret, &file.secret_file, (self.variable)(SECRET_VARIABLE)) {
            (Some(text), Some(_), _) => Err(self.error(text.span(), "secret", "cannot be used with `secret_file`")),
            (Some(text), None, _) => parsed(text.get_ref()).ok_or_else(|| self.error(text.span(), "secret", FORM)),
            (None, Some(path), _) => {
                let error = |why: &str| self.error(path.span(), "secret_file", why);
                let text = read_text(&self.resolved(path.get_ref()));
                parsed(&text.map_err(|cause| error(&format!("is unusable: {cause:#}")))?).ok_or_else(|| error(FORM))
            }
            (None, None, Some(text)) => parsed(&text).ok_or_else(|| usage(format!("{SECRET_VARIABLE} {FORM}"))),
            (None, None, None) => Err(self
                .lacks("`secret_file`, `secret` or WEBHOOK_SECRET is required: 'xcron secret NAME' prints the secret")),
        }
    }

    fn reporter(&self, file: &Document) -> anyhow::Result<Reporter> {
        let listed = file.origins.as_ref().ok_or_else(|| {
            self.lacks(r#"`origins` is required: the nodes to report to, such as ["http://127.0.0.1:8000"]"#)
        })?;
        let mut origins = Vec::new();
        for text in listed.get_ref() {
            let why = "must have only a scheme, a host and a port, such as http://127.0.0.1:8000";
            origins.push(origin(text.get_ref()).ok_or_else(|| self.error(text.span(), "origins", why))?);
        }
        if origins.is_empty() {
            return Err(self.error(listed.span(), "origins", "must list at least one node"));
        }
        let mut settings = (Client::builder().timeout(REPORT_TIMEOUT)).max_response_bytes(RESPONSE_BYTES_MAX);
        if let Some(path) = &file.ca_file {
            let config = tls::config(Some(&self.resolved(path.get_ref())));
            let error = |cause| self.error(path.span(), "ca_file", format!("is unusable: {cause:#}"));
            settings = settings.tls(config.map_err(error)?);
        } else if origins.iter().any(|origin| origin.starts_with("https:")) {
            settings = settings.tls(tls::config(None)?);
        }
        Ok(Reporter::with_settings(&settings, origins)?)
    }

    fn add_variables(&self, environment: &mut BTreeMap<String, String>, added: &Variables) -> anyhow::Result<()> {
        for (name, value) in added {
            let field = format!("environment.{}", name.get_ref());
            self.check_variable_name(name, &field)?;
            if value.get_ref().contains('\0') {
                return Err(self.error(value.span(), &field, "must not contain a zero byte"));
            }
            environment.insert(name.get_ref().clone(), value.get_ref().clone());
        }
        Ok(())
    }

    /// Copies the variables `names` from the worker's environment. `fixed` is the `environment` of the same table.
    fn pass_variables(
        &self,
        environment: &mut BTreeMap<String, String>,
        names: &[Spanned<String>],
        fixed: &Variables,
    ) -> anyhow::Result<()> {
        for name in names {
            self.check_variable_name(name, "pass_environment")?;
            if fixed.contains_key(name) {
                let why = format!("names {}, which `environment` sets too; remove one", name.get_ref());
                return Err(self.error(name.span(), "pass_environment", why));
            }

            if let Some(value) = (self.variable)(name.get_ref()) {
                environment.insert(name.get_ref().clone(), value);
            }
        }
        Ok(())
    }

    fn unset_variables(&self, file: &Document) -> BTreeSet<String> {
        let of_jobs = file.jobs.values().flat_map(|job| &job.pass_environment);
        let names = of_jobs.chain(&file.pass_environment).map(Spanned::get_ref);
        names.filter(|name| (self.variable)(name).is_none()).cloned().collect()
    }

    fn harmless_exit_codes(&self, job: &str, codes: &[Spanned<i32>]) -> anyhow::Result<Vec<i32>> {
        if let Some(code) = codes.iter().find(|code| !(1..=255).contains(code.get_ref())) {
            return Err(self.error(
                code.span(),
                &format!("{job}.harmless_exit_codes"),
                "must be from 1 to 255",
            ));
        }

        Ok(codes.iter().map(|code| *code.get_ref()).collect())
    }

    /// Requires a valid shell variable name, because every command starts through a shell, which drops other names.
    fn check_variable_name(&self, name: &Spanned<String>, field: &str) -> anyhow::Result<()> {
        let why = "must be a name of letters, digits and _ that does not start with a digit";
        anyhow::ensure!(is_variable_name(name.get_ref()), self.error(name.span(), field, why));
        Ok(())
    }

    fn parameters(
        &self,
        job: &str,
        declared: &Variables,
        environment: &BTreeMap<String, String>,
    ) -> anyhow::Result<BTreeMap<String, Pattern>> {
        let mut parameters = BTreeMap::new();
        for (key, pattern) in declared {
            let name = key.get_ref();
            let field = format!("{job}.parameters.{name}");
            let error = |why: &str| self.error(key.span(), &field, why);
            self.check_variable_name(key, &field)?;
            let is_ours =
                name.starts_with("XCRON_") || name.starts_with("WEBHOOK_") || INHERITED.contains(&name.as_str());
            if is_ours || environment.contains_key(name) {
                return Err(error("would replace a variable of the worker or of `environment`"));
            }
            if parameters.len() == PARAMETERS_MAX {
                return Err(error(&format!("exceeds the limit of {PARAMETERS_MAX} parameters")));
            }
            let pattern = Pattern::new(pattern.get_ref());
            let pattern = pattern.map_err(|why| error(&format!("is not a usable regular expression: {why}")))?;
            parameters.insert(name.clone(), pattern);
        }
        Ok(parameters)
    }

    fn job(
        &self,
        name: &Spanned<String>,
        table: &JobTable,
        mut environment: BTreeMap<String, String>,
        copies_output: bool,
    ) -> anyhow::Result<Job> {
        let field = format!("jobs.{}", name.get_ref());
        TaskId::parse(name.get_ref())
            .map_err(|why| self.error(name.span(), &field, format!("is a name, and {why}")))?;
        self.add_variables(&mut environment, &table.environment)?;
        self.pass_variables(&mut environment, &table.pass_environment, &table.environment)?;
        let (key, span, argv) = match (&table.command, &table.shell) {
            (Some(argv), None) => ("command", argv.span(), argv.get_ref().clone()),
            (None, Some(line)) => {
                let shell = environment.get("SHELL").map_or(DEFAULT_SHELL, String::as_str);
                let argv = [shell, "-c", line.get_ref()].map(str::to_owned);
                ("shell", line.span(), argv.to_vec())
            }
            _ => return Err(self.error(name.span(), &field, "must have either `command` or `shell`")),
        };
        let is_blank_line = table
            .shell
            .as_ref()
            .is_some_and(|line| line.get_ref().trim().is_empty());
        if is_blank_line || argv.first().is_none_or(String::is_empty) || argv.iter().any(|word| word.contains('\0')) {
            return Err(self.error(
                span,
                &format!("{field}.{key}"),
                "must not be empty or contain a zero byte",
            ));
        }
        if let Some(zero) = (table.timeout.as_ref()).filter(|timeout| timeout.get_ref().as_millis() == 0) {
            return Err(self.error(zero.span(), &format!("{field}.timeout"), "must be longer than 0s"));
        }
        Ok(Job {
            argv,
            parameters: self.parameters(&field, &table.parameters, &environment)?,
            takes_test_calls: table.test_calls,
            harmless_exit_codes: self.harmless_exit_codes(&field, &table.harmless_exit_codes)?,
            copies_output,
            log_file: table.log_file.as_deref().map(|path| self.resolved(path)),
            directory: self.resolved(table.directory.as_deref().unwrap_or(Path::new(""))),
            environment,
            stdin: table.stdin.clone(),
            concurrency: table.concurrency.map(NonZeroUsize::get),
            timeout: table.timeout.as_ref().map(|timeout| (*timeout.get_ref()).into()),
            kill_after: table.kill_after.map_or(DEFAULT_KILL_AFTER, Into::into),
        })
    }
}

fn is_variable_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_plain && name.starts_with(|first: char| !first.is_ascii_digit())
}

/// Parses an HTTP or HTTPS origin. Returns `None` if the URL is invalid or has more than a scheme, a host and a port.
fn origin(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let origin = url.origin().ascii_serialization();
    let is_bare = url.as_str().strip_suffix('/') == Some(&origin);
    (is_bare && matches!(url.scheme(), "http" | "https")).then_some(origin)
}

#[cfg(test)]
mod tests;
