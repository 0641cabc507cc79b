//! The settings of a node. Each is declared once, with its name, meaning, type, default and bounds.
//!
//! `config/macros.rs` generates the structs, the keys of the TOML file, the flags of `serve` and the variables `XCRON_*`.
//! `config/load.rs` reads the sources and merges them. `config/check.rs` checks relations between settings. Fixed bounds that
//! are no settings are in `limits.rs`.

mod check;
mod cluster;
mod listen;
mod load;
mod macros;
mod show;
mod values;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use serde::{Deserialize, Serialize};

use check::Number;
use macros::settings;
use xcron_core::retry::{ATTEMPTS_MAX, DELAY_MS_MAX, RetryPolicy};
use xcron_fire::target_rules::{ProxyUrl, Targets};
use xcron_runtime::networks::Networks;
use xcron_runtime::open_files::Shares;
use xcron_types::id::GroupCount;
use xcron_types::limits::{CLOCK_HOLD_SECS_DEFAULT, FAILED_MS_MAX, GROUPS_DEFAULT, REPLICAS_DEFAULT};

pub use check::InvalidSetting;
pub use cluster::{OptionalAddress, Seeds, parse_groups};
pub use listen::{HostNames, NotAListen};
pub use load::{Flags, LoadError, Loaded, Source, check_file};
pub use show::show;

const TIMEOUT_MS_MAX: u64 = 10 * 60 * 1_000;
const DAY_SECS: u64 = 24 * 60 * 60;
const DAY_MS: u64 = DAY_SECS * 1_000;

