//! Checks the bounds of settings, and the relations between them.
//!
//! The bounds of a number are declared in `config.rs`.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::config::Config;
use xcron_outbound::target_rules::NotAProxy;
use xcron_types::cluster::is_node_name;
use xcron_types::limits::{NODE_NAME_BYTES_MAX, REPLICAS_MAX, ZONE_BYTES_MAX};

/// Why a value is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// A number is outside its bounds.
    #[error("{0}")]
    Range(Number),
    /// Other machines could read the tokens on their way.
    #[error(
        "listen = {listen}: other machines can reach this address, so the API requires TLS: set tls_cert_file and \
         tls_key_file. Alternatively, listen on 127.0.0.1, or set allow_remote = true (--allow-remote) on a trusted \
         network"
    )]
    Remote { listen: SocketAddr },
    /// A certificate without a key, or a key without a certificate.
    #[error("{has} is set but {lacks} is not: TLS requires both")]
    Tls { has: &'static str, lacks: &'static str },
    /// The path is empty or not UTF-8.
    #[error("data: must be a non-empty UTF-8 path")]
    Data,
    /// An even number of voters tolerates no more failures than the odd number below it.
    #[error("replicas = {replicas}: must be odd, from 1 to {REPLICAS_MAX}: an even number adds no fault tolerance")]
    Replicas { replicas: u8 },
    /// Other nodes could not connect to this address.
    #[error(
        "peer_listen = {listen}: this address is advertised to other nodes, so it must be a specific address of this \
         machine; or set peer_advertise (--peer-advertise) to the address they should use"
    )]
    PeerListen { listen: SocketAddr },
    /// Other nodes could not connect to the advertised address.
    #[error(
        "peer_advertise = {advertise}: must be an address and port that other nodes can reach; requires peer_listen, \
         with the same IP version"
    )]
    PeerAdvertise { advertise: SocketAddr },
    /// A node that joins a cluster must have an address for the other nodes.
    #[error("join: requires peer_listen (--peer-listen), the address at which other nodes reach this one")]
    Join,
    /// The zone is too long, or has characters that a table cannot show.
    #[error("zone = {zone:?}: must be at most {ZONE_BYTES_MAX} characters: letters, digits and . _ -")]
    Zone { zone: String },
    #[error(
        "name = {name:?}: must be at most {NODE_NAME_BYTES_MAX} letters, digits and . _ -, begin with a letter or digit, and \
         not be 16 hex digits like a node id"
    )]
    Name { name: String },
    #[error("watchdog_url: {0}")]
    Watchdog(&'static str),
    #[error("fire.proxy: {0}")]
    Proxy(NotAProxy),
    /// The filter is invalid.
    #[error("log.filter = {filter:?}: {why}")]
    Filter { filter: String, why: String },
}

/// The value of a number, and its bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Number {
    pub key: &'static str,
    pub value: u64,
    pub range: RangeInclusive<u64>,
    /// If the upper bound is the value of another setting, the name of that setting.
    pub bounded_by: Option<&'static str>,
}

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (min, max) = (self.range.start(), self.range.end());
        write!(f, "{} = {}: must be {min} to {max}", self.key, self.value)?;
        self.bounded_by.map_or(Ok(()), |other| write!(f, " ({other})"))
    }
}

impl InvalidSetting {
    /// The key of the invalid setting.
    pub fn key(&self) -> &'static str {
        match self {
            Self::Range(number) => number.key,
            Self::Remote { .. } => "listen",
            Self::Tls { has, .. } => has,
            Self::Data => "data",
            Self::Replicas { .. } => "replicas",
            Self::PeerListen { .. } => "peer_listen",
            Self::PeerAdvertise { .. } => "peer_advertise",
            Self::Join => "join",
            Self::Zone { .. } => "zone",
            Self::Name { .. } => "name",
            Self::Watchdog(_) => "watchdog_url",
            Self::Proxy(_) => "fire.proxy",
            Self::Filter { .. } => "log.filter",
        }
    }
}

