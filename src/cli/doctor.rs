//! `xcron doctor`: checks that this machine can run a node with these settings. It leaves nothing behind.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use serde_json::json;

use crate::config::refuse;
use crate::output::Format;
use crate::platform::PLATFORM;
use crate::{installed, process};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::disk::{DISK_BYTES_MIN, Disk, DiskOf, LOW_BYTES};
use xcron_runtime::secret::PEM_WARNING;
use xcron_runtime::socket::listen_blocking;
use xcron_server::config::{Config, Flags};
use xcron_server::node;
use xcron_storage::identity::{DataDirectory, IdentityError, IdentityStore};
use xcron_types::instant::rfc3339_ms;

const SYNCS: u32 = 20;
const SLOW_SYNC: Duration = Duration::from_millis(20);
/// The beginning of 2026. No release is older.
const EARLIEST_MS: u64 = 1_767_225_600_000;
/// File systems that lose synced data or do not keep locks, by their numbers in statfs(2).
const UNFIT: [(u32, &str); 6] = [
    (0x0102_1994, "tmpfs"),
    (0x794c_7630, "overlayfs"),
    (0x6969, "NFS"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x6573_5546, "FUSE"),
];

/// Arguments of `xcron doctor`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    format: Format,
}

enum Finding {
    Good(String),
    Warning(String),
    /// A node would not start, or would do harm.
    Problem(String),
}
use Finding::{Good, Problem, Warning};

impl Finding {
    fn print(&self, subject: &str, format: Format) -> anyhow::Result<()> {
        let (level, text) = match self {
            Good(text) => ("ok", text),
            Warning(text) => ("warning", text),
            Problem(text) => ("PROBLEM", text),
        };
        let result = json!({ "level": level.to_lowercase(), "subject": subject, "message": text });
        format.result(&format!("{level:<8} {subject:<15} {text}\n"), &result)
    }
}

pub(super) fn run(Args { mut flags, format }: Args) -> anyhow::Result<ExitCode> {
    let names_no_node = flags.names_no_node();
    if names_no_node && let Some(path) = installed::settings_file(installed::DIRECTORY.as_ref())? {
        Good(format!("reading {}", path.display())).print("settings", format)?;
        flags.set_file(path);
    }
    let (config, is_installed) = match flags.load() {
        Ok(loaded) => (loaded.config, names_no_node && loaded.file.is_some()),
        Err(error) => return Ok(refuse(&error)),
    };

    // The installed node may be running. Then its lock and its ports are no problem.
    let is_running = is_installed
        && DataDirectory::is_in(&config.data)
        && matches!(DataDirectory::open(&config.data), Err(IdentityError::InUse(_)));
    examine(&config, is_running, format)
}

fn examine(config: &Config, is_running: bool, format: Format) -> anyhow::Result<ExitCode> {
    let clock = SystemClock::default();
    let disk = disk(&config.data, is_running, &clock);
    let files = node::check_files(config, clock.wall_ms());
    let files = files.and_then(|()| node::check_outbound(config).map_err(|error| error.to_string()));
    // Each stays bound, so that two settings with one address are found.
    let mut bound = Vec::new();
    let mut port = |address, needs_udp| port(address, needs_udp, is_running, &mut bound);
    let mut found = vec![
        (
            "disk",
            disk.unwrap_or_else(|error| {
                Problem(format!(
                    "cannot write to {}: {error}; choose another --data",
                    config.data.display()
                ))
            }),
        ),
        ("clock", time(&clock)),
        ("open files", open_files(config)),
        (
            "keys",
            files.map_or_else(Problem, |()| {
                Good("the configured secret, keys and certificate are usable".to_owned())
            }),
        ),
        ("listen", port(config.listen, false)),
    ];
    found.extend(
        config
            .metrics_listen
            .0
            .map(|address| ("metrics_listen", port(address, false))),
    );
    found.extend(config.warnings().into_iter().map(|text| ("settings", Warning(text))));
    let public = node::public_key_files(config).into_iter();
    found.extend(public.map(|path| ("keys", Warning(format!("{}: {PEM_WARNING}", path.display())))));
    found.extend(proxy(config).map(|finding| ("proxy", finding)));
    found.extend(config.peer_listen.0.map(|address| ("peer_listen", port(address, true))));
    found.extend(config.join.0.iter().map(|peer| ("join", resolved(peer))));
    for (subject, finding) in &found {
        finding.print(subject, format)?;
    }
    Ok(ExitCode::from(u8::from(
        found.iter().any(|(_, finding)| matches!(finding, Problem(_))),
    )))
}

