//! `xcron worker`: checks a file of jobs, or runs the service of the crate `xcron-worker` with it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use serde_json::json;

use crate::exit::usage;
use crate::output::Format;
use crate::{complain, logging, print, systemd, tls};
use xcron_runtime::clock::Clock;
use xcron_server::config::Log;
use xcron_types::text::{counted, escaped};
use xcron_worker::{WorkerConfig, WorkerService, init};

const EXAMPLES: &str = r#"Examples:
  xcron worker --config jobs.toml
  xcron import --from crontab crontab.txt --worker jobs.toml      write the file from a crontab

A minimal jobs.toml:
  origins = ["http://127.0.0.1:8000"]
  secret_file = "worker.secret"          # xcron secret http://127.0.0.1:8700 > worker.secret

  [jobs.clearing]
  command = ["/opt/billing/clear", "--all"]

A task for it:
  xcron task create --cron @daily --tz UTC --to http://127.0.0.1:8700/ --body '{"job":"clearing"}' \
      --job-timeout 2h

SIGHUP reloads the file. SIGTERM waits for running commands, for up to stop_timeout."#;

/// Arguments of `xcron worker`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// TOML file with the jobs and the worker's settings
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Check the file, warn about what this machine or image lacks, and exit
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    format: Format,
}

/// Runs the worker until SIGTERM or SIGINT. With `--check`, only validates the configuration file.
pub(super) fn run(args: &Args, clock: Arc<dyn Clock>) -> anyhow::Result<ExitCode> {
    if !args.check && args.format.is_json() {
        return Err(usage("-o json can be used only with --check"));
    }
    if !args.check && !cfg!(target_os = "linux") {
        return Err(usage(
            "the worker runs only on Linux, where it can stop all processes of a command; \
             run it in a Linux container, or pass --check to check the file here",
        ));
    }
    // As process 1 of a container, act as its init process, which starts the worker as a child.
    if !args.check && rustix::process::getpid().is_init() {
        return init::run();
    }

    let config = WorkerConfig::load(&args.config, tls::config)?;
    if args.check {
        return print_check_result(&args.config, &config, args.format);
    }

    // A wrong user or a missing environment variable does not fail `--check`, which may run on another machine.
    for warning in config.check_at_start()? {
        complain(&format!("warning: {}", escaped(&warning)));
    }

    logging::start(&Log::default())?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let result = runtime.block_on(serve(&args.config, config, clock));
    logging::flush();
    result.map(|()| ExitCode::SUCCESS)
}

/// Says that the configuration file at `path` is valid, and warns of what this machine lacks for running its jobs.
fn print_check_result(path: &Path, config: &WorkerConfig, format: Format) -> anyhow::Result<ExitCode> {
    for warning in config.machine_warnings() {
        complain(&format!("warning: {}", escaped(&warning)));
    }

    let jobs = counted(config.job_count() as u64, "job");
    let result = json!({ "file": path.to_string_lossy(), "jobs": config.job_count() });
    format.result(&format!("{} is valid: {jobs}\n", path.display()), &result)?;
    Ok(ExitCode::SUCCESS)
}

/// Serves the worker's jobs until it is told to stop. A reload reads the configuration from `path` again.
async fn serve(path: &Path, config: WorkerConfig, clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let address = config.listen;
    let jobs = counted(config.job_count() as u64, "job");
    let service = WorkerService::open(config, clock)?;

    let listener = xcron_server::node::listen(address)
        .with_context(|| format!("cannot listen on {address}; set `listen` to another address"))?;
    let bound_address = listener.local_addr()?;
    print(&format!("listening on http://{bound_address}/ with {jobs}\n"))?;

    let load_config = || WorkerConfig::load(path, tls::config);
    service.run(listener, &load_config, systemd::notify).await;
    Ok(())
}