impl Config {
    /// Checks bounds and relations between settings. Returns the first error.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        let files = [
            ("tls_cert_file", &self.tls_cert_file),
            ("tls_key_file", &self.tls_key_file),
        ];
        let (has, lacks): (Vec<_>, Vec<_>) = files.iter().partition(|(_, file)| **file != Path::new(""));
        if let ([(has, _)], [(lacks, _)]) = (&has[..], &lacks[..]) {
            return Err(InvalidSetting::Tls { has, lacks });
        }
        if !self.listen.ip().to_canonical().is_loopback() && !self.allow_remote && has.is_empty() {
            return Err(InvalidSetting::Remote { listen: self.listen });
        }
        if self.data == Path::new("") || self.data.to_str().is_none() {
            return Err(InvalidSetting::Data);
        }
        self.validate_cluster()?;
        self.fire.proxy.server().map_err(InvalidSetting::Proxy)?;
        self.watchdog_url.url().map_err(InvalidSetting::Watchdog)?;
        let mut numbers = self.numbers();
        // A setting that is the bound of another one is checked first.
        numbers.sort_by_key(|number| number.bounded_by.is_some());
        if let Some(wrong) = numbers.into_iter().find(|number| !number.range.contains(&number.value)) {
            return Err(InvalidSetting::Range(wrong));
        }
        let filter = &self.log.filter;
        let refused = |why: String| InvalidSetting::Filter {
            filter: filter.clone(),
            why,
        };
        EnvFilter::builder()
            .parse(filter)
            .map_err(|error| refused(error.to_string()))?;
        match misspelt_level(filter) {
            Some(word) => Err(refused(format!(
                "{word:?} is not a log level, and as a module name it would silence all other modules: use trace, \
                 debug, info, warn, error or off, or set a module's level as in info,xcron_cluster::raft=debug"
            ))),
            None => Ok(()),
        }
    }
}

/// A part of the filter that the parser accepts as the name of a module, although it is probably a misspelt level.
fn misspelt_level(filter: &str) -> Option<&str> {
    let parts = filter.split(',').map(str::trim).filter(|part| !part.is_empty());
    let is_level = |part: &str| part.parse::<LevelFilter>().is_ok();
    let is_module = |part: &str| part.contains(['=', ':', '[']) || part.starts_with("xcron");
    parts.into_iter().find(|part| !is_level(part) && !is_module(part))
}

impl Config {
    fn validate_cluster(&self) -> Result<(), InvalidSetting> {
        if self.replicas.is_multiple_of(2) || self.replicas > REPLICAS_MAX {
            return Err(InvalidSetting::Replicas {
                replicas: self.replicas,
            });
        }
        if let Some(advertise) = self.peer_advertise.0 {
            let is_of_its_kind = |listen: SocketAddr| listen.is_ipv4() == advertise.is_ipv4();
            let fits = self.peer_listen.0.is_some_and(is_of_its_kind);
            if !fits || advertise.ip().is_unspecified() || advertise.port() == 0 {
                return Err(InvalidSetting::PeerAdvertise { advertise });
            }
        }
        if let Some(listen) = self.peer_listen.0
            && listen.ip().is_unspecified()
            && self.peer_advertise.0.is_none()
            && self.peer_name.is_none()
        {
            return Err(InvalidSetting::PeerListen { listen });
        }
        if !self.join.0.is_empty() && self.peer_listen.0.is_none() {
            return Err(InvalidSetting::Join);
        }
        if !self.name.is_empty() && !is_node_name(&self.name) {
            return Err(InvalidSetting::Name {
                name: self.name.clone(),
            });
        }
        let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
        if self.zone.len() > ZONE_BYTES_MAX || !self.zone.bytes().all(allowed) {
            return Err(InvalidSetting::Zone {
                zone: self.zone.clone(),
            });
        }
        Ok(())
    }
}
