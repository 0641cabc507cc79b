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
mod memory;
mod origins;
mod shared;
mod show;
mod units;
mod values;
mod watchdog;

use std::net::SocketAddr;
use std::path::PathBuf;

use check::Number;
use clap::builder::BoolishValueParser;
use macros::settings;
use serde::{Deserialize, Serialize};

use xcron_core::release::{PREVIOUS, RELEASE};
use xcron_core::retry::{ATTEMPTS_MAX, DELAY_MS_MAX, RetryPolicy};
use xcron_fire::queues::{QueueLimits, SlowLimits};
use xcron_outbound::target_rules::{ProxyUrl, TargetRules, Targets};
use xcron_runtime::networks::Networks;
use xcron_runtime::open_files::Shares;
use xcron_types::id::GroupCount;
use xcron_types::limits::{CLOCK_HOLD_SECS_DEFAULT, GROUPS_DEFAULT, REPLICAS_DEFAULT};
use xcron_types::task::Capture;

pub use check::InvalidSetting;
pub use cluster::{OptionalAddress, Seeds, parse_groups};
pub use listen::{HostNames, NotAListen};
pub use load::{Flags, LoadError, Loaded, Source, check_file, load_file};
pub use memory::memory_budget;
pub use origins::{NotOrigins, PublicOrigins};
pub use shared::NODE_ORIGINS;
pub use show::show;
pub use watchdog::WatchdogUrl;

pub const AUTHORITY_KEY_FILE: &str = "authority.key";
const TIMEOUT_MS_MAX: u64 = 10 * 60 * 1_000;
const DAY_SECS: u64 = 24 * 60 * 60;
const DAY_MS: u64 = DAY_SECS * 1_000;

