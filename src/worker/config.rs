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

use crate::config::syntax_errors::{quotable_key, syntax_hint};
use crate::parameters::{PARAMETERS_MAX, Pattern};
use crate::strict;
use xcron_client::{Client, Reporter};
use xcron_types::id::TaskId;
use xcron_types::json;
use xcron_types::limits::{WORKER_CONFIG_BYTES_MAX, WORKER_RUNS_MAX};
use xcron_types::signature::SigningSecret;
use xcron_types::text_file::{self, Comments};

mod syntax_errors;

pub const DEFAULT_LISTEN: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8700));
pub const DEFAULT_CONCURRENCY: usize = 16;
pub(crate) const DEFAULT_SHELL: &str = "/bin/sh";
const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_mins(1);
const DEFAULT_KILL_AFTER: Duration = Duration::from_secs(10);
/// Time limit for sending a report to one node. The worker then tries another node, so that heartbeats arrive in time.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit for a node's response to a report. Real responses are far smaller.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const SECRET_VARIABLE: &str = "WEBHOOK_SECRET";
/// The start of every signing secret.
const SECRET_PREFIX: &str = "whsec_";
/// The environment variables that every command inherits from the worker. Others may hold secrets, so they are
/// withheld unless `pass_environment` names them.
const ALWAYS_INHERITED_VARIABLES: [&str; 7] = ["HOME", "LANG", "LC_ALL", "LOGNAME", "PATH", "TZ", "USER"];

/// Builds a TLS configuration that trusts the system's certificates, and those in the given PEM file.
pub type TlsFactory = fn(Option<&Path>) -> anyhow::Result<rustls::ClientConfig>;

/// A mistake in the worker's file or environment, which the user must correct.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

pub(crate) fn config_error(text: String) -> anyhow::Error {
    ConfigError(text).into()
}

/// The settings and jobs in a worker's file.
#[derive(Debug)]
pub struct WorkerConfig {
    pub listen: SocketAddr,
    pub(crate) state_directory: PathBuf,
    /// The secrets that verify callback signatures: normally one, and two while the cluster secret is being rotated.
    pub(crate) secrets: Vec<SigningSecret>,
    pub(crate) reporter: Reporter,
    pub(crate) concurrency: usize,
    pub(crate) stop_timeout: Duration,
    pub(crate) jobs: BTreeMap<String, Job>,
    pub(crate) user: Option<String>,
    /// The names in `pass_environment` that the worker's environment lacks.
    pub(crate) unset_variables: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Job {
    /// The program and its arguments.
    pub(crate) argv: Vec<String>,
    /// The command that runs in place of `argv` if the job has `strict`.
    pub(crate) strict_argv: Option<Vec<String>>,
    pub(crate) directory: PathBuf,
    /// The command's complete environment, apart from the per-run variables that come from the request.
    pub(crate) environment: BTreeMap<String, String>,
    /// Text for the command's standard input. With `None`, the command reads the request body there.
    pub(crate) stdin: Option<String>,
    pub(crate) concurrency: Option<usize>,
    pub(crate) timeout: Option<Duration>,
    /// Grace period between SIGTERM and SIGKILL when the command is terminated.
    pub(crate) kill_after: Duration,
    pub(crate) parameters: BTreeMap<String, Pattern>,
    pub(crate) runs_on_test_calls: bool,
    /// The exit codes that count as success, besides 0.
    pub(crate) harmless_exit_codes: Vec<i32>,
    /// Whether the command's output also goes to the worker's own log.
    pub(crate) copies_output_to_worker_log: bool,
    /// The command's own log, whose new lines count as its output.
    pub(crate) log_file: Option<PathBuf>,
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
    #[serde(default)]
    strict: bool,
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
struct Parser<'a> {
    path: &'a Path,
    text: &'a str,
    worker_variable: &'a dyn Fn(&str) -> Option<String>,
}

impl WorkerConfig {
    /// Reads and parses the file at `path`, with the environment of this process.
    pub fn load(path: &Path, tls: TlsFactory) -> anyhow::Result<Self> {
        let text = read_text(path).map_err(|cause| config_error(format!("{cause:#}")))?;
        let path = std::path::absolute(path)?;
        Self::parse(&path, &text, &|name| std::env::var(name).ok(), tls)
    }

