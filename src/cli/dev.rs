//! `xcron dev`: a cluster to play with. Starts nodes on this machine, prints every callback, kills and restarts on demand.
//!
//! Owns the order of things and what is printed.
//!
//! `xcron dev` starts three nodes as child processes, which exit when their pipe to it closes. Three nodes in one
//! process would start a second sooner. But the command exists to demonstrate a real `kill -9`, and users would have
//! to take an imitation on trust.
//!
//! `xcron dev` proxies the dashboard and handles its own buttons, so no node has a route that kills it.

mod command;
mod demo;
mod load;
mod nodes;
mod proxy;
mod receiver;
mod tally;

use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use parking_lot::Mutex;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::sleep;

use self::command::{Command, HELP};
use self::demo::Demo;
use self::load::Load;
use self::nodes::DevNodes;
use self::proxy::TypedLine;
use self::receiver::Receiver;
use self::tally::DemoTally;
use crate::platform::PLATFORM;
use crate::{cluster, print, serve};
use xcron_cluster::admin::status::ClusterStatus;
use xcron_runtime::clock::{Clock, FrozenClock, SystemClock};
use xcron_server::config::Config;
use xcron_types::id::GroupCount;
use xcron_types::json::Timestamp;
use xcron_types::limits::REPLICAS_DEFAULT;

/// Most nodes: each is a process with a store of its own.
const NODES_MAX: u8 = 7;
/// Raft groups of the demo's cluster: enough for each node to lead some, and few enough to record its past quickly.
const DEMO_GROUPS: u16 = 4;
/// A test that ends must not wait minutes for a handler that it has left hanging.
const TEST_STOP_TIMEOUT_MS: u64 = 8_000;
/// Lines that may wait to be carried out.
const LINES_MAX: usize = 64;
/// Pause between two looks at the cluster while it settles.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) const EXAMPLES: &str = "\
Examples:
  xcron dev                  three nodes, APIs on 127.0.0.1:8000 to 8002
  xcron dev --port 0         the same on free ports
  xcron dev --demo           the same with sample tasks, to explore the dashboard
  xcron dev --dir play       keep data and logs in ./play, and resume from there next time
  xcron dev --clock 2027-01-01T00:00:00Z    one node on a test clock, which 'xcron clock advance' moves";

/// Arguments of `xcron dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    nodes: u8,
    /// API port of the first node; the others use the next ports. 0 picks free ports
    #[arg(long, value_name = "PORT", default_value_t = 8000)]
    port: u16,
    /// Port of the receiver that prints callbacks [default: a free port]
    #[arg(
        long,
        value_name = "PORT",
        conflicts_with = "clock",
        overrides_with = "receiver_port"
    )]
    receiver_port: Option<u16>,
    /// Directory for data and logs [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Add sample tasks and their receivers: a nightly clearing, price changes, orders and a failing target
    #[arg(long, conflicts_with = "clock")]
    demo: bool,
    /// Do not open the dashboard in a browser
    #[arg(long)]
    no_open: bool,
    /// Run one node whose clock stands still at this time until it is advanced
    #[arg(long, value_name = "TIMESTAMP", conflicts_with_all = ["nodes", "dir"])]
    clock: Option<Timestamp>,
    /// With --clock: stop when standard input closes, for example when the parent process exits
    #[arg(long, requires = "clock")]
    until_stdin_ends: bool,
    /// With --clock: the data directory of the demo's first node, in which it records the demo's past
    #[arg(long, value_name = "DIR", requires = "clock", hide = true)]
    demo_data: Option<PathBuf>,
}