settings! {
    /// The settings of one node.
    pub struct Config in "" {
        /// Address and port of the API. Port 0 picks a free port
        #[arg(value_parser = listen::parse)]
        #[serde(deserialize_with = "listen::deserialize")]
        listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8_000)), "IP:PORT";
        /// Allow a non-loopback `listen` address without TLS or tokens. Every client that reaches it can change every task
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        allow_remote: bool = false, "BOOL";
        /// Additional address for /metrics, /healthz and /readyz, over plain HTTP and without a token
        metrics_listen: OptionalAddress = OptionalAddress::default(), "IP:PORT";
        /// URL that this node requests once a minute while every group can start runs, for a monitor that alerts on silence.
        /// It is never shown
        #[arg(hide_env_values = true)]
        watchdog_url: WatchdogUrl = WatchdogUrl::default(), "URL";
        /// PEM certificate chain of the API, reloaded when it changes. Clients must then use https
        tls_cert_file: PathBuf = PathBuf::new(), "FILE";
        /// PEM private key of the certificate
        tls_key_file: PathBuf = PathBuf::new(), "FILE";
        /// Require a token even if `listen` is a loopback address or `allow_remote` is set
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        require_token: bool = false, "BOOL";
        /// Networks whose clients may use the original API (/xcron/) without a token, in the `default` namespace
        compat_without_token: Networks = Networks::default(), "NET[,NET]";
        /// Networks of reverse proxies whose X-Forwarded-For and X-Forwarded-Proto headers are trusted
        trusted_proxies: Networks = Networks::default(), "NET[,NET]";
        /// Tokens that may name a person for the audit log, in the header `xcron-person`
        sign_on_tokens: String = String::new(), "NAME[,NAME]";
        /// Memory budget, which sizes the cache, the memtables and prepared bursts unless they are set. 0: the cgroup's limit, or else a
        /// quarter of the machine's memory
        #[serde(deserialize_with = "units::bytes")]
        memory_bytes: u64 = 0, "BYTES", in 0..=1 << 50;
        /// When started on a drained directory, wait instead of failing, so that a pod does not restart in a loop
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        idle_when_drained: bool = false, "BOOL";
        /// Data directory, created if missing
        data: PathBuf = PathBuf::from("./xcron-data"), "DIR";
        /// Number of Raft groups in a new cluster: a divisor of 10240, preferably at most 1024. Ignored for existing
        /// data
        #[arg(value_parser = cluster::parse_groups)]
        #[serde(deserialize_with = "cluster::deserialize_groups")]
        groups: GroupCount = GroupCount::new(GROUPS_DEFAULT).expect("limits.rs asserts that it divides SHARDS"), "COUNT";
        /// Address and port for traffic from other nodes (TCP and UDP). Leave empty for a standalone node
        peer_listen: OptionalAddress = OptionalAddress::default(), "IP:PORT";
        /// Address and port that other nodes connect to, if not `peer_listen` (behind NAT or a port mapping). A name is looked up at
        /// each start
        #[arg(value_parser = cluster::parse_advertised)]
        #[serde(deserialize_with = "cluster::deserialize_advertised")]
        peer_advertise: OptionalAddress = OptionalAddress::default(), "HOST:PORT";
        /// Peer addresses (host:port) of all other nodes in the cluster
        join: Seeds = Seeds::default(), "ADDR[,ADDR]";
        /// Whether an empty node creates a cluster. auto: unless `join` or `secret_file` is set; never: only on `xcron
        /// cluster init`
        found: Found = Found::Auto, "CHOICE";
        /// Name of this node, unique in its cluster and accepted wherever its id is. An empty node replaces a dead one
        /// of its name at once
        name: String = String::new(), "NAME";
        /// Failure domain of this node, such as a rack or site. Replicas are spread across zones where possible
        zone: String = String::new(), "NAME";
        /// Cluster secret file, one key per line. Defaults to `secret` in the data directory
        secret_file: PathBuf = PathBuf::new(), "FILE";
        /// File of keys that encrypt secret task headers at rest, the same on every node. If empty, they are not
        /// encrypted
        header_key_file: PathBuf = PathBuf::new(), "FILE";
        /// Store only what the previous release can read, so that the cluster can still be downgraded. Newer features
        /// are refused
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        allow_downgrade: bool = false, "BOOL";
        /// Replicas of each task, given enough nodes: 1, 3, 5 or 7
        replicas: u8 = REPLICAS_DEFAULT, "COUNT";
        /// How long a node must be down before its replicas are rebuilt on other nodes
        #[serde(deserialize_with = "units::secs")]
        replace_after_secs: u64 = 5 * 60, "SECS", in 10..=30 * DAY_SECS;
        /// How long runs are held after a wall clock jump of more than five minutes that no other node can confirm
        #[serde(deserialize_with = "units::secs")]
        clock_hold_secs: u64 = CLOCK_HOLD_SECS_DEFAULT, "SECS", in 1..=DAY_SECS;
        /// API rate limit per token, or per address for requests without a token. 0 means no limit
        requests_per_second: u32 = 0, "COUNT", in 0..=1_000_000;
        /// Record all task writes in the audit log, in addition to writes to recurring tasks, administrative actions and refused requests
        #[arg(action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        audit_writes: bool = false, "BOOL";
        /// Maximum concurrent API connections. At the limit, the longest-idle one is closed
        connections_max: u32 = 10_000, "COUNT", in 1..=1_000_000;
        /// Timeout for an API request, from its first byte to the response
        #[serde(deserialize_with = "units::millis")]
        request_timeout_ms: u64 = 10_000, "MS", in 1..=TIMEOUT_MS_MAX;
        /// Timeout for a client to send the request headers
        #[serde(deserialize_with = "units::millis")]
        header_timeout_ms: u64 = 5_000, "MS", up to request_timeout_ms;
        /// How long an API connection may stay idle between requests
        #[serde(deserialize_with = "units::millis")]
        keep_alive_ms: u64 = 75_000, "MS", in 1..=DAY_MS;
        /// Host names that a node on loopback accepts, for example behind a proxy. `.example.com` matches all
        /// subdomains
        allowed_hosts: HostNames = HostNames::default(), "NAME[,NAME]";
        /// Origins at which long jobs reach the API to report, such as `https://xcron.example.com`. On loopback it defaults to every
        /// node's address; elsewhere `callback.completion` requires it
        public_url: PublicOrigins = PublicOrigins::default(), "URL[,URL]";
        /// Longest time that a stopping node waits for its callbacks in flight. Those that remain are repeated
        #[serde(deserialize_with = "units::millis")]
        stop_timeout_ms: u64 = TIMEOUT_MS_MAX + 30_000, "MS", in 100..=2 * TIMEOUT_MS_MAX;
        /// How long finished tasks remain readable, and the ids of finished and deleted tasks reserved
        #[serde(deserialize_with = "units::secs")]
        retention_secs: u64 = DAY_SECS, "SECS", in 1..=10 * 366 * DAY_SECS;
        /// How long finished tasks with open failures are kept, or 0 to keep them for a person. `retention_secs` applies if it is longer
        #[serde(deserialize_with = "units::secs")]
        failed_retention_secs: u64 = 0, "SECS", in 0..=10 * 366 * DAY_SECS;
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
        /// Whether these limits of `fire` were set explicitly. Slow callbacks may exceed only their defaults.
        chose_in_flight_max: bool,
        chose_in_flight_per_target_max: bool,
        /// `peer_advertise`, if it is a name.
        peer_name: Option<String>,
        /// Open files for each part of the node. Computed at start, not a setting.
        files: Shares,
    }
}