settings! {
    /// The settings of one node.
    pub struct Config in "" {
        /// Address and port of the API; port 0 takes any free one
        #[arg(value_parser = listen::parse)]
        #[serde(deserialize_with = "listen::deserialize")]
        listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8_000)), "IP:PORT";
        /// Let `listen` be an address that other machines reach without TLS and tokens: every client there may do everything
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        allow_remote: bool = false, "BOOL";
        /// One more address and port, for monitoring: /metrics, /healthz and /readyz, over plain HTTP and without a token
        metrics_listen: OptionalAddress = OptionalAddress::default(), "IP:PORT";
        /// Certificate of the API in PEM, with its chain; it is read again when it changes. Clients must then use https
        tls_cert_file: PathBuf = PathBuf::new(), "FILE";
        /// Private key of the certificate, in PEM
        tls_key_file: PathBuf = PathBuf::new(), "FILE";
        /// Refuse requests without a token also where `listen` is a loopback address, or `allow_remote` is set
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        require_token: bool = false, "BOOL";
        /// Networks whose clients may use the original API (/xcron/) without a token, in the namespace `default`
        compat_without_token: Networks = Networks::default(), "NET[,NET]";
        /// Networks of reverse proxies whose X-Forwarded-For and X-Forwarded-Proto are believed
        trusted_proxies: Networks = Networks::default(), "NET[,NET]";
        /// Directory of everything the node stores; made when missing
        data: PathBuf = PathBuf::from("./xcron-data"), "DIR";
        /// Raft groups of a new cluster, a divisor of 10240, best at most 1024; without effect on data that exists
        #[arg(value_parser = cluster::parse_groups)]
        #[serde(deserialize_with = "cluster::deserialize_groups")]
        groups: GroupCount = GroupCount::new(GROUPS_DEFAULT).expect("limits.rs asserts that it divides SHARDS"), "COUNT";
        /// Address and port for the other nodes (TCP and UDP), one that they can reach; empty: a node alone
        peer_listen: OptionalAddress = OptionalAddress::default(), "IP:PORT";
        /// Address and port at which the other nodes reach this one, where that is not `peer_listen`: behind NAT or a port mapping
        peer_advertise: OptionalAddress = OptionalAddress::default(), "IP:PORT";
        /// Peer addresses (host:port) of all other nodes of the cluster
        join: Seeds = Seeds::default(), "ADDR[,ADDR]";
        /// Whether a node without data founds a cluster by itself. auto: if it has neither `join` nor a given secret; never: only by `xcron cluster init`
        found: Found = Found::Auto, "CHOICE";
        /// What fails together with this node (a rack, a site): copies of a task are kept in different zones where possible
        zone: String = String::new(), "NAME";
        /// File with the cluster's secret, a key on each line; empty: the file `secret` of the data directory
        secret_file: PathBuf = PathBuf::new(), "FILE";
        /// File with keys that encrypt the secret headers of tasks on disk, the same on every node; empty: they are not encrypted
        header_key_file: PathBuf = PathBuf::new(), "FILE";
        /// Copies of every task, where there are so many nodes: 1, 3, 5 or 7
        replicas: u8 = REPLICAS_DEFAULT, "COUNT";
        /// Time a node must be dead before its copies are made elsewhere
        replace_after_secs: u64 = 5 * 60, "SECS", in 10..=30 * DAY_SECS;
        /// Time a jump of the wall clock by more than five minutes is held that no other node can confirm
        clock_hold_secs: u64 = CLOCK_HOLD_SECS_DEFAULT, "SECS", in 1..=DAY_SECS;
        /// Requests to the API that one token, or one address without a token, may make in a second; 0: no limit
        requests_per_second: u32 = 0, "COUNT", in 0..=1_000_000;
        /// Record writes on tasks in the audit log too, and not only the operation of the cluster and refusals
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        audit_writes: bool = false, "BOOL";
        /// Connections to the API at the same time; for one more the longest idle one is closed
        connections_max: u32 = 10_000, "COUNT", in 1..=1_000_000;
        /// Time one API request may take, from its first byte to its answer
        request_timeout_ms: u64 = 10_000, "MS", in 1..=TIMEOUT_MS_MAX;
        /// Time a client may take to send the head of a request
        header_timeout_ms: u64 = 5_000, "MS", up to request_timeout_ms;
        /// Time a client's connection to the API may stay idle between two requests
        keep_alive_ms: u64 = 75_000, "MS", in 1..=DAY_MS;
        /// Host names by which clients may call a node that listens on loopback, as behind a proxy; `.example.com` for all below
        allowed_hosts: HostNames = HostNames::default(), "NAME[,NAME]";
        /// Time a stop may take, from the signal on: what runs then is cut, and done again by whoever leads next
        stop_timeout_ms: u64 = 8_000, "MS", in 100..=TIMEOUT_MS_MAX;
        /// How long finished and deleted tasks can be queried, and their ids stay taken
        retention_secs: u64 = DAY_SECS, "SECS", in 1..=10 * 366 * DAY_SECS;
        /// How long finished tasks with failed fires are kept, so that these can be sent again; `retention_secs` if that is longer
        failed_retention_secs: u64 = FAILED_MS_MAX / 1_000, "SECS", in 1..=10 * 366 * DAY_SECS;
    }
    tables {
        fire: Fire,
        retry: Retry,
        store: Store,
        log: Log,
    }
    no settings {
        /// `--rejoin` of `serve`. It holds for one start only, so it is no key of the file and no variable.
        rejoin: bool,
        /// Whether `groups` was set explicitly. If the data has another number of groups, a warning is logged then.
        chose_groups: bool,
        /// Open files for each part of the node. Computed at start, not a setting.
        files: Shares,
    }
}

settings! {
    /// How callbacks are made.
    pub struct Fire in "fire." {
        /// Callbacks in flight at the same time, to all targets
        in_flight_max: u32 = 1_024, "COUNT", in 1..=100_000;
        /// Callbacks in flight at the same time to one target (scheme, host and port)
        in_flight_per_target_max: u32 = 256, "COUNT", up to in_flight_max;
        /// Time one attempt may take, connecting included
        timeout_ms: u64 = 10_000, "MS", in 1..=TIMEOUT_MS_MAX;
        /// Time one attempt may take to connect
        connect_timeout_ms: u64 = 3_000, "MS", up to timeout_ms;
        /// Whether callbacks may go to private addresses and to this machine. auto: if the API needs no token
        private_targets: PrivateTargets = PrivateTargets::Auto, "CHOICE";
        /// Targets that are allowed in any case: networks, and host names such as api.example or .example
        allow_targets: Targets = Targets::default(), "TARGET[,TARGET]";
        /// Targets that are refused unless `fire.allow_targets` has them: the same, and ports such as :25
        deny_targets: Targets = Targets::default(), "TARGET[,TARGET]";
        /// File with headers and client certificates for certain targets, in TOML; it is read again when it changes
        credentials_file: PathBuf = PathBuf::new(), "FILE";
        /// Certificates in PEM that callbacks trust besides those of this machine, such as a company's CA
        ca_file: PathBuf = PathBuf::new(), "FILE";
        /// HTTP proxy through which callbacks go, by CONNECT: `http://host:port`, with `user:password@` before the host if it needs them
        #[arg(hide_env_values = true)]
        proxy: ProxyUrl = ProxyUrl::default(), "URL";
        /// Targets that are called without `fire.proxy`: networks, host names and ports
        proxy_exceptions: Targets = Targets::default(), "TARGET[,TARGET]";
        /// How far ahead of now dues are held in memory
        window_ms: u64 = 60_000, "MS", in 1_000..=DAY_MS;
        /// How many dues are held in memory at most, whatever `fire.window_ms` says
        window_tasks_max: u32 = 100_000, "COUNT", in 1..=10_000_000;
    }
}

