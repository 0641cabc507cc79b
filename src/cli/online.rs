//! What all commands share that talk to a node: the flags that name it, and the requests.
//!
//! A new command flattens [`Online`], and [`Show`](crate::cli::output::Show) if it prints what a node answers. It speaks only the
//! public API. Used by `task.rs`, `cluster.rs` and the other online commands.

mod curl;

use std::path::PathBuf;

use anyhow::Context;
use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName, HeaderValue, LINK};
use hyper::{Method, StatusCode};

use self::curl::Curl;
pub(super) use self::curl::{OnlyPrinted, is_only_printed};
use crate::cli::client::{Client, Credentials};
use crate::cli::exit::{CliError, Exit, usage};
use crate::cli::profile::{Profile, Profiles, read_token};
use crate::cli::{client, print, tls};
use xcron_client::Request;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_types::id::Namespace;
use xcron_types::text::shell_word;

const DEFAULT_URL: &str = "http://127.0.0.1:8000";
const API_HELP: &str =
    "API URL of any node [env: XCRON_API] [default: from the current profile, or http://127.0.0.1:8000]";
const API_VARIABLE: &str = "XCRON_API";
const NAMESPACE_HELP: &str = "Namespace to work in [env: XCRON_NAMESPACE] [default: the token's, or default]";
const NAMESPACE_VARIABLE: &str = "XCRON_NAMESPACE";
const TOKEN_VARIABLE: &str = "XCRON_TOKEN";
const CA_VARIABLE: &str = "XCRON_CA_FILE";
/// The variables that commands read, and a node does not.
pub(super) const VARIABLES: [&str; 4] = [API_VARIABLE, NAMESPACE_VARIABLE, TOKEN_VARIABLE, CA_VARIABLE];
/// The paths of the calls that have a namespace begin like this.
const WITH_NAMESPACE: [&str; 8] = [
    "/v1/tasks",
    "/v1/flows",
    "/v1/fires",
    "/v1/schedules",
    "/v1/operations",
    "/v1/forecast",
    "/v1/export",
    "/v1/secrets",
];
/// Reads and deletions below these paths are about the whole cluster, unless the flag names a namespace. The variable does not narrow
/// them: it is often set once, for the commands on tasks.
const WITH_FLAGGED_NAMESPACE: [&str; 2] = ["/v1/tokens", "/v1/namespaces"];
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The flags that say which node is asked, and how.
#[derive(Debug, clap::Args)]
pub(super) struct Online {
    // A global flag shares its id with every subcommand.
    #[arg(id = "api", long, global = true, value_name = "URL", help = API_HELP)]
    url: Option<String>,
    /// Use this profile (see 'xcron profile list')
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "api")]
    profile: Option<String>,
    #[arg(long, global = true, value_name = "NAME", value_parser = Namespace::parse, help = NAMESPACE_HELP)]
    namespace: Option<Namespace>,
    /// Read the API token from this file instead of `XCRON_TOKEN`
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file of additional certificates to trust (or set `XCRON_CA_FILE`)
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Print the request as a curl command instead of sending it
    #[arg(long, global = true)]
    curl: bool,
    /// Idempotency key: a request that is repeated with the same key is applied once
    #[arg(long = "idempotency-key", global = true, value_name = "KEY")]
    key: Option<String>,
}

/// The API of a node.
#[derive(Debug)]
pub(super) struct Api {
    sdk: xcron_client::Client,
    lookup: xcron_client::Client,
    client: Client,
    base: String,
    namespace: Namespace,
    /// Whether a flag or the environment names it.
    is_namespace_told: bool,
    /// What the flag alone names.
    flagged_namespace: Option<Namespace>,
    is_only_printed: bool,
    key: Option<String>,
    /// Certificates that the commands of `--curl` trust too.
    ca_file: Option<PathBuf>,
}

