//! Parses `/etc/resolv.conf` and `/etc/hosts` as glibc does (resolv.conf(5), hosts(5)), without I/O.
//!
//! Existing crates disagree with glibc about which lines are valid, which could send a callback to a different host.
//! The one intended difference here is that a byte order mark and CR LF are accepted.

use std::collections::HashMap;
use std::net::IpAddr;

/// glibc asks only this many name servers.
const SERVERS_MAX: usize = 3;
/// glibc lowers a higher `ndots` to this.
const DOTS_MAX: usize = 15;

/// Environment variables that override `resolv.conf`.
#[derive(Clone, Debug, Default)]
pub(super) struct Environment {
    /// `LOCALDOMAIN`: replaces the search list.
    pub(super) domains: Option<String>,
    /// `RES_OPTIONS`: read after the options of the file.
    pub(super) options: Option<String>,
}

/// The meaning of `resolv.conf`. `timeout`, `attempts` and `rotate` are not used: `servers.rs` has its own schedule.
#[derive(Debug, Default)]
pub(super) struct Conf {
    /// Name server addresses, each with the interface given after `%`, if any.
    pub(super) servers: Vec<(IpAddr, Option<String>)>,
    /// The domains in which a name is looked up, in order. The root is the empty text.
    pub(super) search: Vec<String>,
    /// A name with at least this number of dots is first tried without a search domain.
    pub(super) dots: usize,
    /// `no-tld-query`: a name without a dot is tried only in the search domains.
    pub(super) needs_domain: bool,
    /// `no-aaaa`: IPv6 addresses are not looked up.
    pub(super) is_ipv4_only: bool,
    /// `use-vc`: queries use TCP instead of UDP.
    pub(super) is_tcp_only: bool,
}

impl Conf {
    /// Parses `resolv.conf`. `own_domain`, the part of this machine's name after the first dot, is the default search
    /// domain.
    pub(super) fn new(file: &[u8], environment: &Environment, own_domain: Option<String>) -> Self {
        let mut conf = Self {
            // glibc's default for `ndots`.
            dots: 1,
            ..Self::default()
        };

        let mut domains_in_file = None;
        for line in decode_text(file).lines() {
            // A line has the form `KEYWORD ARGUMENTS`. Comments and indented lines match no keyword, and are ignored.
            let Some((keyword, arguments)) = line.split_once([' ', '\t']) else {
                continue;
            };

            let first_argument = arguments.split_ascii_whitespace().next();
            match (keyword, first_argument) {
                ("domain", Some(domain)) => domains_in_file = Some(vec![domain.to_owned()]),
                ("search", Some(_)) => {
                    domains_in_file = Some(arguments.split_ascii_whitespace().map(str::to_owned).collect());
                }
                ("nameserver", Some(address)) => conf.servers.extend(parse_server(address)),
                ("options", _) => conf.set_options(arguments),
                _ => {}
            }
        }
        conf.servers.truncate(SERVERS_MAX);

        // Options from the environment come last, so that they override the file's.
        conf.set_options(environment.options.as_deref().unwrap_or_default());
        conf.search = search_domains(environment, domains_in_file, own_domain);
        conf
    }

    fn set_options(&mut self, options: &str) {
        for option in options.split_ascii_whitespace() {
            if let Some(number) = option.strip_prefix("ndots:") {
                let digits = number.bytes().take_while(u8::is_ascii_digit);
                self.dots = digits.fold(0, |dots, digit| (dots * 10 + usize::from(digit - b'0')).min(DOTS_MAX));
            }
            self.needs_domain |= matches!(option, "no-tld-query" | "no_tld_query");
            self.is_ipv4_only |= option == "no-aaaa";
            self.is_tcp_only |= option == "use-vc";
        }
    }
}

/// Chooses the DNS search domains: those in `LOCALDOMAIN`, else those in `resolv.conf`, else this machine's own domain.
/// A leading dot is removed from each.
fn search_domains(
    environment: &Environment,
    domains_in_file: Option<Vec<String>>,
    own_domain: Option<String>,
) -> Vec<String> {
    let domains_in_environment = environment.domains.as_deref().map(local_domains);
    let domains = domains_in_environment
        .or(domains_in_file)
        .unwrap_or_else(|| own_domain.into_iter().collect());

    let without_leading_dot = |domain: &String| domain.strip_prefix('.').unwrap_or(domain).to_owned();
    domains.iter().map(without_leading_dot).collect()
}

/// Parses a name server's address and optional interface, such as `fe80::1%eth0`.
fn parse_server(word: &str) -> Option<(IpAddr, Option<String>)> {
    let mut parts = word.splitn(2, '%');
    Some((parts.next()?.parse().ok()?, parts.next().map(str::to_owned)))
}

/// Splits `LOCALDOMAIN` into search domains. The first counts even if it is empty, so an empty variable disables the
/// search.
fn local_domains(variable: &str) -> Vec<String> {
    let mut words = variable.lines().next().unwrap_or_default().split([' ', '\t']);
    let first = words.next().into_iter();
    let all = first.chain(words.filter(|word| !word.is_empty()));
    all.map(str::to_owned).collect()
}

/// Parses `/etc/hosts` into a map from lower-case host names to their addresses. Invalid lines are skipped.
pub(super) fn parse_hosts(file: &[u8]) -> HashMap<Box<str>, Vec<IpAddr>> {
    let mut hosts: HashMap<_, Vec<_>> = HashMap::new();
    for line in decode_text(file).lines() {
        // A line has the form `ADDRESS NAME... # comment`.
        let without_comment = line.split('#').next().unwrap_or_default();
        let mut words = without_comment.split_ascii_whitespace();
        let Some(address) = words.next().and_then(|word| word.parse().ok()) else {
            continue;
        };

        for name in words {
            let addresses = hosts.entry(name.to_ascii_lowercase().into()).or_default();
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    hosts
}

/// Decodes a file as UTF-8 without its byte order mark. Invalid bytes affect only the word that contains them.
fn decode_text(file: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file))
}