settings! {
    /// How often and how soon a failed callback is tried again, if its task has no `retry` of its own: [`RetryPolicy`] as
    /// settings.
    #[derive(Copy)]
    pub struct Retry in "retry." {
        /// Attempts of one fire in all, the first included
        attempts_max: u16 = RetryPolicy::default().attempts_max, "COUNT", in 1..=ATTEMPTS_MAX.into();
        /// Delay before the second attempt
        first_delay_ms: u64 = RetryPolicy::default().first_delay_ms, "MS", up to delay_max_ms;
        /// Each further delay, as a part of the one before: 300 is three times as long
        factor_percent: u16 = RetryPolicy::default().factor_percent, "PERCENT", in 100..=1_000;
        /// Longest delay between two attempts, unless the target asks for more
        delay_max_ms: u64 = RetryPolicy::default().delay_max_ms, "MS", in 1..=DELAY_MS_MAX;
        /// Part of each delay that is drawn at random, so that fires that failed together do not come back together
        jitter_percent: u8 = RetryPolicy::default().jitter_percent, "PERCENT", in 0..=100;
    }
}

settings! {
    /// How the state is stored.
    pub struct Store in "store." {
        /// Memory for blocks of the state that were read from disk; new rows take up to three times this, 192 MiB at most
        cache_bytes: u64 = 64 << 20, "BYTES", in 1 << 20..=1 << 40;
        /// How often the replicas of each group are checked and compared, plus the time that this takes at 2 % of a core
        verify_interval_secs: u64 = 3_600, "SECS", in 1..=30 * 86_400;
    }
}

settings! {
    /// What is logged, and how.
    pub struct Log in "log." {
        /// Form of a log line
        format: LogFormat = LogFormat::Text, "FORMAT";
        /// What is logged: a level (error, warn, info, debug, trace), or `target=level` pairs separated by commas
        filter: String = "info".to_owned(), "FILTER";
    }
}

/// Whether a node without data may found a cluster by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Found {
    /// If no setting refers to other nodes, and none of them calls.
    Auto,
    /// Only `xcron cluster init` founds one.
    Never,
}

/// Whether callbacks may go to private addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PrivateTargets {
    /// Only if whoever reaches the API could reach them too: it needs no token.
    Auto,
    Allow,
    Deny,
}

/// Form of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl Config {
    /// Whether callbacks may go to private addresses and to this machine.
    pub fn allows_private_targets(&self) -> bool {
        match self.fire.private_targets {
            PrivateTargets::Auto => !self.needs_token(),
            PrivateTargets::Allow => true,
            PrivateTargets::Deny => false,
        }
    }

    /// Whether these are the settings of a first node, which founds a cluster by itself if it has no data.
    pub fn may_found_by_itself(&self) -> bool {
        self.found == Found::Auto && self.join.0.is_empty() && self.secret_file.as_os_str().is_empty()
    }

    /// How clients speak with the API: `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.tls_cert_file.as_os_str().is_empty() {
            "http"
        } else {
            "https"
        }
    }

    /// Whether the API refuses requests without a token.
    pub fn needs_token(&self) -> bool {
        let is_trusted = self.listen.ip().to_canonical().is_loopback() || self.allow_remote;
        self.require_token || !is_trusted
    }
}

impl From<Retry> for RetryPolicy {
    fn from(settings: Retry) -> Self {
        let Retry {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
        } = settings;
        Self {
            attempts_max,
            first_delay_ms,
            factor_percent,
            delay_max_ms,
            jitter_percent,
            age_max_ms: 0,
        }
    }
}

#[cfg(test)]
mod tests;