impl Online {
    /// The node that the flags, the environment or the profile in use name, in this order.
    pub(super) fn api(&self) -> anyhow::Result<Api> {
        let variable = variable_of(API_VARIABLE);
        let of_url = |url| Profile {
            api: url,
            ..Profile::default()
        };
        let profile = match (&self.url, &self.profile, variable) {
            (Some(url), _, _) => of_url(url.clone()),
            (None, Some(name), _) => Profiles::read()?.find(name)?,
            (None, None, Some(url)) => of_url(url),
            (None, None, None) => Profiles::read()?
                .in_use()
                .unwrap_or_else(|| of_url(DEFAULT_URL.to_owned())),
        };
        let base = xcron_client::endpoint_url(&profile.api);
        let credentials = Credentials {
            token: self.token()?.or(profile.token),
            ca_file: (self.ca_file.clone())
                .or_else(|| variable_of(CA_VARIABLE).map(PathBuf::from))
                .or(profile.ca_file),
        };
        let told = match (&self.namespace, variable_of(NAMESPACE_VARIABLE)) {
            (Some(namespace), _) => Some(namespace.clone()),
            (None, Some(name)) => {
                let namespace = Namespace::parse(&name);
                Some(namespace.map_err(|error| usage(format!("{NAMESPACE_VARIABLE} {error}")))?)
            }
            (None, None) => None,
        };
        let mut builder = xcron_client::Client::builder().endpoint(&base).retries(0);
        if base.starts_with("https://") {
            builder = builder.tls(tls::config(credentials.ca_file.as_deref())?);
        }
        if let Some(token) = &credentials.token {
            builder = builder.token(token);
        }
        if let Some(namespace) = &told {
            builder = builder.namespace(namespace.clone());
        }
        let lookup = builder.clone().no_idempotency_keys().build()?;
        if let Some(key) = self.key.clone() {
            builder = builder.idempotency_keys(move || key.clone());
        } else if self.curl {
            builder = builder.no_idempotency_keys();
        }
        if self.curl {
            let ca_file = credentials.ca_file.clone();
            builder = builder.transport(Curl { ca_file });
        }
        Ok(Api {
            sdk: builder.build()?,
            lookup,
            client: Client::new(&base, &credentials)?,
            base,
            is_namespace_told: told.is_some(),
            flagged_namespace: self.namespace.clone(),
            namespace: told.unwrap_or_default(),
            ca_file: credentials.ca_file,
            is_only_printed: self.curl,
            key: self.key.clone(),
        })
    }
}

impl Online {
    /// Whether a flag is given that makes sense only if a node is asked.
    pub(super) fn has_node_flag(&self) -> bool {
        self.url.is_some() || self.profile.is_some() || self.token_file.is_some() || self.curl
    }

    /// The token that a flag or the environment gives.
    fn token(&self) -> anyhow::Result<Option<String>> {
        let Some(path) = &self.token_file else {
            return Ok(variable_of(TOKEN_VARIABLE));
        };
        read_token(path).map(Some)
    }
}

