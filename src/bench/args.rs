//! The options of `xcron bench`, and the checked settings that the phases use.
//!
//! Owns the help text and the errors about options. Opens no connection and no file.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use hyper::header::HeaderValue;
use url::Url;

use xcron_types::limits::{BATCH_REQUEST_BYTES_MAX, BATCHED_RUNS_MAX, BODY_BYTES_MAX};
use xcron_types::units::{read_bytes, read_secs};

/// Delay of the first due time with `--pending`, in seconds. One day, so that no task is due during a run.
const PENDING_DELAY_S: u64 = 86_400;
/// Latest due time of a run, in seconds from now: one year.
const AHEAD_S_MAX: u64 = 366 * 86_400;
/// Most tasks of one run. Each needs 12 bytes of memory.
const TASKS_MAX: u32 = 50_000_000;

/// Bytes of a task in a batch without its callback's body, at most.
const ITEM_BYTES: usize = 256;
/// Most tasks in one request.
const BATCH_MAX: u32 = 10_000;

const AT_LEAST_ONCE: &str = "at_least_once";
const AT_MOST_ONCE: &str = "at_most_once";

const EXAMPLES: &str = "\
Examples:
  xcron bench                                    10,000 tasks, all due in one second
  xcron bench -n 20000 -c 256 --delay 10         a burst of 20,000
  xcron bench -n 30000 --rate 500 --delay 2      a minute of steady load
  xcron bench -n 1000000 --pending -c 256        a million tasks that stay pending
  xcron bench -n 1000000 --pending --batch 1000  the same, 1,000 tasks per request
  xcron bench --api http://10.0.0.1:8000,http://10.0.0.2:8000 --sink 10.0.0.9:0
  xcron bench --json > run.json                  for scripts; the exit code shows whether it passed
  xcron bench --compare run.json                 compare with an earlier run
  xcron bench --rate 500 --exact --beside 2      due times to the millisecond, with updates, lists and deletes

Reading the results:
  Without --exact, due times are whole seconds: a steady load of R/s is a burst of R tasks every second.
  With --rate, a create's latency counts from its planned start, so server stalls are included.
  Lateness and 'early' use this machine's clock: run the benchmark on the node's machine, or use NTP.
  Compare ratios, not rates: the two probes measure the disk and the sink in the same minute.
  The tasks that --pending creates stay on the node.
  Exit code: 0 passed, 1 callbacks missing or early or nothing created, 130 interrupted.";

/// Benchmark a cluster: create tasks, wait for their callbacks, and report throughput and lateness.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct BenchArgs {
    /// Base URL of a node; repeat it or separate with commas to spread the load over several.
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8000"
    )]
    api: Vec<String>,
    /// Number of tasks to create.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(TASKS_MAX)))]
    tasks: u32,
    /// Number of concurrent requests, each on its own connection.
    #[arg(short, long, value_name = "C", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=4_096))]
    concurrency: u16,
    /// Tasks per request, through /v1/tasks:batch; 1 uses createTask.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(BATCH_MAX)))]
    batch: u32,
    /// Creates per second [default: unlimited]. Each task is then due --delay after its own
    /// creation, unless --spread is given too.
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Seconds until the first task is due. Must be longer than the creates take.
    #[arg(long, value_name = "SECONDS", value_parser = read_secs, default_value_t = 5)]
    delay: u64,
    /// Spread the due times evenly over this many seconds; 0 puts all in one second [default: 0, or see --rate].
    #[arg(long, value_name = "SECONDS", value_parser = read_secs)]
    spread: Option<u64>,
    /// Use millisecond due times, through /v1/tasks, instead of whole seconds.
    #[arg(long)]
    exact: bool,
    /// Number of extra connections that put, update, list and delete tasks during the creates.
    #[arg(long, value_name = "C", default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=1_024))]
    beside: u16,
    /// Compare with an earlier run, saved in this file with --json.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    pub(super) compare: Option<PathBuf>,
    /// Size of the callback's JSON body, in bytes; fewer than 10 give `{}`.
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    #[arg(value_parser = |text: &str| usize::try_from(read_bytes(text)?).map_err(|_| "is too large"))]
    body_bytes: usize,
    /// Delivery guarantee of the tasks.
    #[arg(long, value_name = "HOW", default_value = AT_LEAST_ONCE, value_parser = [AT_LEAST_ONCE, AT_MOST_ONCE])]
    delivery: String,
    /// Have up to this many runs delivered in one callback request. Needs --batch or --exact.
    #[arg(long, value_name = "RUNS", conflicts_with = "delivery")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(BATCHED_RUNS_MAX)))]
    callback_batch: Option<u16>,
    /// Create tasks due in a day or later and do not wait for them.
    #[arg(long)]
    pending: bool,
    /// Seconds to wait for missing callbacks after the last due time.
    #[arg(long, value_name = "SECONDS", value_parser = read_secs, default_value_t = 15)]
    wait: u64,
    /// Where to listen for callbacks; nodes must be able to reach this address.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    sink: SocketAddr,
    /// Skip the two probes (fdatasync/s of the disk, POST/s of the sink), which take about 4 seconds.
    #[arg(long)]
    no_probes: bool,
    /// Directory for the disk probe's temporary file; choose the disk the node writes to.
    #[arg(long, value_name = "DIR", default_value = ".")]
    probe_dir: PathBuf,
    /// Output format: json prints one object instead of the tables.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["text", "json"], default_value = "text")]
    pub(super) output: String,
    /// Same as -o json.
    #[arg(long, conflicts_with = "output")]
    pub(super) json: bool,
    /// After the creates, read this many tasks with queryTask. Raise --delay so that this ends before they are due.
    #[arg(long, value_name = "N", default_value_t = 0)]
    query: u32,
}

