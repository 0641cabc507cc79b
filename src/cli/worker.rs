//! `xcron worker`: a callback receiver that runs the commands listed in its configuration file as long jobs.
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
mod command;
pub(super) mod config;
mod encoding;
pub(super) mod guard;
mod init;
mod log_follower;
mod logs;
mod output;
mod parameters;
mod processes;
mod programs;
mod relay;
mod request;
mod run_store;
mod runs;
mod secrets;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sd_notify::NotifyState;
use tokio::net::TcpStream;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::exit::usage;
use crate::{logging, print, systemd};
use config::Config;
use run_store::RunStore;
use runs::Worker;
use xcron_bench::receiver::accept_up_to;
use xcron_runtime::clock::Clock;
use xcron_server::config::Log;
use xcron_types::limits::WORKER_CONNECTIONS_MAX;
use xcron_types::text::counted;

/// Time limit for one request and its response. Connections are not reused, so an idle client cannot hold one open.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping worker tries to report the results of its last jobs to xcron. Results that remain unsent are
/// reported after the worker's next start.
const LAST_REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
/// A second stop signal normally terminates the running jobs. Within this time after the first signal it is ignored,
/// because supervisors and shells send some signals twice.
const REPEAT_IGNORED_FOR: Duration = Duration::from_secs(1);

const EXAMPLES: &str = r#"Examples:
  xcron worker --config jobs.toml
  xcron import --from crontab crontab.txt --worker jobs.toml      write the file from a crontab

A minimal jobs.toml:
  origins = ["http://127.0.0.1:8000"]
  secret_file = "worker.secret"          # xcron secret worker > worker.secret

  [jobs.clearing]
  command = ["/opt/billing/clear", "--all"]

A task for it:
  xcron task create --cron @daily --to http://127.0.0.1:8700/ --body '{"job":"clearing"}' \
      --sign-with worker --job-timeout 2h --job-heartbeat 5m

SIGHUP reloads the file. SIGTERM waits for running commands, for up to stop_timeout."#;

/// Arguments of `xcron worker`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// TOML file with the jobs and the worker's settings
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Check the file, warn about missing programs and variables, and exit
    #[arg(long)]
    check: bool,
}

/// Runs the worker until SIGTERM or SIGINT. With `--check`, only validates the configuration file.
pub(super) fn run(args: &Args, clock: Arc<dyn Clock>) -> anyhow::Result<ExitCode> {
    if !args.check && !cfg!(target_os = "linux") {
        return Err(usage(
            "the worker runs only on Linux, where it can stop all processes of a command; \
             run it in a Linux container, or pass --check to check the file here",
        ));
    }
    if !args.check && rustix::process::getpid().is_init() {
        return init::run();
    }

    let config = Config::load(&args.config)?;
    for note in placeholder_notes(&config) {
        crate::complain(&format!("note: {note}"));
    }
    if args.check {
        for warning in machine_warnings(&config) {
            crate::complain(&format!("warning: {}", xcron_types::text::escaped(&warning)));
        }
        let jobs = counted(config.jobs.len() as u64, "job");
        print(&format!("{} is valid: {jobs}\n", args.config.display()))?;
        return Ok(ExitCode::SUCCESS);
    }

    config.check_user()?;
    config.check_variables()?;
    logging::start(&Log::default())?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(serve(&args.config, config, clock));
    logging::flush();
    result.map(|()| ExitCode::SUCCESS)
}

/// Lists what the jobs need and this machine lacks. These are not errors, because a file may be checked on another
/// machine, and because one broken job must not block the reload of all others.
fn machine_warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Err(cause) = config.check_variables() {
        warnings.push(cause.to_string());
    }

    for (name, job) in &config.jobs {
        if job.directory.is_dir() {
            warnings.extend(
                programs::problems(job)
                    .iter()
                    .map(|problem| format!("job {name}: {problem}")),
            );
        } else {
            warnings.push(format!(
                "the directory of job {name} does not exist: {}",
                job.directory.display()
            ));
        }
    }
    warnings
}