fn variable_of(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Api {
    /// The API at this address, without a token.
    #[cfg(test)]
    pub(super) fn at(base: &str) -> Self {
        Self {
            sdk: xcron_client::Client::new(base).expect("a URL"),
            lookup: xcron_client::Client::new(base).expect("a URL"),
            client: Client::new(base, &Credentials::default()).expect("no token and no certificates"),
            base: base.to_owned(),
            namespace: Namespace::default(),
            is_namespace_told: false,
            flagged_namespace: None,
            is_only_printed: false,
            key: None,
            ca_file: None,
        }
    }

    /// The client for the command's own request. With `--curl`, it prints the request and fails: see [`is_only_printed`].
    ///
    /// It never retries: the exit code tells a script whether to.
    pub(super) fn sdk(&self) -> &xcron_client::Client {
        &self.sdk
    }

    /// The client for what a command needs besides its own request. It ignores `--curl` and `--idempotency-key`.
    pub(super) fn lookup(&self) -> &xcron_client::Client {
        &self.lookup
    }

    pub(super) fn has_token(&self) -> bool {
        self.client.has_token()
    }

    /// Limits a request about the whole cluster to the namespace in `--namespace`. The variable does not count here: it is often set
    /// once, for the commands on tasks.
    pub(super) fn narrowed<T>(&self, request: Request<T>) -> Request<T> {
        match &self.flagged_namespace {
            Some(namespace) => request.namespace(namespace),
            None => request,
        }
    }

    /// The client, for requests that this type has no method for.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// The namespace, if a flag or the environment names one.
    pub(super) fn told_namespace(&self) -> Option<&str> {
        self.is_namespace_told.then(|| self.namespace.as_str())
    }

    /// The URL of a path of the API. A call that has a namespace gets the one that was named, even `default`: without it, the node
    /// would take that of the token.
    pub(super) fn url(&self, path: &str) -> String {
        let Self { base, namespace, .. } = self;
        if self.is_namespace_told && WITH_NAMESPACE.iter().any(|start| path.starts_with(start)) {
            return format!("{base}{}", with_namespace(path, namespace));
        }
        format!("{base}{path}")
    }

    /// As [`Self::url`], also for the calls whose namespace depends on the method.
    fn url_for(&self, method: &Method, path: &str) -> String {
        let is_narrowed = [Method::GET, Method::DELETE].contains(method)
            && WITH_FLAGGED_NAMESPACE.iter().any(|start| path.starts_with(start));
        match self.flagged_namespace.as_ref().filter(|_| is_narrowed) {
            Some(namespace) => self.url(&with_namespace(path, namespace)),
            None => self.url(path),
        }
    }

    /// Whether requests are printed instead of sent.
    pub(super) fn only_prints(&self) -> bool {
        self.is_only_printed
    }

    /// For commands that work on the tasks of all namespaces.
    pub(super) fn refuse_namespace(&self) -> anyhow::Result<()> {
        if self.is_namespace_told {
            return Err(usage(
                "--namespace cannot be used with this command: it covers all namespaces",
            ));
        }
        Ok(())
    }

    /// For commands on the default quota.
    pub(super) fn refuse_namespace_for_default(&self) -> anyhow::Result<()> {
        let why = "--namespace cannot be used with the default quota, which applies to all namespaces: use 'set NAME' or 'show NAME'";
        self.refuse_namespace().map_err(|_| usage(why))
    }

    /// For commands whose requests depend on the answers before them.
    pub(super) fn refuse_curl(&self) -> anyhow::Result<()> {
        if self.is_only_printed {
            return Err(usage(
                "--curl cannot be used with this command: its requests depend on earlier responses",
            ));
        }
        Ok(())
    }

    /// Reads what the command shows.
    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        self.page(path).await.map(|(body, _)| body)
    }

    /// As [`Self::get`], with the path of the next page from the header `Link`.
    pub(super) async fn page(&self, path: &str) -> anyhow::Result<(Bytes, Option<String>)> {
        self.instead(&Method::GET, path, "")?;
        let url = self.url_for(&Method::GET, path);
        let (status, headers, body) = self
            .client
            .ask(&url, Method::GET, HeaderMap::new(), Bytes::new())
            .await?;
        let link = headers.get(LINK).and_then(|link| link.to_str().ok());
        let next = link.and_then(|link| link.strip_prefix('<')?.strip_suffix(">; rel=\"next\""));
        let next = next.map(str::to_owned);
        Ok((client::success(&url, status, &headers, body)?, next))
    }

    /// Reads what the command needs before its own request. It is sent with `--curl` as well.
    pub(super) async fn look_up(&self, path: &str) -> anyhow::Result<Bytes> {
        self.client.send(&self.url(path), Method::GET, Bytes::new()).await
    }

    /// Sends a write under an `Idempotency-Key`. If its result is unknown, the error says how to repeat it safely.
    pub(super) async fn send(&self, method: Method, path: &str, body: String) -> anyhow::Result<Bytes> {
        self.instead(&method, path, &body)?;
        let key = self.key.clone().unwrap_or_else(random_key);
        let value = HeaderValue::try_from(&key)
            .map_err(|_| usage("--idempotency-key has a character that no header may have"))?;
        let url = self.url_for(&method, path);
        let headers = HeaderMap::from_iter([(IDEMPOTENCY_KEY, value)]);
        let (error, is_unknown) = match self.client.ask(&url, method, headers, body.into()).await {
            Ok((status, headers, body)) => match client::success(&url, status, &headers, body) {
                Ok(body) => return Ok(body),
                Err(error) => (
                    error,
                    matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT),
                ),
            },
            Err(error) => {
                let is_unknown = client::may_have_been_sent(&error);
                (error, is_unknown)
            }
        };
        if !is_unknown {
            return Err(error);
        }
        let complaint = CliError::new(Exit::Unavailable, "it is not known whether this was done").next(format!(
            "repeat the command with --idempotency-key {key}: then it is done once"
        ));
        Err(error.context(complaint))
    }

    /// With `--curl`, prints the request and ends the command.
    fn instead(&self, method: &Method, path: &str, body: &str) -> anyhow::Result<()> {
        if !self.is_only_printed {
            return Ok(());
        }
        print(&(self.curl(method, path, body) + "\n")).context("cannot print")?;
        Err(OnlyPrinted.into())
    }

    fn curl(&self, method: &Method, path: &str, body: &str) -> String {
        let mut line = "curl -s".to_owned();
        // curl sends GET without a body, and POST with one.
        if *method != (if body.is_empty() { Method::GET } else { Method::POST }) {
            line = format!("{line} -X {method}");
        }
        line = format!("{line} {}", shell_word(&self.url_for(method, path)));
        if self.client.has_token() {
            line = format!("{line} -H \"authorization: Bearer ${TOKEN_VARIABLE}\"");
        }
        if let Some(file) = &self.ca_file {
            line = format!("{line} --cacert {}", shell_word(&file.display().to_string()));
        }
        if let Some(key) = &self.key {
            line = format!("{line} -H {}", shell_word(&format!("idempotency-key: {key}")));
        }
        if !body.is_empty() {
            line = format!("{line} -d {}", shell_word(body));
        }
        line
    }
}

/// The path with this namespace in its query string, unless it has one.
fn with_namespace(path: &str, namespace: &Namespace) -> String {
    if path.contains("?namespace=") || path.contains("&namespace=") {
        return path.to_owned();
    }
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}namespace={namespace}")
}

