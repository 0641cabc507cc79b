//! The demo's nodes: real `xcron serve` processes, so that a kill is a kill.
//!
//! In one process a killed node would leave its threads, its locks and its page cache behind: what the demo is to show, that
//! nothing is missed, would not be shown. A node's standard input is a pipe from here: it ends when this process does,
//! however that ends.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::time::{sleep, timeout};

use xcron_client::Client;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_storage::identity::{DataDirectory, IdentityError, IdentityStore};
use xcron_types::json::Timestamp;

/// Longest time a node may take until it serves: the others have to be found, and groups to be led.
const READY: Duration = Duration::from_mins(1);
/// Pause between two looks at a node.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest time a node may take to stop in order.
const STOP: Duration = Duration::from_secs(15);
/// Where a node that founds a cluster keeps the secret, in its data directory.
const SECRET: &str = "secret";
/// Where a node keeps the latest time that it has trusted, in its data directory.
const TRUSTED_TIME: &str = "trusted-time";
/// Attempts to find a port that is free for both TCP and UDP.
const PORT_ATTEMPTS_MAX: usize = 100;
/// Linux gives none of these ports to an outgoing connection, so a node finds its own free again after a restart.
const PORTS: Range<u16> = 10_240..32_768;

struct Node {
    client: Client,
    api: SocketAddr,
    peer: SocketAddr,
    data: PathBuf,
    process: Option<Child>,
    /// Counts what was done to it: who waits for it to serve gives up when it is killed or started meanwhile.
    changes: Arc<AtomicU64>,
}

/// Waits for a node to serve, beside everything else.
pub struct Watch {
    client: Client,
    log: PathBuf,
    changes: Arc<AtomicU64>,
}

impl Watch {
    /// `None` if the node was killed meanwhile, else whether it serves, or why it does not.
    pub async fn until_ready(self) -> Option<Result<(), String>> {
        let began = self.changes.load(Ordering::SeqCst);
        let mut why = String::new();
        for _ in 0..READY.as_millis() / POLL_INTERVAL.as_millis() {
            match self.client.ready().await {
                Ok(_) => return Some(Ok(())),
                Err(error) => why = format!("{:#}", anyhow::Error::new(error)),
            }
            sleep(POLL_INTERVAL).await;
            if self.changes.load(Ordering::SeqCst) != began {
                return None;
            }
        }
        Some(Err(format!("{why}; see {}", self.log.display())))
    }
}

/// The nodes, by their number from 1.
pub struct DevNodes {
    nodes: Vec<Node>,
    /// Whether the first node has run on a test clock, and no node since. It then has a cluster that nobody has joined.
    is_first_alone: bool,
}

impl DevNodes {
    /// So many nodes, none of them started. Their APIs listen on `port` and the ports after it; 0 means free ones.
    pub fn new(directory: &Path, count: usize, port: u16) -> anyhow::Result<Self> {
        let (mut nodes, mut taken) = (Vec::with_capacity(count), BTreeSet::new());
        for index in 0..count {
            let name = format!("node-{}", index + 1);
            let api = api_address(port, index, &mut taken)?;
            nodes.push(Node {
                client: Client::builder().endpoint(&api.to_string()).retries(0).build()?,
                api,
                peer: free_address(&mut taken)?,
                data: directory.join(name),
                process: None,
                changes: Arc::default(),
            });
        }
        Ok(Self {
            nodes,
            is_first_alone: false,
        })
    }