settings! {
    /// How callbacks are made.
    pub struct Fire in "fire." {
        /// Maximum concurrent callbacks across all targets. Unless it is set, callbacks that take over a second may exceed it
        in_flight_max: u32 = 1_024, "COUNT", in 1..=100_000;
        /// Maximum concurrent callbacks to one target (scheme, host and port). Unless it is set, a slow receiver gets as many as it can take
        in_flight_per_target_max: u32 = 256, "COUNT", up to in_flight_max;
        /// Timeout for one attempt, from connecting to the end of the response
        #[serde(deserialize_with = "units::millis")]
        timeout_ms: u64 = xcron_core::target::DEFAULT_TIMEOUT_MS, "MS", in 1..=TIMEOUT_MS_MAX;
        /// Connection timeout for one attempt
        #[serde(deserialize_with = "units::millis")]
        connect_timeout_ms: u64 = 3_000, "MS", up to timeout_ms;
        /// Which attempts keep their response or error, unless the task sets `callback.capture`: failures, always or never
        capture: Capture = Capture::Failures, "WHEN";
        /// Maximum size of each namespace's kept responses and job output. Beyond it, the oldest are dropped
        #[serde(deserialize_with = "units::bytes")]
        output_bytes_max: u64 = 1 << 30, "BYTES", in 1 << 20..=1 << 40;
        /// Whether callbacks may go to private addresses and this machine. auto: only if the API requires no token
        private_targets: PrivateTargets = PrivateTargets::Auto, "CHOICE";
        /// Networks and hosts (api.example, .example) allowed even if private or denied. Denied ports and link-local or
        /// metadata addresses stay blocked
        allow_targets: Targets = Targets::default(), "TARGET[,TARGET]";
        /// Networks, hosts and ports (:25) to block. `fire.allow_targets` overrides networks and hosts, but not ports
        deny_targets: Targets = Targets::default(), "TARGET[,TARGET]";
        /// TOML file with headers and client certificates for specific targets, reloaded when it changes
        credentials_file: PathBuf = PathBuf::new(), "FILE";
        /// PEM certificates that callbacks trust in addition to the system's, such as a company CA
        ca_file: PathBuf = PathBuf::new(), "FILE";
        /// HTTP CONNECT proxy for callbacks: `http://host:port` or `http://user:password@host:port`
        #[arg(hide_env_values = true)]
        proxy: ProxyUrl = ProxyUrl::default(), "URL";
        /// Networks, hosts and ports that bypass `fire.proxy`
        proxy_exceptions: Targets = Targets::default(), "TARGET[,TARGET]";
        /// How far ahead upcoming runs are loaded into memory
        #[serde(deserialize_with = "units::millis")]
        window_ms: u64 = 60_000, "MS", in 1_000..=DAY_MS;
        /// Maximum upcoming runs in memory, regardless of `fire.window_ms`
        window_tasks_max: u32 = 100_000, "COUNT", in 1..=10_000_000;
        /// How long before its due time a task is read into memory. 0 turns this off
        #[serde(deserialize_with = "units::millis")]
        prepare_ms: u64 = 10_000, "MS", in 0..=600_000;
        /// Maximum memory for those tasks. Unless it is set, `memory_bytes` decides
        #[serde(deserialize_with = "units::bytes")]
        prepared_bytes: u64 = 512 << 20, "BYTES", in 0..=1 << 40;
        /// How long before a due time a connection to its target may be opened. Keep it below the receivers' idle timeout. 0 turns
        /// this off
        #[serde(deserialize_with = "units::millis")]
        preconnect_ms: u64 = 1_500, "MS", in 0..=30_000;
        /// Maximum delivered timers whose outcomes are recorded up to a second later during a burst. A crash repeats them. 0
        /// records each at once
        unrecorded_max: u32 = 50_000, "COUNT", in 0..=10_000_000;
    }
}

