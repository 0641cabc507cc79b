//! `xcron serve`: runs a node until it is asked to stop. Owns the parts of the process: settings, log, runtime, listening
//! socket and signals. `node.rs` assembles the node itself.

use std::net::SocketAddr;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Parser;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::config::refuse;
use crate::online::VARIABLES;
use crate::{UNOPTIMISED_WARNING, logging, print, process, signals, systemd};
use xcron_runtime::busy_threads::BusyThreads;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::secret::PEM_WARNING;
use xcron_runtime::version;
use xcron_server::config::{Config, Flags, Source};
use xcron_server::node::{self, Basics};
use xcron_storage::identity::Identity;
use xcron_types::id::NodeHex;

/// A read of the store may wait for the disk. Heartbeats and fires need a free thread then.
const WORKER_THREADS_MIN: usize = 2;
const LOOKUPS_MAX: u32 = 60;
/// Time for blocking threads to end after the node has stopped. Less than [`signals::END_GRACE`], which is added to the
/// setting `stop_timeout_ms`.
const BLOCKING_END_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(BLOCKING_END_TIMEOUT.as_millis() < signals::END_GRACE.as_millis());

pub(super) const EXAMPLES: &str = "\
Each setting can be a flag, an environment variable, or an entry in the configuration file, in that order of precedence.
Sizes and durations may have a unit, such as 2GiB or 30s.

Examples:
  xcron serve
  xcron serve --listen 127.0.0.1:9000 --data /var/lib/xcron
  XCRON_LOG_FORMAT=json xcron serve --config xcron.toml

xcron.toml:
  listen = \"127.0.0.1:9000\"
  [fire]
  timeout_ms = 5000";

/// Arguments of `xcron serve`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    flags: Flags,
    /// Set aside a damaged or superseded data directory, and rejoin as a new node
    #[arg(long)]
    rejoin: bool,
    /// Stop when standard input closes, for example when the parent process exits
    #[arg(long)]
    until_stdin_ends: bool,
}

impl Args {
    /// The arguments of `xcron serve` without flags. Variables of the environment count.
    pub(super) fn parse_from_environment() -> Result<Self, clap::Error> {
        #[derive(Parser)]
        struct Alone {
            #[command(flatten)]
            args: Args,
        }
        Ok(Alone::try_parse_from(["xcron"])?.args)
    }
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (mut config, sources) = match args.flags.load() {
        Ok(loaded) => (loaded.config, loaded.sources),
        Err(error) => return Ok(refuse(&error)),
    };
    let is_default = |key: &str| sources.get(key) == Some(&Source::Default);
    config.chose_groups = !is_default("groups");
    config.chose_in_flight_max = !is_default("fire.in_flight_max");
    config.chose_in_flight_per_target_max = !is_default("fire.in_flight_per_target_max");
    config.divide_memory(is_default);
    config.rejoin = args.rejoin;
    run_with(config, Arc::new(SystemClock::default()), args.until_stdin_ends)
}

pub(super) fn run_with(config: Config, clock: Arc<dyn Clock>, until_stdin_ends: bool) -> anyhow::Result<ExitCode> {
    process::make_files_private();
    process::reserve_open_files();
    logging::start(&config.log)?;
    let result = start(config, clock, until_stdin_ends);
    logging::flush();
    result.map(|()| ExitCode::SUCCESS)
}

fn start(mut config: Config, clock: Arc<dyn Clock>, until_stdin_ends: bool) -> anyhow::Result<()> {
    process::fit(&mut config, process::raise_open_files())?;
    if let Some(warning) = UNOPTIMISED_WARNING {
        warn!("{warning}");
    }
    for warning in config.warnings() {
        warn!("{warning}");
    }
    for path in node::public_key_files(&config) {
        warn!(path = %path.display(), "{PEM_WARNING}");
    }
    if config.allow_remote && !config.require_token && !config.listen.ip().to_canonical().is_loopback() {
        warn!(
            listen = %config.listen,
            "allow_remote is set: every client that can reach this address can create, read and delete every task, without a token"
        );
    }
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    // A node on the test clock reads no variable.
    let names = names.filter(|name| !VARIABLES.contains(&name.as_str()) && clock.frozen().is_none());
    for variable in Flags::unknown_variables(names) {
        warn!(variable, "ignoring unknown environment variable");
    }
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads = cores.max(WORKER_THREADS_MIN);
    let api_threads = Arc::new(BusyThreads::starting(threads));

    // However many requests wait, fires and heartbeats do not queue behind them: doc/design/isolation.md#overload.
    let runtime = start_runtime("xcron-node", threads, None)?;
    let api_runtime = start_runtime("xcron-api", threads, Some(&api_threads))?;
    api_runtime.spawn(keep_a_timer_pending());
    let basics = Basics {
        clock,
        api_runtime: Some(api_runtime.handle().clone()),
        api_threads,
        ..Basics::of_this_machine()
    };
    let result = runtime.block_on(serve(config, basics, until_stdin_ends));
    api_runtime.shutdown_timeout(BLOCKING_END_TIMEOUT / 2);
    runtime.shutdown_timeout(BLOCKING_END_TIMEOUT / 2);
    result
}

