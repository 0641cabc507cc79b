//! What all commands that talk to a node share: the flags that name it, and the clients.
//!
//! A new command flattens [`Online`], and [`Show`](crate::output::Show) if it prints a response.

mod curl;
#[cfg(test)]
pub(super) mod scripted;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use self::curl::Curl;
pub(super) use self::curl::is_only_printed;
use crate::exit::usage;
use crate::profile::{Profile, Profiles, read_token};
use crate::{installed, tls};
use anyhow::Context;
use xcron_client::{Builder, Client, Request, endpoint_url};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::secret::{ClusterSecret, read_key_file};
use xcron_types::id::Namespace;
use xcron_types::json::Timestamp;

const DEFAULT_URL: &str = "http://127.0.0.1:8000";
/// With their pauses, they outlast an election.
const FAILOVER_RETRIES: u32 = 6;
const API_HELP: &str =
    "API URL of any node [env: XCRON_API] [default: from the current profile, or http://127.0.0.1:8000]";
const API_VARIABLE: &str = "XCRON_API";
const NAMESPACE_HELP: &str = "Namespace to work in [env: XCRON_NAMESPACE] [default: the token's, or default]";
const NAMESPACE_VARIABLE: &str = "XCRON_NAMESPACE";
const TOKEN_VARIABLE: &str = "XCRON_TOKEN";
/// Names the file of the cluster secret, whose operator token is then used.
const SECRET_VARIABLE: &str = "XCRON_TOKEN_FROM_SECRET";
const CA_VARIABLE: &str = "XCRON_CA_FILE";
/// The variables that commands read, and a node does not.
pub(super) const VARIABLES: [&str; 5] = [
    SECRET_VARIABLE,
    API_VARIABLE,
    NAMESPACE_VARIABLE,
    TOKEN_VARIABLE,
    CA_VARIABLE,
];

/// The flags that say which node to use, and how.
#[derive(Debug, Default, clap::Args)]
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
pub(super) struct Api {
    sdk: Client,
    auxiliary_client: Client,
    /// The nodes to try, in order. Never empty.
    urls: Vec<String>,
    ca_file: Option<PathBuf>,
    builder: Builder,
    /// From the flag or the environment.
    pub(crate) namespace: Option<Namespace>,
    /// From the flag alone.
    flagged_namespace: Option<Namespace>,
    is_only_printed: bool,
    node_time: OnceLock<Timestamp>,
}

impl Online {
    /// The node that the flags, the environment or the current profile name, in this order.
    pub(super) fn api(&self) -> anyhow::Result<Api> {
        self.api_of(self.profile()?)
    }

    /// Like [`Self::api`], for a node that waits for its cluster and so knows only the operator token. On the node's own machine,
    /// that token replaces the one in the profile of `xcron setup`.
    pub(super) fn api_of_waiting_node(&self) -> anyhow::Result<Api> {
        let mut profile = self.profile()?;
        let secret = profile
            .ca_file
            .as_deref()
            .and_then(|ca_file| installed::secret_file(&profile.api, ca_file));
        if let Some(Ok(token)) = secret.as_deref().map(operator_token) {
            profile.token = Some(token);
        }
        self.api_of(profile)
    }

    fn api_of(&self, profile: Profile) -> anyhow::Result<Api> {
        let token = match (
            &self.token_file,
            variable_of(TOKEN_VARIABLE),
            variable_of(SECRET_VARIABLE),
        ) {
            (Some(path), ..) => Some(read_token(path)?),
            (None, None, Some(path)) => {
                Some(operator_token(path.as_ref()).with_context(|| format!("{SECRET_VARIABLE}={path}"))?)
            }
            (None, token, _) => token.or(profile.token),
        };
        let ca_file = (self.ca_file.clone())
            .or_else(|| variable_of(CA_VARIABLE).map(PathBuf::from))
            .or(profile.ca_file);
        self.connect(
            Profile {
                token,
                ca_file,
                ..profile
            },
            self.namespace()?,
        )
    }

    /// Takes nothing from the environment.
    pub(super) fn connect(&self, profile: Profile, namespace: Option<Namespace>) -> anyhow::Result<Api> {
        let Profile { token, ca_file, .. } = profile;
        let urls = self.node_urls(&profile.api);
        let mut builder = Client::builder().endpoints(&urls).retries(0);
        if urls.iter().any(|url| url.starts_with("https://")) {
            builder = builder.tls(tls::config(ca_file.as_deref())?);
        }
        if let Some(token) = &token {
            builder = builder.token(token);
        }
        // Even `default` is sent: without it, the node would use the token's namespace.
        if let Some(namespace) = &namespace {
            builder = builder.namespace(namespace.clone());
        }
        let auxiliary_client = builder.clone().no_idempotency_keys().build()?;
        if self.curl {
            builder = builder.no_idempotency_keys().transport(Curl {
                ca_file: ca_file.clone(),
            });
        }
        if let Some(key) = self.key.clone() {
            builder = builder.idempotency_keys(move || key.clone());
        }
        Ok(Api {
            sdk: builder.clone().build()?,
            builder,
            auxiliary_client,
            urls,
            ca_file,
            namespace,
            flagged_namespace: self.namespace.clone(),
            is_only_printed: self.curl,
            node_time: OnceLock::new(),
        })
    }

