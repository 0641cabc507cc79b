//! The worker: a callback receiver that runs the commands listed in its configuration file as long jobs.
//!
//! This file handles startup, signals and shutdown. A callback passes through the other files in this order:
//!
//! 1. `request.rs` verifies the signature and parses the request.
//! 2. `admission.rs` decides whether to start a run, and responds.
//! 3. `run_store.rs` records the run on disk, so that a duplicate request does not start it again.
//! 4. `runs.rs` claims the run from xcron, and sends its heartbeats and its result.
//! 5. `command.rs` and `guard.rs` start and stop the command's processes.
//! 6. `capture.rs` and `relay.rs` clean the command's output, and bring it back to the worker.

mod admission;
mod capture;
mod check;
mod command;
mod config;
mod encoding;
pub mod guard;
pub mod init;
mod log_follower;
mod logs;
mod output;
mod parameters;
mod processes;
mod programs;
mod relay;
mod report_results;
mod request;
mod run_store;
mod runs;
mod secrets;
mod strict;
mod timing;
pub mod words;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sd_notify::NotifyState;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use run_store::RunStore;
use runs::Worker;
use xcron_runtime::clock::Clock;
use xcron_types::limits::WORKER_CONNECTIONS_MAX;

pub use config::{ConfigError, DEFAULT_CONCURRENCY, DEFAULT_LISTEN, TlsFactory, WorkerConfig};
pub use strict::Strictness;

/// Delay after a failed `accept`, for example because the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// Time limit for one request and its response. Connections are not reused, so an idle client cannot hold one open.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping worker tries to report the results of its last jobs to xcron. Results that remain unsent are
/// reported after the worker's next start.
const LAST_REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
/// A second stop signal normally terminates the running jobs. Within this time after the first signal it is ignored,
/// because supervisors and shells send some signals twice.
const REPEAT_IGNORED_FOR: Duration = Duration::from_secs(1);

/// A worker that has locked its state directory, and is ready to run.
pub struct WorkerService {
    config: WorkerConfig,
    run_store: RunStore,
    clock: Arc<dyn Clock>,
    stop_signals: StopSignals,
    hangup: Signal,
}

impl WorkerService {
    /// Installs the signal handlers and loads the stored runs. The worker needs a multi-threaded Tokio runtime, because
    /// it calls `block_in_place`.
    pub fn open(config: WorkerConfig, clock: Arc<dyn Clock>) -> anyhow::Result<Self> {
        let stop_signals = StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        };
        let hangup = signal(SignalKind::hangup())?;
        let run_store = RunStore::open(&config.state_directory, clock.wall_ms())?;

        Ok(Self {
            config,
            run_store,
            clock,
            stop_signals,
            hangup,
        })
    }

    /// Serves callbacks until SIGTERM or SIGINT, and then waits for the running jobs. SIGHUP calls `load_config`.
    pub async fn run(
        mut self,
        listener: TcpListener,
        load_config: &dyn Fn() -> anyhow::Result<WorkerConfig>,
        notify_systemd: fn(&[NotifyState<'_>]),
    ) {
        let worker = Worker::start(self.config, self.run_store, self.clock);
        tokio::spawn(accept_connections(listener, worker.clone()));
        notify_systemd(&[NotifyState::Ready, NotifyState::Status("running")]);

        loop {
            tokio::select! {
                _ = self.hangup.recv() => {
                    if let Err(cause) = load_config().and_then(|config| reload(&worker, config)) {
                        error!("configuration not reloaded; the previous one stays in use: {cause:#}");
                    }
                }
                () = self.stop_signals.next() => break,
            }
        }

        worker.refuse_new_runs();
        notify_systemd(&[NotifyState::Stopping, NotifyState::Status("waiting for running jobs")]);
        drain(&worker, &mut self.stop_signals).await;
    }
}

struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Waits for a signal that is not a mere repeat of the one that has just arrived.
    async fn next_ignoring_quick_repeats(&mut self) {
        let ignore_repeats = async {
            loop {
                self.next().await;
            }
        };
        let _: Result<Infallible, _> = timeout(REPEAT_IGNORED_FOR, ignore_repeats).await;

        self.next().await;
    }
}

/// Serves each connection in its own Tokio task, with at most `WORKER_CONNECTIONS_MAX` open at once.
async fn accept_connections(listener: TcpListener, worker: Arc<Worker>) {
    let permits = Arc::new(Semaphore::new(WORKER_CONNECTIONS_MAX));

    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // The process may be out of file descriptors, so pause before trying again.
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // Without this option, responses wait for the peer's delayed acknowledgements.
        if stream.set_nodelay(true).is_err() {
            continue;
        }

        let worker = worker.clone();
        tokio::spawn(async move {
            serve_connection(stream, worker).await;
            drop(permit);
        });
    }
}

async fn serve_connection(stream: TcpStream, worker: Arc<Worker>) {
    let service = service_fn(|request| async { Ok::<_, Infallible>(worker.respond(request).await) });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);

    // Errors and timeouts can be ignored, because xcron retries a request that gets no response.
    drop(timeout(CONNECTION_TIMEOUT, connection).await);
}

/// Switches a running worker to `config`. After an error, the worker keeps its previous configuration.
fn reload(worker: &Worker, config: WorkerConfig) -> anyhow::Result<()> {
    config.check_user()?;
    config.check_variables()?;

    let previous = worker.config();
    if config.listen != previous.listen || config.state_directory != previous.state_directory {
        anyhow::bail!("a change of `listen` or `state` needs a restart");
    }

    let jobs = config.job_count();
    worker.replace_config(config);
    info!(jobs, "configuration reloaded");
    Ok(())
}

/// Gives the running jobs time to finish, terminates those that remain, and tries to report all results.
async fn drain(worker: &Worker, signals: &mut StopSignals) {
    let grace_period = worker.config().stop_timeout;
    info!("stopping: waiting up to {grace_period:?} for running jobs; another signal terminates them");
    tokio::select! {
        () = worker.wait_until(RunStore::is_idle) => {}
        () = sleep(grace_period) => {}
        () = signals.next_ignoring_quick_repeats() => {}
    }

    worker.terminate_commands();
    // This wait needs no timeout, because a command that ignores SIGTERM is killed after its job's `kill_after`.
    worker.wait_until(RunStore::is_idle).await;

    let all_reported = worker.wait_until(RunStore::are_all_reported);
    if timeout(LAST_REPORTS_TIMEOUT, all_reported).await.is_err() {
        warn!("some results are not reported yet; they will be sent after the next start");
    }
}