fn placeholder_notes(config: &Config) -> impl Iterator<Item = String> {
    let has_one = |job: &config::Job| {
        job.argv
            .iter()
            .chain(job.environment.values())
            .chain(&job.stdin)
            .any(|text| xcron_core::template::has_placeholder(text))
    };
    let advice = "put it into the task's body, and declare it in `parameters`";
    let jobs = config.jobs.iter().filter(move |(_, job)| has_one(job));
    jobs.map(move |(name, _)| format!("job {name:?} has a placeholder, which its command gets as text: {advice}"))
}

async fn serve(path: &Path, config: Config, clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let mut stop_signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    let mut hangup = signal(SignalKind::hangup())?;
    let (address, run_store) = (config.listen, RunStore::open(&config.state, clock.wall_ms())?);
    let listener = xcron_server::node::listen(address);
    let listener = listener.with_context(|| format!("cannot listen on {address}; set `listen` to another address"))?;
    let jobs = counted(config.jobs.len() as u64, "job");
    print(&format!(
        "listening on http://{}/ with {jobs}\n",
        listener.local_addr()?
    ))?;
    let worker = Worker::start(config, run_store, clock);
    let serving = worker.clone();
    tokio::spawn(accept_up_to(WORKER_CONNECTIONS_MAX, listener, move |stream| {
        serve_connection(stream, serving.clone())
    }));
    systemd::ready();
    loop {
        tokio::select! {
            _ = hangup.recv() => reload(path, &worker),
            () = next_of(&mut stop_signals) => break,
        }
    }
    stop(&worker, &mut stop_signals).await;
    Ok(())
}

async fn serve_connection(stream: TcpStream, worker: Arc<Worker>) {
    let service = service_fn(|request| async { Ok::<_, Infallible>(worker.respond(request).await) });
    let connection = (http1::Builder::new().keep_alive(false)).serve_connection(TokioIo::new(stream), service);
    // Errors and timeouts can be ignored, because xcron retries a request that gets no response.
    drop(timeout(CONNECTION_TIMEOUT, connection).await);
}

async fn next_of([terminate, interrupt]: &mut [Signal; 2]) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}

fn reload(path: &Path, worker: &Worker) {
    let old = worker.config();
    let loaded = Config::load(path).and_then(|new| {
        new.check_user()?;
        new.check_variables()?;
        let is_in_place = (new.listen, &new.state) == (old.listen, &old.state);
        anyhow::ensure!(is_in_place, "a change of `listen` or `state` needs a restart");
        Ok(new)
    });
    match loaded {
        Ok(config) => {
            for note in placeholder_notes(&config) {
                warn!("{note}");
            }
            let jobs = config.jobs.len();
            worker.replace_config(config);
            info!(jobs, "configuration reloaded");
        }
        Err(cause) => error!("configuration not reloaded; the previous one stays in use: {cause:#}"),
    }
}

async fn stop(worker: &Worker, signals: &mut [Signal; 2]) {
    worker.refuse_new_runs();
    systemd::notify(&[NotifyState::Stopping, NotifyState::Status("waiting for running jobs")]);
    let grace_period = worker.config().stop_timeout;
    info!("stopping: waiting up to {grace_period:?} for running jobs; another signal terminates them");
    let signalled_again = async {
        let ignored = async {
            loop {
                next_of(signals).await;
            }
        };
        let _: Result<Infallible, _> = timeout(REPEAT_IGNORED_FOR, ignored).await;
        next_of(signals).await;
    };
    tokio::select! {
        () = worker.until(|run_store| run_store.running(None) == 0) => {}
        () = sleep(grace_period) => {}
        () = signalled_again => {}
    }
    worker.terminate_commands();
    worker.until(|run_store| run_store.running(None) == 0).await;
    let reported = worker.until(|run_store| run_store.unsettled().next().is_none());
    if timeout(LAST_REPORTS_TIMEOUT, reported).await.is_err() {
        warn!("some results are not reported yet; they will be sent after the next start");
    }
}