/// Runs the cluster until it is told to end.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let (directory, temporary) = if let Some(directory) = args.dir.as_ref().or(args.demo_data.as_ref()) {
        (directory.clone(), None)
    } else {
        let temporary = tempfile::Builder::new().prefix("xcron-dev-").tempdir();
        let temporary = temporary.context("cannot create a temporary directory")?;
        (temporary.path().to_owned(), Some(temporary))
    };
    std::fs::create_dir_all(&directory).with_context(|| format!("--dir: cannot create {}", directory.display()))?;
    if let Some(start) = args.clock {
        // Each step of the clock looks at every group.
        let groups = if args.demo_data.is_some() { DEMO_GROUPS } else { 1 };
        let mut config = Config {
            data: directory,
            groups: GroupCount::new(groups).expect("it is in range"),
            stop_timeout_ms: TEST_STOP_TIMEOUT_MS,
            ..Config::default()
        };
        config.listen.set_port(args.port);
        return serve::run_with(
            config,
            Arc::new(FrozenClock::at(start.as_millis())),
            args.until_stdin_ends,
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(async {
        let mut dev = Dev::new(args, &directory)?;
        // Nodes that have started are stopped, whatever became of the others.
        let ended = dev.run(args).await;
        dev.nodes.stop().await;
        print(&format!("{}\n", dev.summary()))?;
        ended
    });
    // Reading standard input cannot be called off.
    runtime.shutdown_background();
    if let Some(temporary) = temporary {
        let path = temporary.path().to_owned();
        temporary
            .close()
            .with_context(|| format!("cannot remove {}", path.display()))?;
    }
    ended.map(|()| ExitCode::SUCCESS)
}

struct Dev {
    nodes: DevNodes,
    tally: Arc<Mutex<DemoTally>>,
    clock: Arc<dyn Clock>,
    target: String,
    loads: u32,
    /// The demo, between the recording of its past and its start on the real clock.
    recorded_demo: Option<Demo>,
    has_demo: bool,
}

impl Dev {
    fn new(args: &Args, directory: &Path) -> anyhow::Result<Self> {
        let nodes = DevNodes::new(directory, args.nodes.into(), args.port)?;
        let (tally, clock) = (Arc::<Mutex<DemoTally>>::default(), Arc::<SystemClock>::default());
        let receiver = Receiver {
            tally: tally.clone(),
            clock: clock.clone(),
        };
        let target = format!("http://{}/", receiver.start(args.receiver_port.unwrap_or(0))?);
        Ok(Self {
            nodes,
            tally,
            clock,
            target,
            loads: 0,
            recorded_demo: None,
            has_demo: false,
        })
    }

    /// Starts everything, and does what is typed until it is `quit` or a signal comes.
    async fn run(&mut self, args: &Args) -> anyhow::Result<()> {
        let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        let work = async {
            if args.demo && self.nodes.is_new() {
                self.record_past().await.context("cannot record the demo's past")?;
            }
            self.start().await?;
            if args.demo {
                print(&self.demo().await?)?;
            }
            let (sender, mut lines) = mpsc::channel(LINES_MAX);
            let pages = proxy::start(self.nodes.addresses(), sender.clone())?;
            print(&self.greeting(&pages))?;
            if !args.no_open {
                open_browser(&pages);
            }
            read_lines(sender);
            while let Some(line) = lines.recv().await {
                match command::parse(&line.text, self.nodes.count()) {
                    Ok(Command::Quit) => return Ok(()),
                    Ok(command) => {
                        if let Err(error) = self.carry_out(command).await {
                            print(&format!("{error:#}\n"))?;
                        }
                    }
                    Err(message) => print(&message)?,
                }
                if let Some(reply) = line.reply {
                    drop(reply.send(self.state()));
                }
            }
            Ok(())
        };
        tokio::select! {
            ended = work => ended,
            () = stop => Ok(()),
        }
    }

    /// Runs the first node on a test clock up to the present, so that the dashboard opens with a history.
    async fn record_past(&mut self) -> anyhow::Result<()> {
        print("running the sample tasks through their past ... ")?;
        let demo = Demo::new(self.clock.clone())?;

        let client = self.nodes.start_on_test_clock(demo.start_of_past()?).await?;
        demo.record_past(&client).await?;
        self.nodes.leave_test_clock().await?;

        self.recorded_demo = Some(demo);
        Ok(print("done\n")?)
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        for number in 1..=self.nodes.count() {
            print(&format!("starting node {number} on {} ... ", self.nodes.api(number)))?;
            if self.nodes.start(number)? {
                self.nodes.found(number).await?;
            }
            self.nodes.ready(number).await?;
            print("ready\n")?;
        }
        print("waiting for replicas ... ")?;
        while !self.is_settled().await? {
            sleep(POLL_INTERVAL).await;
        }
        print("done\n")?;
        Ok(())
    }

    /// Whether a node may die and nothing is missed: every group is led, and has as many voters as it will get.
    async fn is_settled(&mut self) -> anyhow::Result<bool> {
        let voters = voters(self.nodes.count());
        let status = self.cluster().await?;
        let mut groups = status.groups.iter().chain(&status.directory);
        Ok(groups.all(|group| group.leader.is_some() && group.voters.len() >= voters))
    }

    fn greeting(&self, pages: &str) -> String {
        let (api, target) = (self.nodes.api(self.nodes.count()), &self.target);
        format!(
            "\n{target} prints every callback. To create a task that runs in five seconds:\n  \
             curl {api}/v1/tasks -d '{{\"schedule\":{{\"after\":\"5s\"}},\
             \"callback\":{{\"url\":\"{target}\",\"body\":{{\"hello\":\"world\"}}}}}}'\n\n\
             Dashboard, with buttons to kill nodes: {pages}\n\nType a command and press Enter:\n{HELP}\n"
        )
    }

    async fn carry_out(&mut self, command: Command) -> anyhow::Result<()> {
        let message = match command {
            Command::Kill(number) => self.kill(number)?,
            Command::Restart(number) => self.restart(number)?,
            Command::Status => self.status().await?,
            Command::Load(tasks) => self.load(tasks)?,
            Command::Demo => self.demo().await?,
            Command::Help => HELP.to_owned(),
            Command::Nothing | Command::Quit => String::new(),
        };
        Ok(print(&message)?)
    }

    fn kill(&mut self, number: usize) -> anyhow::Result<String> {
        if !self.nodes.kill(number)? {
            bail!("node {number} is not running; 'r {number}' starts it");
        }
        let (running, count) = (self.nodes.running().len(), self.nodes.count());
        let warning = if count.saturating_sub(running) * 2 > voters(count) {
            ". Some groups have lost their quorum: until a node is back, requests to them have an unknown outcome"
        } else {
            ""
        };
        Ok(format!("killed node {number}; {running} of {count} running{warning}\n"))
    }

    fn restart(&mut self, number: usize) -> anyhow::Result<String> {
        if self.nodes.running().contains(&number) {
            bail!("node {number} is already running; 'k {number}' kills it");
        }
        self.nodes.start(number)?;
        let (running, needed) = (self.nodes.running().len(), voters(self.nodes.count()) / 2 + 1);
        if running < needed {
            let more = needed - running;
            // Another one that is started makes this one ready as well.
            return Ok(format!(
                "started node {number}; it is not ready until {more} more {} running\n",
                if more == 1 { "is" } else { "are" }
            ));
        }
        // What is typed next is carried out meanwhile.
        let ready = self.nodes.watch(number);
        tokio::spawn(async move {
            let message = match ready.until_ready().await {
                Some(Ok(())) => format!("node {number} is back\n"),
                Some(Err(why)) => format!("node {number} is not ready: {why}\n"),
                None => return,
            };
            drop(print(&message));
        });
        Ok(format!("started node {number}\n"))
    }

    async fn status(&mut self) -> anyhow::Result<String> {
        let table = cluster::nodes_table(&self.cluster().await?, &[].into(), false);
        Ok(format!("{table}{}\n", self.summary()))
    }

    /// The cluster as a node that runs shows it.
    async fn cluster(&mut self) -> anyhow::Result<ClusterStatus> {
        let running = self.nodes.running();
        let Some(number) = running.first() else {
            bail!("no node is running; 'r 1' starts the first");
        };
        Ok(self.nodes.client(*number).cluster().await?)
    }

    async fn demo(&mut self) -> anyhow::Result<String> {
        if !self.has_demo {
            let apis: Vec<String> = (1..=self.nodes.count()).map(|number| self.nodes.api(number)).collect();
            let started = match self.recorded_demo.take() {
                Some(demo) => demo.start_after_past(&apis).await,
                None => Demo::new(self.clock.clone())?.start_without_past(&apis).await,
            };
            started.context("cannot add the sample tasks")?;
            self.has_demo = true;
        }
        Ok("the sample tasks are running\n".to_owned())
    }

    /// Begins to create tasks; callbacks are printed meanwhile.
    fn load(&mut self, tasks: u32) -> anyhow::Result<String> {
        let apis: Vec<String> = self
            .nodes
            .running()
            .iter()
            .map(|number| self.nodes.api(*number))
            .collect();
        if apis.is_empty() {
            bail!("no node is running; 'r 1' starts the first");
        }
        self.loads += 1;
        let load = Load {
            batch: self.loads,
            tasks,
            apis,
            target: self.target.clone(),
            now_secs: self.clock.wall_ms() / 1_000,
        };
        let tally = self.tally.clone();
        tokio::spawn(async move {
            let message = match load.create(tally).await {
                (0, _) => format!("created {tasks} tasks\n"),
                (failed, why) => format!(
                    "{failed} of {tasks} tasks were not acknowledged (they may still exist): {}\n",
                    why.unwrap_or_default()
                ),
            };
            drop(print(&message));
        });
        Ok(String::new())
    }

    /// What the page shows beside its buttons, as JSON.
    fn state(&mut self) -> String {
        let running = self.nodes.running();
        let node = |number| json!({"api": self.nodes.api(number), "runs": running.contains(&number)});
        let nodes: Vec<_> = (1..=self.nodes.count()).map(node).collect();
        json!({"nodes": nodes, "tally": self.tally.lock().summary(self.clock.wall_ms())}).to_string()
    }

    fn summary(&self) -> String {
        self.tally.lock().summary(self.clock.wall_ms()).to_string()
    }
}

/// How many nodes vote in each group of a cluster of so many.
fn voters(nodes: usize) -> usize {
    if nodes < usize::from(REPLICAS_DEFAULT) {
        1
    } else {
        REPLICAS_DEFAULT.into()
    }
}

/// What is typed, line by line. Reading blocks, so it has a thread of its own, which ends with the process.
fn read_lines(lines: mpsc::Sender<TypedLine>) {
    std::thread::spawn(move || {
        // Started without a keyboard, it runs until it is told to end.
        let last = io::stdin().is_terminal().then(|| "quit".to_owned());
        for text in io::stdin().lines().map_while(Result::ok).chain(last) {
            if lines.blocking_send(TypedLine { text, reply: None }).is_err() {
                return;
            }
        }
    });
}

/// Shows the page, if a person sits at a desktop. The greeting has the address too, so a failure needs no word.
fn open_browser(url: &str) {
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    let has_desktop = has_display || !PLATFORM.needs_display;

    if has_desktop && io::stdin().is_terminal() {
        let mut command = std::process::Command::new(PLATFORM.url_opener);
        // In a group of its own, the browser does not end with Ctrl-C.
        command
            .arg(url)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        std::thread::spawn(move || command.status());
    }
}