fn disk(data: &Path, is_running: bool, clock: &dyn Clock) -> io::Result<Finding> {
    let identity = (!is_running && DataDirectory::is_in(data)).then(|| DataDirectory::open(data)?.identity());
    let migration = match identity {
        Some(Err(error @ IdentityError::Format1(_))) => Some(error),
        Some(Err(error)) => return Ok(Problem(error.to_string())),
        Some(Ok(_)) | None => None,
    };
    let existing = data.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let (mut file, began) = (tempfile::tempfile_in(existing)?, clock.monotonic());
    for _ in 0..SYNCS {
        file.write_all(&[0; 256])?;
        file.sync_data()?;
    }
    let sync = clock.monotonic().saturating_sub(began) / SYNCS;
    let free_bytes = DiskOf(existing.to_owned()).room()?.free_bytes;
    let facts = format!("{} MiB free, a sync takes {sync:.1?}", free_bytes >> 20);
    Ok(if free_bytes < DISK_BYTES_MIN {
        Problem(format!("{facts}; at least {} MiB must be free", DISK_BYTES_MIN >> 20))
    } else if let Some(migration) = migration {
        Warning(format!("{facts}; {migration}"))
    } else if let Some(name) = unfit_file_system(existing)? {
        Warning(format!("{facts}; {name} can lose tasks: use a local disk or a volume"))
    } else if sync > SLOW_SYNC {
        Warning(format!("{facts}; every write waits for a sync: use a faster disk"))
    } else if free_bytes < LOW_BYTES {
        Warning(format!("{facts}; keep at least {} GiB free", LOW_BYTES >> 30))
    } else {
        Good(facts)
    })
}

/// Returns the name of the file system at `path`, if it is one of [`UNFIT`].
fn unfit_file_system(path: &Path) -> io::Result<Option<&'static str>> {
    if !PLATFORM.is_for_production {
        return Ok(None);
    }

    // The field's integer type depends on the system.
    let kind = i128::from(rustix::fs::statfs(path)?.f_type);
    let unfit = UNFIT.iter().find(|(number, _)| i128::from(*number) == kind);
    Ok(unfit.map(|(_, name)| *name))
}

fn time(clock: &dyn Clock) -> Finding {
    let now = rfc3339_ms(clock.wall_ms());
    if clock.wall_ms() < EARLIEST_MS {
        return Problem(format!("{now} is earlier than this release: set the clock"));
    }
    if !PLATFORM.is_for_production {
        return Good(format!("{now}; synchronization is checked only on Linux"));
    }

    let told = Command::new("timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .output();
    match told.map_or_default(|told| told.stdout).trim_ascii() {
        b"yes" => Good(format!("{now}, synchronized")),
        b"no" => Warning(format!("{now}, not synchronized: start chrony or systemd-timesyncd")),
        _ => Warning(format!(
            "{now}; synchronization is unknown to timedatectl: make sure that NTP is running"
        )),
    }
}

fn open_files(config: &Config) -> Finding {
    let (mut fitted, limit) = (config.clone(), process::raise_open_files());
    let bounds = |config: &Config| (config.connections_max, config.fire.in_flight_max);
    match process::fit(&mut fitted, limit).map(|()| bounds(&fitted)) {
        Err(error) => Problem(error.to_string()),
        Ok(lowered) if lowered == bounds(config) => Good(limit.to_string()),
        Ok((connections, callbacks)) => Warning(format!(
            "{limit}, enough for {connections} connections and {callbacks} callbacks: raise LimitNOFILE or ulimit -Hn"
        )),
    }
}

/// A node on loopback needs no token because only this machine reaches it. A proxy ends that.
fn proxy(config: &Config) -> Option<Finding> {
    if config.needs_token() || !config.listen.ip().to_canonical().is_loopback() {
        return None;
    }
    let sign = match node::last_forwarded(&config.data) {
        Some(at) => format!("a proxy forwarded a request at {at}"),
        None if !config.trusted_proxies.is_empty() => "trusted_proxies is set".to_owned(),
        None if !config.allowed_hosts.0.is_empty() => "allowed_hosts is set".to_owned(),
        None => return None,
    };
    Some(Warning(format!(
        "{sign}, but the node requires no token: anyone who can reach the proxy can change every task; set require_token"
    )))
}

fn port(address: SocketAddr, needs_udp: bool, is_running: bool, bound: &mut Vec<TcpListener>) -> Finding {
    let udp = needs_udp.then(|| UdpSocket::bind(address)).transpose();
    match udp.and(listen_blocking(address)) {
        Ok(listener) => {
            bound.push(listener);
            Good(format!("{address} is free"))
        }
        Err(error) if is_running && error.kind() == io::ErrorKind::AddrInUse => {
            Good(format!("{address} is in use, and the node is running"))
        }
        Err(error) => Problem(format!(
            "{address}: {error}; choose another address, unless this node is already running"
        )),
    }
}

fn resolved(peer: &str) -> Finding {
    match peer.to_socket_addrs() {
        Ok(_) => Good(format!("{peer} resolves")),
        Err(error) => Warning(format!("{peer}: {error}; the node will keep trying")),
    }
}