    /// The nodes to try, in order. Never empty. `XCRON_API` may list several, because the SDKs read that variable too.
    fn node_urls(&self, list: &str) -> Vec<String> {
        let listed = list.split(',').map(str::trim).filter(|url| !url.is_empty());
        let mut urls: Vec<String> = listed.map(endpoint_url).collect();
        if urls.is_empty() {
            // Keep a value without any URL, so that the command's error can quote it.
            urls.push(endpoint_url(list));
        }

        // A printed request counts as not sent, so the client would print it again for each further node.
        if self.curl {
            urls.truncate(1);
        }
        urls
    }

    /// Whether a flag is given that makes sense only with a node.
    pub(super) fn has_node_flag(&self) -> bool {
        self.url.is_some() || self.profile.is_some() || self.token_file.is_some() || self.curl
    }

    fn profile(&self) -> anyhow::Result<Profile> {
        let of_url = |api| Profile {
            api,
            ..Profile::default()
        };
        Ok(match (&self.url, &self.profile, variable_of(API_VARIABLE)) {
            (Some(url), _, _) => of_url(url.clone()),
            (None, Some(name), _) => Profiles::read()?.find(name)?,
            (None, None, Some(url)) => of_url(url),
            (None, None, None) => Profiles::read()?
                .in_use()?
                .unwrap_or_else(|| of_url(DEFAULT_URL.to_owned())),
        })
    }

    fn namespace(&self) -> anyhow::Result<Option<Namespace>> {
        let Some(name) = variable_of(NAMESPACE_VARIABLE).filter(|_| self.namespace.is_none()) else {
            return Ok(self.namespace.clone());
        };
        let namespace = Namespace::parse(&name).map_err(|error| usage(format!("{NAMESPACE_VARIABLE} {error}")))?;
        Ok(Some(namespace))
    }
}

pub(super) fn operator_token(secret_file: &Path) -> anyhow::Result<String> {
    Ok(ClusterSecret::parse(&read_key_file(secret_file)?.0)?
        .operator_tokens()
        .swap_remove(0))
}

fn variable_of(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Api {
    /// The client for the command's own request. With `--curl`, it prints the request and fails: see [`is_only_printed`].
    ///
    /// It tries each listed node once, and never retries: the exit code tells a script whether to.
    pub(super) fn sdk(&self) -> &Client {
        &self.sdk
    }

    /// The client for what a command needs besides its own request. It ignores `--curl` and `--idempotency-key`.
    pub(super) fn auxiliary_client(&self) -> &Client {
        &self.auxiliary_client
    }

    /// Like [`Self::auxiliary_client`], but skips the listed nodes that do not respond. A request about one node, such
    /// as its readiness, never moves to another node by itself.
    pub(super) async fn client_of_responding_node(&self) -> &Client {
        if self.urls.len() > 1 {
            // The client stays with the node that responds. If none does, the caller's request reports the error.
            let _ = self.auxiliary_client.whoami().await;
        }
        &self.auxiliary_client
    }

    /// The node's time. It is read once, so that all durations of a command count from the same instant.
    pub(super) async fn now(&self) -> anyhow::Result<Timestamp> {
        if let Some(now) = self.node_time.get() {
            return Ok(*now);
        }

        let now = match self.auxiliary_client.clock().await {
            Ok(reading) => reading.now,
            // `--curl` works without a node.
            Err(_) if self.is_only_printed => Timestamp::from_millis(SystemClock::default().wall_ms()),
            Err(error) => return Err(error.into()),
        };
        Ok(*self.node_time.get_or_init(|| now))
    }

    /// The URL of the first listed node.
    pub(super) fn url(&self) -> &str {
        &self.urls[0]
    }

    /// All listed nodes, as `--api` takes them. A message names them all, because any of them may have responded.
    pub(super) fn listed_urls(&self) -> String {
        self.urls.join(",")
    }

    pub(super) fn ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref()
    }

    /// Like [`Self::sdk`], for a command that must outlast a failover: it retries, and moves on to the cluster's other nodes.
    pub(super) async fn with_failover(&self) -> anyhow::Result<Client> {
        let scheme = self.url().split_once("://").map_or("http", |(scheme, _)| scheme);
        let nodes = self
            .auxiliary_client
            .cluster()
            .await
            .map_or_default(|cluster| cluster.nodes);
        let urls = nodes.iter().map(|node| format!("{scheme}://{}", node.api));
        let (own, others): (Vec<_>, Vec<_>) = urls.partition(|url| url == self.url());
        // Through a proxy or a tunnel, the nodes' addresses may be those of other machines, which must not get the token.
        let others = others.iter().filter(|_| !own.is_empty());
        Ok(self
            .builder
            .clone()
            .endpoints(others)
            .retries(FAILOVER_RETRIES)
            .build()?)
    }

    /// Limits a request about the whole cluster to the namespace in `--namespace`. The variable does not count here: it is often set
    /// once, for the commands on tasks.
    pub(super) fn narrowed<T>(&self, request: Request<T>) -> Request<T> {
        match &self.flagged_namespace {
            Some(namespace) => request.namespace(namespace),
            None => request,
        }
    }

    /// The namespace, if a flag or the environment names one.
    pub(super) fn requested_namespace(&self) -> Option<&str> {
        self.namespace.as_ref().map(Namespace::as_str)
    }

    /// Whether requests are printed instead of sent.
    pub(super) fn prints_curl_commands(&self) -> bool {
        self.is_only_printed
    }

    /// For commands that work on the tasks of all namespaces.
    pub(super) fn refuse_namespace(&self) -> anyhow::Result<()> {
        if self.flagged_namespace.is_some() {
            return Err(usage(
                "--namespace cannot be used with this command: it covers all namespaces",
            ));
        }
        if self.namespace.is_some() {
            return Err(usage(format!(
                "unset {NAMESPACE_VARIABLE} for this command: it covers all namespaces"
            )));
        }
        Ok(())
    }

    /// For commands on the default quota.
    pub(super) fn refuse_namespace_for_default(&self) -> anyhow::Result<()> {
        let why = "the default quota, which applies to all namespaces: use 'set NAME' or 'show NAME'";
        if self.flagged_namespace.is_some() {
            return Err(usage(format!("--namespace cannot be used with {why}")));
        }
        if self.namespace.is_some() {
            return Err(usage(format!("{NAMESPACE_VARIABLE} cannot be set for {why}")));
        }
        Ok(())
    }

    /// For commands whose requests depend on earlier responses.
    pub(super) fn refuse_curl(&self) -> anyhow::Result<()> {
        if self.is_only_printed {
            return Err(usage(
                "--curl cannot be used with this command: its requests depend on earlier responses",
            ));
        }
        Ok(())
    }
}