fn random_key() -> String {
    let entropy = SystemEntropy::default();
    format!("{:016x}{:016x}", entropy.next_u64(), entropy.next_u64())
}

/// A name as a segment of a path. With other characters it could name something else, as `ci#2` does `ci`.
pub(super) fn segment<'a>(name: &'a str, of: &str) -> anyhow::Result<&'a str> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._:-".contains(&b);
    if name.is_empty() || !name.bytes().all(is_plain) {
        return Err(usage(format!("{name:?} is not a valid {of} name")));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api(key: Option<&str>) -> Api {
        Api {
            is_only_printed: true,
            key: key.map(str::to_owned),
            ..Api::at("http://h:1")
        }
    }

    #[test]
    fn a_request_can_be_printed_for_curl() {
        let api = api(None);
        for (method, body, line) in [
            (Method::GET, "", "curl -s 'http://h:1/v1/tasks/a'"),
            (Method::DELETE, "", "curl -s -X DELETE 'http://h:1/v1/tasks/a'"),
            (Method::POST, "", "curl -s -X POST 'http://h:1/v1/tasks/a'"),
            (
                Method::POST,
                r#"{"n":"it's"}"#,
                r#"curl -s 'http://h:1/v1/tasks/a' -d '{"n":"it'\''s"}'"#,
            ),
            (Method::PATCH, "{}", "curl -s -X PATCH 'http://h:1/v1/tasks/a' -d '{}'"),
        ] {
            assert_eq!(api.curl(&method, "/v1/tasks/a", body), line);
        }
        let line = self::api(Some("k")).curl(&Method::POST, "/x", "");
        assert_eq!(line, "curl -s -X POST 'http://h:1/x' -H 'idempotency-key: k'");
    }

    #[test]
    fn calls_on_tasks_name_the_namespace() {
        let api = Api {
            namespace: Namespace::parse("billing").expect("a name"),
            is_namespace_told: true,
            ..api(None)
        };
        for (path, whole) in [
            ("/v1/tasks/a", "/v1/tasks/a?namespace=billing"),
            ("/v1/fires?limit=1", "/v1/fires?limit=1&namespace=billing"),
            (
                "/v1/tasks?namespace=a&page_token=x",
                "/v1/tasks?namespace=a&page_token=x",
            ),
            ("/v1/cluster", "/v1/cluster"),
        ] {
            assert_eq!(api.url(path), format!("http://h:1{whole}"));
        }
    }

    #[test]
    fn the_namespace_default_is_sent_if_it_was_named() {
        let url = |is_namespace_told| {
            let api = Api {
                is_namespace_told,
                ..api(None)
            };
            api.url("/v1/tasks/a")
        };
        assert_eq!(url(true), "http://h:1/v1/tasks/a?namespace=default");
        assert_eq!(url(false), "http://h:1/v1/tasks/a");
    }

    #[test]
    fn the_flag_narrows_what_is_listed_and_revoked() {
        let api = Api {
            flagged_namespace: Some(Namespace::default()),
            ..api(None)
        };
        for (method, path, query) in [
            (Method::GET, "/v1/tokens", "?namespace=default"),
            (Method::DELETE, "/v1/tokens/t", "?namespace=default"),
            (Method::GET, "/v1/namespaces", "?namespace=default"),
            (Method::PUT, "/v1/namespaces/a", ""),
            (Method::GET, "/v1/cluster", ""),
        ] {
            assert_eq!(api.url_for(&method, path), format!("http://h:1{path}{query}"));
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_when_the_request_is_printed() {
        let error = api(None)
            .send(Method::POST, "/x", String::new())
            .await
            .expect_err("not sent");
        assert!(error.is::<OnlyPrinted>(), "{error:#}");
        let error = api(None).get("/x").await.expect_err("not sent");
        assert!(error.is::<OnlyPrinted>(), "{error:#}");
    }

    #[tokio::test]
    async fn a_write_without_an_answer_can_be_repeated_under_its_key() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let breaks_off = tokio::spawn(async move { drop(listener.accept().await) });
        let api = Api {
            key: Some("k1".to_owned()),
            ..Api::at(&format!("http://{address}"))
        };
        let error = api
            .send(Method::POST, "/x", String::new())
            .await
            .expect_err("no answer");
        breaks_off.await.expect("no panic");
        let (text, code) = crate::cli::exit::explain(&error);
        assert!(
            text.contains("not known") && text.contains("--idempotency-key k1"),
            "{text}"
        );
        assert_eq!(code, std::process::ExitCode::from(5));

        let error = api
            .send(Method::POST, "/x", String::new())
            .await
            .expect_err("nobody listens");
        let (text, _) = crate::cli::exit::explain(&error);
        assert!(text.contains("cannot reach") && !text.contains("not known"), "{text}");
    }
}