    /// Whether no node has data from an earlier start.
    pub fn is_new(&self) -> bool {
        self.nodes.iter().all(|node| !node.data.exists())
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.api).collect()
    }

    /// The API of a node.
    pub fn api(&self, number: usize) -> String {
        format!("http://{}", self.nodes[number - 1].api)
    }

    /// A client for that node alone.
    pub fn client(&self, number: usize) -> Client {
        self.nodes[number - 1].client.clone()
    }

    /// The numbers of those that run.
    pub fn running(&mut self) -> Vec<usize> {
        let mut running = Vec::new();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let ended = node
                .process
                .as_mut()
                .is_some_and(|process| !matches!(process.try_wait(), Ok(None)));
            if ended {
                node.process = None;
            }
            if node.process.is_some() {
                running.push(index + 1);
            }
        }
        running
    }

    /// Starts a node that does not run. True if it is the one that is to found the cluster.
    pub fn start(&mut self, number: usize) -> anyhow::Result<bool> {
        let index = number - 1;
        let others: Vec<String> = self.nodes.iter().map(|node| node.peer.to_string()).collect();
        let others = others.into_iter().enumerate().filter(|(other, _)| *other != index);
        let others: Vec<String> = others.map(|(_, peer)| peer).collect();
        // The first node makes the secret, and is told to found the cluster.
        let secret = self.nodes[0].data.join(SECRET);
        let is_only_node = self.nodes.len() == 1;
        let node = &mut self.nodes[index];
        let is_founder = index == 0 && !node.data.exists();
        let is_alone = std::mem::take(&mut self.is_first_alone) || is_founder;
        let mut command = node_command("serve", &node.data)?;
        command.arg("--data").arg(&node.data).args([
            "--listen",
            &node.api.to_string(),
            "--peer-listen",
            &node.peer.to_string(),
        ]);
        // More replicas than nodes would be a problem that nobody can fix here.
        if is_only_node {
            command.args(["--replicas", "1"]);
        }
        if !is_alone {
            command.arg("--secret-file").arg(secret);
        }
        if !is_alone && !others.is_empty() {
            command.args(["--join", &others.join(",")]);
        }
        if was_drained(&node.data) {
            command.arg("--rejoin");
        }
        node.changes.fetch_add(1, Ordering::SeqCst);
        node.process = Some(command.spawn().context("cannot start a node")?);
        Ok(is_founder)
    }

    /// Starts the first node alone, on a test clock that shows `start`. Returns a client once the node serves.
    ///
    /// The node listens on a free port, so that nobody who waits for the demo's own port sees the past.
    pub async fn start_on_test_clock(&mut self, start: Timestamp) -> anyhow::Result<Client> {
        let api = free_address(&mut BTreeSet::new())?;
        let node = &mut self.nodes[0];

        let mut command = node_command("dev", &node.data)?;
        command.args(["--clock", &start.to_string(), "--port", &api.port().to_string()]);
        command.arg("--demo-data").arg(&node.data);
        node.process = Some(command.spawn().context("cannot start a node")?);
        self.is_first_alone = true;

        let client = Client::builder().endpoint(&api.to_string()).build()?;
        let probe = Client::builder().endpoint(&api.to_string()).retries(0).build()?;
        self.ready_for(1, &probe).await?;
        Ok(client)
    }

    /// Stops the node of [`Self::start_on_test_clock`], so that it can be started on the real clock.
    pub async fn leave_test_clock(&mut self) -> anyhow::Result<()> {
        self.stop().await;

        // The node saves its time only every few seconds, which is days on the test clock. It would take the real time
        // for a clock jump, and hold its runs.
        match std::fs::remove_file(self.nodes[0].data.join(TRUSTED_TIME)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Tells a node that waits to found the cluster.
    pub async fn found(&mut self, number: usize) -> anyhow::Result<()> {
        let founding = async {
            while let Err(error) = self.client(number).init_cluster().await {
                if !self.running().contains(&number) {
                    return Err(error).context(self.end_of(number));
                }
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(READY, founding)
            .await
            .with_context(|| format!("node {number} did not found a cluster within {} s", READY.as_secs()))?
    }

    /// Why a node has ended, as its log says.
    fn end_of(&self, number: usize) -> String {
        let said = std::fs::read_to_string(log_path(&self.nodes[number - 1].data)).unwrap_or_default();
        let last = said.lines().last().unwrap_or("its log is empty");
        format!("node {number} exited: {last}")
    }

    /// Waits until a node that was started serves.
    pub async fn ready(&mut self, number: usize) -> anyhow::Result<()> {
        self.ready_for(number, &self.client(number)).await
    }

    async fn ready_for(&mut self, number: usize, client: &Client) -> anyhow::Result<()> {
        let log = log_path(&self.nodes[number - 1].data);
        let serving = async {
            loop {
                if !self.running().contains(&number) {
                    bail!(self.end_of(number));
                }
                if client.ready().await.is_ok() {
                    return Ok(());
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(READY, serving).await.with_context(|| {
            format!(
                "node {number} is not ready after {} s; see {}",
                READY.as_secs(),
                log.display()
            )
        })?
    }

    /// Waits for a node that was started, without holding anything up.
    pub fn watch(&self, number: usize) -> Watch {
        let node = &self.nodes[number - 1];
        Watch {
            client: node.client.clone(),
            log: log_path(&node.data),
            changes: node.changes.clone(),
        }
    }

    /// `kill -9`; false if it does not run.
    pub fn kill(&mut self, number: usize) -> anyhow::Result<bool> {
        let Some(mut process) = self.nodes[number - 1].process.take() else {
            return Ok(false);
        };
        self.nodes[number - 1].changes.fetch_add(1, Ordering::SeqCst);
        process.kill().with_context(|| format!("cannot kill node {number}"))?;
        process.wait()?;
        Ok(true)
    }

    /// Stops all in order, by the end of their standard input; who takes too long is killed.
    pub async fn stop(&mut self) {
        for node in &mut self.nodes {
            drop(node.process.as_mut().and_then(|process| process.stdin.take()));
        }
        let ended = async {
            while !self.running().is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(STOP, ended).await.is_err() {
            for number in 1..=self.count() {
                // It may end at this very moment.
                drop(self.kill(number));
            }
        }
    }
}

/// The command that runs a node until its standard input ends, and logs beside its data directory, which this creates.
fn node_command(subcommand: &str, data: &Path) -> anyhow::Result<Command> {
    std::fs::create_dir_all(data).with_context(|| format!("cannot create {}", data.display()))?;
    let log = File::options().create(true).append(true).open(log_path(data))?;

    let mut command = Command::new(std::env::current_exe().context("cannot find the xcron executable")?);
    command.args([subcommand, "--until-stdin-ends"]);
    command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);

    // Settings of the surroundings are for another node.
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.to_string_lossy().starts_with("XCRON_")) {
        command.env_remove(name);
    }
    Ok(command)
}

/// A drained node returns only as a new one.
fn was_drained(data: &Path) -> bool {
    let identity = || DataDirectory::open(data)?.identity();
    DataDirectory::is_in(data) && matches!(identity(), Err(IdentityError::Drained(_)))
}

/// The log of the node whose data is in `data`.
fn log_path(data: &Path) -> PathBuf {
    data.with_extension("log")
}

fn api_address(port: u16, index: usize, taken: &mut BTreeSet<u16>) -> anyhow::Result<SocketAddr> {
    if port == 0 {
        return free_address(taken);
    }
    let wanted = u16::try_from(index).ok().and_then(|index| port.checked_add(index));
    let wanted = wanted.context("--port: not enough ports above it")?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)).with_context(|| {
        format!("cannot listen on 127.0.0.1:{wanted}: choose another first port with --port, or --port 0 for free ones")
    })?;
    Ok(listener.local_addr()?)
}

/// An address that is free for TCP and for UDP, as peers need it, and not in `taken`. Adds it there.
fn free_address(taken: &mut BTreeSet<u16>) -> anyhow::Result<SocketAddr> {
    let entropy = SystemEntropy::default();
    for _ in 0..PORT_ATTEMPTS_MAX {
        let place = entropy.next_u64() % u64::from(PORTS.end - PORTS.start);
        let port = PORTS.start + u16::try_from(place).expect("it is less than a port");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let is_free = TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
        if is_free && taken.insert(port) {
            return Ok(address);
        }
    }
    bail!("no port of 127.0.0.1 is free for both TCP and UDP")
}