/// A node that the bench sends requests to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// `host:port` for the connection.
    pub authority: String,
    /// The same as a `Host` header.
    pub host: HeaderValue,
}

/// The due times of the tasks of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dues {
    /// Due times fixed at the start of the run: the first after `delay_s`, the others spread over the next `spread_s`
    /// seconds.
    Fixed { delay_s: u64, spread_s: u64 },
    /// Each task is due `delay_s` after its own creation.
    Rolling { delay_s: u64 },
}

impl Dues {
    /// Due time of task `index` of `tasks`, in Unix milliseconds: a multiple of `step_ms`, and at least the delay ahead.
    pub fn due_ms(self, step_ms: u64, start_us: u64, now_us: u64, index: u32, tasks: u32) -> u64 {
        match self {
            Self::Fixed { delay_s, spread_s } => {
                let spread_ms = u64::from(index) * spread_s * 1_000 / u64::from(tasks.max(1));
                (start_us.div_ceil(1_000_000) + delay_s) * 1_000 + spread_ms / step_ms * step_ms
            }
            Self::Rolling { delay_s } => now_us.div_ceil(1_000).next_multiple_of(step_ms) + delay_s * 1_000,
        }
    }
}

/// The checked options.
#[derive(Debug, Clone)]
pub struct Settings {
    pub nodes: Vec<Node>,
    pub tasks: u32,
    pub concurrency: u16,
    /// Tasks in one request.
    pub batch: u32,
    /// Creates per second, above zero. `None` for as many as the nodes accept.
    pub rate: Option<f64>,
    pub dues: Dues,
    /// Due times are not rounded to seconds.
    pub is_exact: bool,
    /// Connections for other calls.
    pub beside: u16,
    pub body_bytes: usize,
    /// Tasks are delivered at most once.
    pub is_at_most_once: bool,
    /// `callback.batch.max` of the tasks.
    pub callback_batch: Option<u16>,
    /// How long to wait for callbacks after the last due time. `None`: do not wait.
    pub wait: Option<Duration>,
    pub sink: SocketAddr,
    /// Directory for the disk probe. `None`: no probes.
    pub probe_dir: Option<PathBuf>,
    pub queries: u32,
}

impl TryFrom<BenchArgs> for Settings {
    type Error = anyhow::Error;

    fn try_from(args: BenchArgs) -> anyhow::Result<Self> {
        let nodes = args
            .api
            .iter()
            .map(|api| node(api))
            .collect::<anyhow::Result<Vec<_>>>()?;
        if let Some(rate) = args.rate {
            ensure!(
                rate.is_finite() && rate >= 0.001,
                "--rate: {rate} is not a number of creates per second"
            );
        }
        ensure!(
            args.body_bytes <= BODY_BYTES_MAX,
            "--body-bytes: a callback body has at most {BODY_BYTES_MAX} bytes"
        );
        ensure!(
            !args.sink.ip().is_unspecified(),
            "--sink: {} is not an address that a node can connect to; use this machine's address in the nodes' network",
            args.sink
        );
        ensure!(
            usize::try_from(args.batch)?.saturating_mul(args.body_bytes + ITEM_BYTES) <= BATCH_REQUEST_BYTES_MAX,
            "--batch: a request has at most {BATCH_REQUEST_BYTES_MAX} bytes; lower it, or --body-bytes"
        );
        ensure!(
            args.callback_batch.is_none() || args.batch > 1 || args.exact,
            "--callback-batch: createTask has no such field; add --batch or --exact"
        );
        let delay_s = if args.pending {
            args.delay.max(PENDING_DELAY_S)
        } else {
            args.delay
        };
        let ahead_s = delay_s.saturating_add(args.spread.unwrap_or(0));
        ensure!(
            ahead_s <= AHEAD_S_MAX,
            "--delay and --spread: together they must not exceed a year"
        );
        Ok(Self {
            nodes,
            tasks: args.tasks,
            concurrency: args.concurrency,
            batch: args.batch,
            rate: args.rate,
            dues: match (args.rate, args.spread) {
                (Some(_), None) => Dues::Rolling { delay_s },
                (_, spread) => Dues::Fixed {
                    delay_s,
                    spread_s: spread.unwrap_or(0),
                },
            },
            is_exact: args.exact,
            beside: args.beside,
            body_bytes: args.body_bytes,
            callback_batch: args.callback_batch,
            is_at_most_once: args.delivery == AT_MOST_ONCE,
            wait: (!args.pending).then_some(Duration::from_secs(args.wait)),
            sink: args.sink,
            probe_dir: (!args.no_probes).then_some(args.probe_dir),
            queries: args.query,
        })
    }
}