/// Starts a runtime whose threads count themselves in `busy`.
fn start_runtime(name: &str, threads: usize, busy: Option<&Arc<BusyThreads>>) -> anyhow::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).enable_all();

    if let Some(busy) = busy {
        let on_park = busy.clone();
        let on_unpark = busy.clone();
        builder.on_thread_park(move || on_park.note_idle());
        builder.on_thread_unpark(move || on_unpark.note_busy());
    }
    builder.build().context("cannot start threads")
}

/// tokio wakes its I/O driver, by a system call, for each new timer that is earlier than all pending ones. Without this
/// timer, that would happen twice for each request of a lone client.
async fn keep_a_timer_pending() {
    /// Shorter than any timeout that a write sets.
    const INTERVAL: Duration = Duration::from_millis(200);

    loop {
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn serve(mut config: Config, basics: Basics, until_stdin_ends: bool) -> anyhow::Result<()> {
    let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
    let signal = signals::stop(stop_timeout, basics.clock.frozen().is_some()).context("cannot receive signals")?;
    let shutdown = async {
        tokio::select! {
            () = signal => {}
            () = stdin_end(), if until_stdin_ends => {}
        }
        systemd::stopping();
    };
    let mut shutdown = Box::pin(shutdown);
    if let Some(name) = &config.peer_name {
        tokio::select! {
            address = advertised(name, config.peer_listen.0) => config.peer_advertise.0 = Some(address?),
            () = &mut shutdown => return Ok(()),
        }
    }
    let listen = |address, option| {
        let hint = || format!("cannot listen on {address}; choose another address with {option}");
        node::listen(address).with_context(hint)
    };
    let metrics = config
        .metrics_listen
        .0
        .map(|address| listen(address, "--metrics-listen"));
    let listeners = node::Listeners {
        api: listen(config.listen, "--listen")?,
        metrics: metrics.transpose()?,
    };
    let api = listeners.api.local_addr()?;
    let greeting = greeting(&config, api);
    let ready = || {
        // The node runs even if its output cannot be written.
        let _ = print(&greeting);
        systemd::ready();
    };
    tokio::spawn(systemd::report(basics.metrics.fire.rounds.clone()));
    let opened = |identity: &Identity| log_start(&config, identity, api);
    let ended = node::run_on_this_machine(&config, &basics, listeners, api, &opened, &ready, shutdown).await;
    if let Err(error) = &ended {
        node::note_damage(&config, error);
    }
    ended?;
    info!("stopped");
    Ok(())
}

/// Looks up `peer_advertise`. The name of a new pod or container takes a while to appear.
async fn advertised(name: &str, listen: Option<SocketAddr>) -> anyhow::Result<SocketAddr> {
    let listen = listen.ok_or_else(|| crate::exit::usage("peer_advertise requires peer_listen"))?;
    // Debian gives a machine's own name a loopback address, which means nothing to others.
    let fits = |address: &SocketAddr| {
        address.is_ipv4() == listen.is_ipv4()
            && !address.ip().is_unspecified()
            && address.ip().is_loopback() == listen.ip().is_loopback()
    };
    for tries in 0..LOOKUPS_MAX {
        let found: Vec<_> = tokio::net::lookup_host(name).await.into_iter().flatten().collect();
        if let Some(address) = found.iter().copied().find(fits) {
            return Ok(address);
        }
        if tries == 0 {
            warn!(
                name,
                ?found,
                "peer_advertise has no address that other nodes can reach; retrying"
            );
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    anyhow::bail!(
        "peer_advertise = {name}: the name has no address that other nodes can reach; check DNS and /etc/hosts"
    )
}

/// Logs the start of the node, with the settings that an operator needs first.
fn log_start(config: &Config, identity: &Identity, api: SocketAddr) {
    info!(
        version = version::VERSION,
        commit = version::commit(),
        tzdata = version::tzdata(),
        data = %config.data.display(),
        node = %NodeHex(identity.node),
        cluster = %format_args!("{:032x}", identity.cluster),
        groups = identity.groups.get(),
        api = %api,
        memory_bytes = config.memory_bytes,
        peers = %config.peer_listen,
        tokens = if config.needs_token() { "needed" } else { "not needed: every client that reaches the API may use it" },
        "xcron starts"
    );
}

fn greeting(config: &Config, address: SocketAddr) -> String {
    let scheme = config.scheme();
    format!("xcron listens on {scheme}://{address}  (try: curl {scheme}://{address}/healthz)\n")
}

/// Completes at the end of standard input. The read blocks, so it has its own thread, which ends with the process.
async fn stdin_end() {
    let (ended, end) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        // The content does not matter, and an error also counts as the end.
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        drop(ended);
    });
    drop(end.await);
    info!("standard input closed; stopping");
}