settings! {
    /// A [`RetryPolicy`] for tasks that have no `retry` of their own. Stating any of these settings replaces the default
    /// retries with it.
    #[derive(Copy)]
    pub struct Retry in "retry." {
        /// Maximum attempts per run, including the first. Any `retry` setting replaces the three days of default retries
        attempts_max: u16 = RetryPolicy::default().attempts_max, "COUNT", in 1..=ATTEMPTS_MAX.into();
        /// Delay before the second attempt
        #[serde(deserialize_with = "units::millis")]
        first_delay_ms: u64 = RetryPolicy::default().first_delay_ms, "MS", up to delay_max_ms;
        /// Backoff multiplier in percent: 300 triples the delay after each attempt
        factor_percent: u16 = RetryPolicy::default().factor_percent, "PERCENT", in 100..=1_000;
        /// Maximum delay between attempts, unless the target requests a longer one
        #[serde(deserialize_with = "units::millis")]
        delay_max_ms: u64 = RetryPolicy::default().delay_max_ms, "MS", in 1..=DELAY_MS_MAX;
        /// Random share of each delay, so that runs that failed together are not retried together
        jitter_percent: u8 = RetryPolicy::default().jitter_percent, "PERCENT", in 0..=100;
    }
    no settings {
        /// Whether any of the settings is stated, even if it has its default value.
        is_stated: bool,
    }
}

settings! {
    /// How the state is stored.
    pub struct Store in "store." {
        /// Block cache size. Unless it is set, `memory_bytes` decides
        #[serde(deserialize_with = "units::bytes")]
        cache_bytes: u64 = 64 << 20, "BYTES", in 1 << 20..=1 << 40;
        /// Size of each of three memtables. 0: as `store.cache_bytes` up to 64 MiB if that is set, or else by `memory_bytes`
        #[serde(deserialize_with = "units::bytes")]
        memtable_bytes: u64 = 0, "BYTES", in 0..=1 << 30;
        /// Interval between consistency checks of each group's replicas, plus the time a check takes at 2% of a core
        #[serde(deserialize_with = "units::secs")]
        verify_interval_secs: u64 = 3_600, "SECS", in 1..=30 * 86_400;
    }
}