fn node(api: &str) -> anyhow::Result<Node> {
    let url = Url::parse(&xcron_client::endpoint_url(api)).with_context(|| format!("--api: `{api}` is not a URL"))?;
    if url.scheme() != "http" || !matches!(url.path(), "" | "/") {
        bail!("--api: `{api}` must be http://host:port, without a path");
    }
    let host = url.host_str().with_context(|| format!("--api: `{api}` has no host"))?;
    let authority = format!("{host}:{}", url.port_or_known_default().unwrap_or(80));
    let host = HeaderValue::from_str(&authority).with_context(|| format!("--api: `{api}` has an invalid host"))?;
    Ok(Node { authority, host })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn settings(line: &str) -> anyhow::Result<Settings> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        Settings::try_from(Cli::try_parse_from(words)?.args)
    }

    #[test]
    fn api_may_be_repeated_or_have_commas() {
        let settings = settings("--api http://a:1,http://b:2 --api http://[::1]:3/").expect("valid");
        let authorities: Vec<_> = settings.nodes.iter().map(|node| node.authority.as_str()).collect();
        assert_eq!(authorities, ["a:1", "b:2", "[::1]:3"]);
    }

    #[test]
    fn errors_name_the_option() {
        for (line, option) in [
            ("--api ://x", "--api"),
            ("--api https://a:1", "--api"),
            ("--api http://a:1/v1", "--api"),
            ("--rate 0", "--rate"),
            ("--rate NaN", "--rate"),
            ("--body-bytes 9999999", "--body-bytes"),
            ("--sink 0.0.0.0:80", "--sink"),
            ("--delay 99999999999", "--delay"),
            ("-n 0", "--tasks"),
            ("-c 0", "--concurrency"),
            ("--batch 0", "--batch"),
            ("--batch 5000 --body-bytes 1000", "--batch"),
        ] {
            let error = settings(line).expect_err(line).to_string();
            assert!(error.contains(option), "{line}: {error}");
        }
    }

    #[test]
    fn due_times_follow_the_options() {
        let of = |line: &str| settings(line).expect("valid").dues;
        assert_eq!(
            of(""),
            Dues::Fixed {
                delay_s: 5,
                spread_s: 0
            }
        );
        assert_eq!(of("--rate 10"), Dues::Rolling { delay_s: 5 });
        assert_eq!(
            of("--rate 10 --spread 3"),
            Dues::Fixed {
                delay_s: 5,
                spread_s: 3
            }
        );
        assert_eq!(
            of("--pending"),
            Dues::Fixed {
                delay_s: 86_400,
                spread_s: 0
            }
        );
        assert!(settings("--pending").expect("valid").wait.is_none());
    }

    #[test]
    fn due_times_are_full_seconds_in_the_future() {
        let burst = Dues::Fixed {
            delay_s: 5,
            spread_s: 0,
        };
        assert_eq!(burst.due_ms(1_000, 1_000_001, 9_000_000, 3, 4), 7_000);
        assert_eq!(burst.due_ms(1_000, 1_000_000, 9_000_000, 0, 4), 6_000);
        let spread = Dues::Fixed {
            delay_s: 0,
            spread_s: 2,
        };
        let dues: Vec<_> = (0..4)
            .map(|index| spread.due_ms(1_000, 1_000_000, 0, index, 4))
            .collect();
        assert_eq!(dues, [1_000, 1_000, 2_000, 2_000]);
        assert_eq!(spread.due_ms(1, 1_000_000, 0, 1, 3), 1_666);
        assert_eq!(Dues::Rolling { delay_s: 2 }.due_ms(1_000, 0, 1_500_000, 3, 4), 4_000);
    }
}