    /// Parses `text` as the content of the file at `path`. `get_variable` looks up the worker's environment variables.
    pub fn parse(
        path: &Path,
        text: &str,
        get_variable: &dyn Fn(&str) -> Option<String>,
        build_tls: TlsFactory,
    ) -> anyhow::Result<Self> {
        let parser = Parser {
            path,
            text,
            worker_variable: get_variable,
        };
        let file: Document = toml::from_str(text).map_err(|error| parser.syntax_error(&error))?;

        let config = Self {
            listen: file.listen.unwrap_or(DEFAULT_LISTEN),
            concurrency: parser.concurrency(&file)?,
            jobs: parser.jobs(&file)?,
            state_directory: parser.state_directory(&file),
            reporter: parser.reporter(&file, build_tls)?,
            secrets: parser.secrets(&file)?,
            stop_timeout: file.stop_timeout.map_or(DEFAULT_STOP_TIMEOUT, Into::into),
            unset_variables: parser.unset_variables(&file),
            user: file.user,
        };
        config.check_placeholders()?;
        Ok(config)
    }

    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }
}

/// Reads a configuration or secret file as text. Fails if it is larger than `WORKER_CONFIG_BYTES_MAX`.
fn read_text(path: &Path) -> anyhow::Result<String> {
    let name = path.display();

    // Read one byte more than the limit, to notice a larger file.
    let read_limit = WORKER_CONFIG_BYTES_MAX as u64 + 1;
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(read_limit).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {name}"))?;
    if bytes.len() > WORKER_CONFIG_BYTES_MAX {
        anyhow::bail!("{name} is larger than {WORKER_CONFIG_BYTES_MAX} bytes");
    }

    // Invalid UTF-8 is tolerated inside comments, so the decoder needs to know the comment syntax.
    text_file::decode(&bytes, Comments::Trailing).with_context(|| format!("cannot read {name}"))
}