/// Refuses a name that nothing can have, as a usage error.
pub(super) fn segment<'a>(name: &'a str, of: &str) -> anyhow::Result<&'a str> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._:-".contains(&b);
    if name.is_empty() || !name.bytes().all(is_plain) {
        return Err(usage(format!("{name:?} is not a valid {of} name")));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use clap::Parser;
    use xcron_client::Error;

    use super::*;
    use crate::exit::explain;

    fn api(flags: &str) -> Api {
        #[derive(Parser)]
        struct Cli {
            #[command(flatten)]
            online: Online,
        }
        let cli = Cli::parse_from(["xcron"].into_iter().chain(flags.split(' ')));
        cli.online.api().expect("valid flags")
    }

    /// The URL that `--curl` prints.
    async fn url<T: std::fmt::Debug>(request: Request<T>) -> String {
        match request.send().await {
            Err(Error::NotSent { url, .. }) => url,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn the_namespace_default_is_sent_only_if_it_was_named() {
        for (flags, query) in [(" --namespace default", "?namespace=default"), ("", "")] {
            let api = api(&format!("--api h:1 --curl{flags}"));
            assert_eq!(
                url(api.sdk().tasks().get("a")).await,
                format!("http://h:1/v1/tasks/a{query}")
            );
        }
    }

    #[tokio::test]
    async fn the_flag_narrows_what_is_listed() {
        let api = api("--api h:1 --curl --namespace billing");
        let narrowed = api.narrowed(api.sdk().list_tokens());
        assert_eq!(url(narrowed).await, "http://h:1/v1/tokens?namespace=billing");
    }

    #[tokio::test]
    async fn nothing_is_sent_when_the_request_is_printed() {
        let error = api("--api h:1 --curl")
            .sdk()
            .tasks()
            .run("a")
            .await
            .expect_err("not sent");
        assert!(is_only_printed(&error.into()));
    }

    #[tokio::test]
    async fn a_write_without_a_response_can_be_repeated_under_its_key() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let breaks_off = tokio::spawn(async move { drop(listener.accept().await) });
        let api = api(&format!("--api {address} --idempotency-key k1"));
        let error = api.sdk().tasks().run("a").await.expect_err("no response");
        breaks_off.await.expect("no panic");
        let (text, code) = explain(&error.into());
        assert!(
            text.contains("is unknown") && text.contains("--idempotency-key k1"),
            "{text}"
        );
        assert_eq!(code, ExitCode::from(5));

        let error = api.sdk().tasks().run("a").await.expect_err("nobody listens");
        let (text, _) = explain(&error.into());
        assert!(text.contains("cannot reach") && !text.contains("unknown"), "{text}");
    }
}