settings! {
    /// What is logged, and how.
    pub struct Log in "log." {
        /// Log format
        format: LogFormat = LogFormat::Text, "FORMAT";
        /// Log level (error, warn, info, debug, trace), or comma-separated `target=level` pairs
        filter: String = "info".to_owned(), "FILTER";
    }
}

/// Whether a node without data may found a cluster by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Found {
    /// Create a cluster unless a setting refers to other nodes or another node makes contact.
    Auto,
    /// Create a cluster only on `xcron cluster init`.
    Never,
}

/// Whether callbacks may go to private addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PrivateTargets {
    /// Allow them only if the API requires no token.
    Auto,
    Allow,
    Deny,
}

/// Form of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A flow gets one connection beyond its permits for so much of `memory_bytes`. A request holds at most 256 KiB.
const MEMORY_PER_CALLBACK_BYTES: u64 = 256 << 10;

impl Config {
    pub(crate) fn queue_limits(&self) -> QueueLimits {
        QueueLimits {
            in_flight_max: self.fire.in_flight_max as usize,
            in_flight_per_target_max: self.fire.in_flight_per_target_max as usize,
        }
    }

    /// What slow callbacks may use in addition to the limits of `fire`. A limit that was set explicitly counts them too.
    pub(crate) fn slow_limits(&self) -> SlowLimits {
        let unless = |is_chosen: bool, extra: u32| if is_chosen { 0 } else { extra as usize };
        // The nodes of `xcron dev` have no memory budget.
        let fitting_memory = match self.memory_bytes {
            0 => u32::MAX,
            bytes => u32::try_from(bytes / MEMORY_PER_CALLBACK_BYTES).unwrap_or(u32::MAX),
        };
        SlowLimits {
            connections_max: unless(self.chose_in_flight_max, self.files.slow),
            reserved_max: unless(self.chose_in_flight_per_target_max, fitting_memory),
            beyond_flow_max: unless(self.chose_in_flight_per_target_max, self.fire.in_flight_per_target_max),
            aside_max: self.fire.window_tasks_max as usize,
        }
    }

    /// Whether callbacks may go to private addresses and to this machine.
    pub(crate) fn allows_private_targets(&self) -> bool {
        match self.fire.private_targets {
            PrivateTargets::Auto => !self.needs_token(),
            PrivateTargets::Allow => true,
            PrivateTargets::Deny => false,
        }
    }

    pub(crate) fn target_rules(&self) -> TargetRules {
        TargetRules {
            allows_private: self.allows_private_targets(),
            allow: self.fire.allow_targets.clone(),
            deny: self.fire.deny_targets.clone(),
        }
    }

    /// The release that this node announces to its peers. Announcing the previous one keeps the cluster from storing
    /// data that would prevent a downgrade.
    pub(crate) fn announced_release(&self) -> u16 {
        if self.allow_downgrade { PREVIOUS } else { RELEASE }
    }

    /// Whether these are the settings of a first node, which founds a cluster by itself if it has no data.
    pub(crate) fn may_found_by_itself(&self) -> bool {
        self.found == Found::Auto && self.join.0.is_empty() && self.secret_file.as_os_str().is_empty()
    }

    /// Whether the certificate is one of `xcron setup`, which keeps its authority beside it.
    pub(crate) fn is_set_up(&self) -> bool {
        self.scheme() == "https" && self.tls_cert_file.with_file_name(AUTHORITY_KEY_FILE).exists()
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

impl Retry {
    /// The policy for tasks without one of their own. `None` unless one of these settings is stated.
    pub fn stated_policy(self) -> Option<RetryPolicy> {
        if self == Self::default() {
            return None;
        }
        Some(RetryPolicy {
            attempts_max: self.attempts_max,
            first_delay_ms: self.first_delay_ms,
            factor_percent: self.factor_percent,
            delay_max_ms: self.delay_max_ms,
            jitter_percent: self.jitter_percent,
            age_max_ms: 0,
        })
    }
}

#[cfg(test)]
mod tests;