impl Parser<'_> {
    fn line(&self, span: &Range<usize>) -> usize {
        self.text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1
    }

    fn error(&self, span: Range<usize>, field: &str, reason: impl Display) -> anyhow::Error {
        let path = self.path.display();
        let line = self.line(&span);
        config_error(format!("{path}, line {line}: `{field}` {reason}"))
    }

    fn file_error(&self, what: &str) -> anyhow::Error {
        config_error(format!("{}: {what}", self.path.display()))
    }

    /// Describes a TOML error without quoting the line. The `toml` crate's own text quotes it, and could leak a secret.
    fn syntax_error(&self, error: &toml::de::Error) -> anyhow::Error {
        let Some(span) = error.span() else {
            return self.file_error(error.message());
        };
        let path = self.path.display();
        let line_number = self.line(&span);
        let line_text = self.text.lines().nth(line_number - 1).unwrap_or_default();

        // `key` is `None` if the line has no well-formed key, or if the key might be a secret.
        let key = quotable_key(line_text);
        let hint = syntax_hint(line_text, key);

        // The parser's message may quote the offending value, so replace it if that value is a secret.
        let message = if error.message().contains(SECRET_PREFIX) {
            "a secret is not expected here"
        } else {
            error.message()
        };

        let field = key.map_or(String::new(), |key| format!("`{key}`: "));
        config_error(format!("{path}, line {line_number}: {field}{message}{hint}"))
    }

    /// Resolves a configured path against the configuration file's directory. `~` is the worker's home directory.
    fn resolve_path(&self, path: &Path) -> PathBuf {
        match (path.strip_prefix("~"), (self.worker_variable)("HOME")) {
            (Ok(rest), Some(home)) => Path::new(&home).join(rest),
            _ => self.path.parent().unwrap_or(Path::new("")).join(path),
        }
    }

    fn concurrency(&self, file: &Document) -> anyhow::Result<usize> {
        let Some(count) = &file.concurrency else {
            return Ok(DEFAULT_CONCURRENCY);
        };

        if !(1..=WORKER_RUNS_MAX).contains(count.get_ref()) {
            let reason = format!("must be from 1 to {WORKER_RUNS_MAX}");
            return Err(self.error(count.span(), "concurrency", reason));
        }
        Ok(*count.get_ref())
    }

    /// Parses all jobs. They share a base environment: a few of the worker's own variables, such as `PATH`, and those
    /// that the top level of the file sets.
    fn jobs(&self, file: &Document) -> anyhow::Result<BTreeMap<String, Job>> {
        let mut environment = BTreeMap::new();
        for name in ALWAYS_INHERITED_VARIABLES {
            if let Some(value) = (self.worker_variable)(name) {
                environment.insert(name.to_owned(), value);
            }
        }
        self.extend_environment(&mut environment, &file.environment, &file.pass_environment)?;

        let mut jobs = BTreeMap::new();
        for (name, table) in &file.jobs {
            let job = self.job(name, table, environment.clone(), file.copy_output)?;
            jobs.insert(name.get_ref().clone(), job);
        }

        if jobs.is_empty() {
            let reason = "it has no jobs: add a table such as [jobs.backup], with `command` or `shell`";
            return Err(self.file_error(reason));
        }
        Ok(jobs)
    }

    fn state_directory(&self, file: &Document) -> PathBuf {
        if let Some(state) = &file.state {
            return self.resolve_path(state);
        }

        // systemd sets `STATE_DIRECTORY` for a unit that has `StateDirectory=`.
        if let Some(directories) = (self.worker_variable)("STATE_DIRECTORY")
            && let Some(first) = directories.split(':').next()
        {
            return PathBuf::from(first);
        }

        self.path.with_extension("state")
    }

    /// Reads the signing secrets from `secret`, from `secret_file`, or else from the environment.
    fn secrets(&self, file: &Document) -> anyhow::Result<Vec<SigningSecret>> {
        const MALFORMED: &str = "must hold what 'xcron secret URL' prints, which starts with whsec_";

        if let Some(text) = &file.secret {
            if file.secret_file.is_some() {
                return Err(self.error(text.span(), "secret", "cannot be used with `secret_file`"));
            }
            return parse_secrets(text.get_ref()).ok_or_else(|| self.error(text.span(), "secret", MALFORMED));
        }

        if let Some(path) = &file.secret_file {
            let text = read_text(&self.resolve_path(path.get_ref()))
                .map_err(|cause| self.error(path.span(), "secret_file", format!("is unusable: {cause:#}")))?;
            return parse_secrets(&text).ok_or_else(|| self.error(path.span(), "secret_file", MALFORMED));
        }

        let Some(text) = (self.worker_variable)(SECRET_VARIABLE) else {
            let reason = "`secret_file`, `secret` or WEBHOOK_SECRET is required: 'xcron secret URL' prints the secret";
            return Err(self.file_error(reason));
        };
        parse_secrets(&text).ok_or_else(|| config_error(format!("{SECRET_VARIABLE} {MALFORMED}")))
    }

    /// Parses the addresses of the nodes to which the worker reports.
    fn origins(&self, file: &Document) -> anyhow::Result<Vec<String>> {
        let Some(list) = &file.origins else {
            let reason = r#"`origins` is required: the nodes to report to, such as ["http://127.0.0.1:8000"]"#;
            return Err(self.file_error(reason));
        };
        if list.get_ref().is_empty() {
            return Err(self.error(list.span(), "origins", "must list at least one node"));
        }

        let mut origins = Vec::new();
        for text in list.get_ref() {
            let Some(origin) = parse_origin(text.get_ref()) else {
                let reason = "must have only a scheme, a host and a port, such as http://127.0.0.1:8000";
                return Err(self.error(text.span(), "origins", reason));
            };
            origins.push(origin);
        }
        Ok(origins)
    }

    /// Builds the client that sends heartbeats and results to the nodes.
    fn reporter(&self, file: &Document, build_tls: TlsFactory) -> anyhow::Result<Reporter> {
        let origins = self.origins(file)?;
        let mut settings = Client::builder()
            .timeout(REPORT_TIMEOUT)
            .max_response_bytes(RESPONSE_BYTES_MAX);

        if let Some(ca_file) = &file.ca_file {
            let path = self.resolve_path(ca_file.get_ref());
            let tls_config = build_tls(Some(&path))
                .map_err(|cause| self.error(ca_file.span(), "ca_file", format!("is unusable: {cause:#}")))?;
            settings = settings.tls(tls_config);
        } else if origins.iter().any(|origin| origin.starts_with("https:")) {
            // Without a CA file, the default root certificates apply.
            settings = settings.tls(build_tls(None)?);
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

    /// Adds variables to a command's environment. `explicitly_set` is the setting `environment`, with names and values.
    /// `inherited_names` is the setting `pass_environment`, whose values come from the worker's own environment.
    /// Fails if a name is in both.
    fn extend_environment(
        &self,
        command_environment: &mut BTreeMap<String, String>,
        explicitly_set: &Variables,
        inherited_names: &[Spanned<String>],
    ) -> anyhow::Result<()> {
        self.add_variables(command_environment, explicitly_set)?;

        for name in inherited_names {
            self.check_variable_name(name, "pass_environment")?;
            if explicitly_set.contains_key(name) {
                let reason = format!("names {}, which `environment` sets too; remove one", name.get_ref());
                return Err(self.error(name.span(), "pass_environment", reason));
            }

            // Skip a variable that is not set. `check_variables` reports it later.
            if let Some(value) = (self.worker_variable)(name.get_ref()) {
                command_environment.insert(name.get_ref().clone(), value);
            }
        }
        Ok(())
    }

    fn unset_variables(&self, file: &Document) -> BTreeSet<String> {
        let job_variables = file.jobs.values().flat_map(|job| &job.pass_environment);
        let names = job_variables.chain(&file.pass_environment).map(Spanned::get_ref);
        names
            .filter(|name| (self.worker_variable)(name).is_none())
            .cloned()
            .collect()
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

    /// Requires a valid shell variable name, because commands usually start through a shell, which drops other names.
    fn check_variable_name(&self, name: &Spanned<String>, field: &str) -> anyhow::Result<()> {
        let reason = "must be a name of letters, digits and _ that does not start with a digit";
        anyhow::ensure!(is_variable_name(name.get_ref()), self.error(name.span(), field, reason));
        Ok(())
    }

    /// Parses a job's `parameters`: the environment variables that a request may set, each with the pattern that its
    /// value must match. `job_field` is the job's place in the file, such as `jobs.backup`, for error messages.
    fn parameters(
        &self,
        job_field: &str,
        declared: &Variables,
        environment: &BTreeMap<String, String>,
    ) -> anyhow::Result<BTreeMap<String, Pattern>> {
        let mut parameters = BTreeMap::new();
        for (key, pattern) in declared {
            let name = key.get_ref();
            let field = format!("{job_field}.parameters.{name}");
            let error = |reason: &str| self.error(key.span(), &field, reason);
            self.check_variable_name(key, &field)?;

            let is_reserved = name.starts_with("XCRON_")
                || name.starts_with("WEBHOOK_")
                || ALWAYS_INHERITED_VARIABLES.contains(&name.as_str());
            if is_reserved || environment.contains_key(name) {
                return Err(error("would replace a variable of the worker or of `environment`"));
            }
            if parameters.len() == PARAMETERS_MAX {
                return Err(error(&format!("exceeds the limit of {PARAMETERS_MAX} parameters")));
            }

            let pattern = Pattern::new(pattern.get_ref());
            let pattern = pattern.map_err(|reason| error(&format!("is not a usable regular expression: {reason}")))?;
            parameters.insert(name.clone(), pattern);
        }
        Ok(parameters)
    }

    /// Returns a job's program and arguments, from either its `command` or its `shell`. `job_name` and `job_field`,
    /// such as `jobs.backup`, locate the job in error messages.
    fn argv(
        &self,
        job_name: &Spanned<String>,
        job_field: &str,
        table: &JobTable,
        environment: &BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<String>> {
        let (key, span, argv) = match (&table.command, &table.shell) {
            (Some(argv), None) => ("command", argv.span(), argv.get_ref().clone()),
            (None, Some(line)) => {
                let shell = environment.get("SHELL").map_or(DEFAULT_SHELL, String::as_str);
                let argv = vec![shell.to_owned(), "-c".to_owned(), line.get_ref().clone()];
                ("shell", line.span(), argv)
            }
            _ => return Err(self.error(job_name.span(), job_field, "must have either `command` or `shell`")),
        };

        let is_blank_line = matches!(&table.shell, Some(line) if line.get_ref().trim().is_empty());
        let lacks_program = argv.first().is_none_or(String::is_empty);
        let has_zero_byte = argv.iter().any(|word| word.contains('\0'));
        if is_blank_line || lacks_program || has_zero_byte {
            let reason = "must not be empty or contain a zero byte";
            return Err(self.error(span, &format!("{job_field}.{key}"), reason));
        }

        Ok(argv)
    }

    /// Validates one `[jobs.NAME]` table and builds its job. `environment` holds the variables that all jobs share, to
    /// which the job adds its own.
    fn job(
        &self,
        name: &Spanned<String>,
        table: &JobTable,
        mut environment: BTreeMap<String, String>,
        copies_output_to_worker_log: bool,
    ) -> anyhow::Result<Job> {
        let field = format!("jobs.{}", name.get_ref());
        // Job names follow the same rules as task ids.
        TaskId::parse(name.get_ref())
            .map_err(|reason| self.error(name.span(), &field, format!("is a name, and {reason}")))?;

        self.extend_environment(&mut environment, &table.environment, &table.pass_environment)?;
        let argv = self.argv(name, &field, table, &environment)?;

        if let Some(timeout) = &table.timeout
            && timeout.get_ref().as_millis() == 0
        {
            return Err(self.error(timeout.span(), &format!("{field}.timeout"), "must be longer than 0s"));
        }

        let harmless_exit_codes = self.harmless_exit_codes(&field, &table.harmless_exit_codes)?;
        let strict_argv = if table.strict {
            let cannot = |reason| self.error(name.span(), &field, format!("cannot be `strict`: {reason}"));
            Some(strict::argv(&argv, &harmless_exit_codes).map_err(cannot)?)
        } else {
            None
        };

        Ok(Job {
            argv,
            strict_argv,
            parameters: self.parameters(&field, &table.parameters, &environment)?,
            runs_on_test_calls: table.test_calls,
            harmless_exit_codes,
            copies_output_to_worker_log,
            log_file: table.log_file.as_deref().map(|path| self.resolve_path(path)),
            // The empty path resolves to the directory of the configuration file.
            directory: self.resolve_path(table.directory.as_deref().unwrap_or(Path::new(""))),
            environment,
            stdin: table.stdin.clone(),
            concurrency: table.concurrency.map(NonZeroUsize::get),
            timeout: table.timeout.as_ref().map(|timeout| (*timeout.get_ref()).into()),
            kill_after: table.kill_after.map_or(DEFAULT_KILL_AFTER, Into::into),
        })
    }
}

/// Parses secrets that are separated by white space. Returns `None` if there is none, or if one is malformed.
fn parse_secrets(text: &str) -> Option<Vec<SigningSecret>> {
    if text.trim().is_empty() {
        return None;
    }
    text.split_whitespace().map(SigningSecret::parse).collect()
}

fn is_variable_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_plain && name.starts_with(|first: char| !first.is_ascii_digit())
}

/// Parses an HTTP or HTTPS origin. Returns `None` if the URL is invalid or has more than a scheme, a host and a port.
fn parse_origin(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let origin = url.origin().ascii_serialization();
    let is_bare = url.as_str().strip_suffix('/') == Some(&origin);
    let is_http = matches!(url.scheme(), "http" | "https");
    if is_bare && is_http { Some(origin) } else { None }
}

#[cfg(test)]
mod tests;
