//! A cluster of node processes on free loopback ports, with one secret. Owns the processes, and starts, stops and damages
//! them.
//!
//! Nodes are numbered from 0. Each keeps its addresses and its data directory during the test. A test that
//! kills or pauses a node reports that to the oracle.

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use hyper::{Method, StatusCode};

use super::client::{Client, Reply};
use super::node::{Ended, Launch, Node, Place};
use super::ports::cluster_slot;
pub use super::ports::free_address;
use super::view::View;
use super::{PATIENCE, POLL, eventually};

/// Raft groups of the clusters: enough to be spread, and few enough for unoptimised builds.
const GROUPS: u64 = 16;

/// One node, which may be stopped.
struct Member {
    api: SocketAddr,
    peer: SocketAddr,
    node: Option<Node>,
}

/// The nodes of a cluster. Those that run are killed when it is dropped.
pub struct Cluster {
    members: Vec<Member>,
    secret: PathBuf,
    place: Place,
    _slot: UdpSocket,
}

impl Cluster {
    /// Starts a cluster with this many nodes, and waits until it is stable.
    pub async fn start(nodes: usize) -> Self {
        let mut cluster = Self::waiting(nodes).await;
        // One node founds the cluster, and the others join it.
        cluster.found(0).await;
        for index in 0..nodes {
            cluster.ready(index).await;
        }
        cluster.at_rest().await;
        cluster
    }

    /// Founds the cluster with a waiting node, as `xcron cluster init` does.
    pub async fn found(&mut self, index: usize) {
        eventually(&format!("node {index} founds a cluster"), async || {
            let reply = self.init(index).await?;
            (reply.status == StatusCode::OK).then_some(())
        })
        .await;
    }

    /// Sends one request to found a cluster.
    pub async fn init(&self, index: usize) -> Option<Reply> {
        let mut client = self.client(index);
        client
            .request(Method::POST, "/v1/cluster/init", Bytes::new())
            .await
            .ok()
    }

    /// Starts nodes that wait until a cluster is founded.
    pub async fn waiting(nodes: usize) -> Self {
        let slot = cluster_slot().await;
        let place = Place::new();
        let secret = place.path("secret");
        write_secret(&secret, "the secret of this test, at least 16 characters");
        let mut cluster = Self {
            members: Vec::new(),
            secret,
            place,
            _slot: slot,
        };
        for _ in 0..nodes {
            cluster.enlist();
        }
        for index in 0..nodes {
            cluster.spawn(index);
        }
        cluster
    }

    /// Adds this many nodes, and waits until the cluster is stable.
    pub async fn grow(&mut self, nodes: usize) {
        let first = self.members.len();
        for _ in 0..nodes {
            self.enlist();
        }
        for index in first..self.members.len() {
            self.spawn(index);
        }
        for index in first..self.members.len() {
            self.ready(index).await;
        }
        self.at_rest().await;
    }

    /// Adds a member without starting it. Returns its index.
    pub fn enlist(&mut self) -> usize {
        self.members.push(Member {
            api: free_address(),
            peer: free_address(),
            node: None,
        });
        self.members.len() - 1
    }

    /// The start of a node without `--join`.
    fn launch_alone(&self, index: usize, secret: &std::path::Path) -> Launch {
        let (member, name) = (&self.members[index], format!("node-{index}"));
        let (data, log) = (self.place.path(&name), self.place.path(&format!("{name}.log")));
        Launch::new(&data, &log)
            .listen(member.api)
            .set("groups", GROUPS)
            // Only at this level the removal of single replicas is logged, which a test needs.
            .set_text("log.filter", "info,xcron_cluster::raft::tombstone=debug")
            .argument("--peer-listen")
            .argument(&member.peer.to_string())
            .argument("--secret-file")
            .argument(secret.to_str().expect("temporary paths are UTF-8"))
    }

    /// The start of a node with all others in `--join`.
    fn launch(&self, index: usize, secret: &std::path::Path) -> Launch {
        let (launch, member) = (self.launch_alone(index, secret), &self.members[index]);
        let others = self.members.iter().filter(|other| other.peer != member.peer);
        let others: Vec<String> = others.map(|other| other.peer.to_string()).collect();
        if others.is_empty() {
            launch
        } else {
            launch.argument("--join").argument(&others.join(","))
        }
    }

    /// Starts a stopped node, without waiting for it.
    pub fn spawn(&mut self, index: usize) {
        assert!(self.members[index].node.is_none(), "node {index} runs already");
        self.members[index].node = Some(self.launch(index, &self.secret).spawn());
    }

    /// The same, without `--join`.
    pub fn spawn_alone(&mut self, index: usize) {
        assert!(self.members[index].node.is_none(), "node {index} runs already");
        self.members[index].node = Some(self.launch_alone(index, &self.secret).spawn());
    }

    /// Starts a node with another secret next to the cluster. It is no member. Returns its API too.
    pub fn spawn_non_member(&mut self, secret: &str) -> (Node, SocketAddr) {
        let path = self.place.path("other-secret");
        write_secret(&path, secret);
        let index = self.enlist();
        let node = self.launch(index, &path).spawn();
        (node, self.members.remove(index).api)
    }

    /// The start of a node on a copy of a member's data directory. The new node is no member.
    pub fn copy(&mut self, index: usize) -> Launch {
        assert!(
            self.members[index].node.is_none(),
            "node {index} writes to its directory"
        );
        let duplicate = self.enlist();
        copy_directory(&self.data(index), &self.data(duplicate));
        let launch = self.launch(duplicate, &self.secret);
        self.members.pop();
        launch
    }

    /// Makes a backup of the data directory of a node that does not write now.
    pub fn back_up(&self, index: usize) {
        let (data, backup) = (self.data(index), self.place.path(&format!("backup-{index}")));
        // Remove an earlier backup.
        drop(std::fs::remove_dir_all(&backup));
        copy_directory(&data, &backup);
    }

    /// Replaces the data directory of a stopped node by its backup.
    pub fn restore(&mut self, index: usize) {
        self.wipe(index);
        copy_directory(&self.place.path(&format!("backup-{index}")), &self.data(index));
    }

    /// The start of a node with only these others in `--join`.
    pub fn launch_naming(&self, index: usize, others: &[usize]) -> Launch {
        let others: Vec<String> = others
            .iter()
            .map(|&other| self.members[other].peer.to_string())
            .collect();
        let launch = self.launch_alone(index, &self.secret);
        launch.argument("--join").argument(&others.join(","))
    }

    /// Starts a node with these options, without waiting for it.
    pub fn spawn_as(&mut self, index: usize, launch: &Launch) {
        assert!(self.members[index].node.is_none(), "node {index} runs already");
        self.members[index].node = Some(launch.spawn());
    }

    /// The start of a member with all others in `--join`.
    pub fn launch_again(&self, index: usize) -> Launch {
        self.launch(index, &self.secret)
    }

    /// The file with the secret of all nodes.
    pub fn secret_file(&self) -> &std::path::Path {
        &self.secret
    }

    /// The data directory of a node.
    pub fn data(&self, index: usize) -> PathBuf {
        self.place.path(&format!("node-{index}"))
    }

    /// Waits until a node has ended by itself.
    pub async fn ended(&mut self, index: usize) -> Ended {
        let mut node = self.members[index].node.take().expect("it was started");
        node.ended().await
    }

    /// The address of the node's peer port.
    pub fn peer(&self, index: usize) -> SocketAddr {
        self.members[index].peer
    }

    /// Gives a stopped node another peer address, as a new machine has.
    pub fn move_peer(&mut self, index: usize) {
        self.members[index].peer = free_address();
    }

    /// Removes the data directory of a stopped node.
    pub fn wipe(&mut self, index: usize) {
        let member = &self.members[index];
        assert!(member.node.is_none(), "node {index} writes to its directory");
        let directory = self.place.path(&format!("node-{index}"));
        std::fs::remove_dir_all(directory).expect("it is a directory of this test");
    }

    /// Waits until a started node is ready.
    pub async fn ready(&mut self, index: usize) {
        let node = self.members[index].node.as_mut().expect("it was started");
        if let Err(ended) = node.ready().await {
            panic!("node {index} does not start: {ended}");
        }
        let mut client = self.client(index);
        eventually(&format!("node {index} is ready"), async || {
            let reply = client.request(Method::GET, "/readyz", Bytes::new()).await.ok()?;
            (reply.status == StatusCode::OK).then_some(())
        })
        .await;
    }

    /// Starts a stopped node, and waits until it is ready.
    pub async fn restart(&mut self, index: usize) {
        self.spawn(index);
        self.ready(index).await;
    }

    /// Kills a node with `kill -9`, and waits for its end.
    pub fn kill(&mut self, index: usize) {
        self.members[index].node.take().expect("it runs").kill();
    }

    /// Stops a node, and waits for its end. The exit code must be 0.
    pub async fn stop(&mut self, index: usize) {
        let node = self.members[index].node.take().expect("it runs");
        let ended = node.terminate().await;
        assert_eq!(ended.status.code(), Some(0), "{ended}");
    }

    /// Drains a node through another one, and waits for its end. The exit code must be 0.
    pub async fn drain(&mut self, index: usize, through: usize) {
        let view = self.view(through).await.expect("the node answers");
        let id = view.node_at(self.members[index].api).expect("it is known").id.clone();
        let path = format!("/v1/cluster/nodes/{id}:drain");
        let reply = self.client(through).request(Method::POST, &path, Bytes::new()).await;
        let status = reply.expect("the node answers").status;
        assert!(status.is_success(), "{status}");
        let mut node = self.members[index].node.take().expect("it runs");
        let ended = node.ended().await;
        assert_eq!(ended.status.code(), Some(0), "{ended}");
    }

    /// The log of a running node so far.
    pub fn log_of(&self, index: usize) -> String {
        self.node(index).stderr()
    }

    /// Kills all nodes with one `kill -9`.
    pub fn kill_all(&mut self) {
        let nodes: Vec<Node> = self
            .members
            .iter_mut()
            .filter_map(|member| member.node.take())
            .collect();
        let ids: Vec<String> = nodes.iter().map(|node| node.id().to_string()).collect();
        let sent = Command::new("sh")
            .args(["-c", "kill -s KILL \"$@\"", "sh"])
            .args(&ids)
            .status();
        assert!(sent.is_ok_and(|status| status.success()), "a signal cannot be sent");
        // Dropping the nodes waits for their ends.
    }

    /// Pauses a node with SIGSTOP.
    pub fn pause(&self, index: usize) {
        self.node(index).signal("STOP");
    }

    /// Resumes a node. No effect if it is not paused.
    pub fn resume(&self, index: usize) {
        self.node(index).signal("CONT");
    }

    /// Starts and resumes all nodes, and waits until they are ready.
    pub async fn heal(&mut self) {
        for index in 0..self.members.len() {
            match &self.members[index].node {
                Some(_) => self.resume(index),
                None => self.spawn(index),
            }
        }
        for index in 0..self.members.len() {
            self.ready(index).await;
        }
    }

    /// The number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// The API addresses of all nodes.
    pub fn apis(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|member| member.api).collect()
    }

    /// A client of this node, which need not run.
    pub fn client(&self, index: usize) -> Client {
        Client::new(self.members[index].api)
    }

    fn node(&self, index: usize) -> &Node {
        self.members[index].node.as_ref().expect("it runs")
    }

    fn running(&self) -> Vec<usize> {
        let indexes = 0..self.members.len();
        indexes.filter(|&index| self.members[index].node.is_some()).collect()
    }

    /// The state of the cluster as this node reports it. `None` without an answer.
    pub async fn view(&self, index: usize) -> Option<View> {
        let mut client = self.client(index);
        let reply = client.request(Method::GET, "/v1/cluster", Bytes::new()).await.ok()?;
        if reply.status != StatusCode::OK {
            return None;
        }
        let view = serde_json::from_slice(&reply.body);
        Some(view.unwrap_or_else(|error| panic!("/v1/cluster: {error} in {}", reply.text())))
    }

    /// Waits until all running nodes report a stable cluster of exactly these nodes.
    pub async fn at_rest(&self) {
        let running = self.running();
        let apis: Vec<SocketAddr> = running.iter().map(|&index| self.members[index].api).collect();
        let mut last = String::new();
        let waited = async {
            loop {
                last.clear();
                for &index in &running {
                    let unrest = match self.view(index).await {
                        Some(view) => view.unrest(&apis),
                        None => Some("no view".to_owned()),
                    };
                    if let Some(why) = unrest {
                        last = format!("node {index}: {why}");
                        break;
                    }
                }
                if last.is_empty() {
                    return;
                }
                tokio::time::sleep(POLL * 5).await;
            }
        };
        let is_at_rest = tokio::time::timeout(PATIENCE, waited).await.is_ok();
        assert!(is_at_rest, "the cluster does not come to rest: {last}");
    }

    /// The node that leads the most groups, as the first answering node reports it.
    pub async fn busiest(&self) -> usize {
        eventually("a node that leads groups", async || {
            for index in self.running() {
                let busiest = self.view(index).await.and_then(|view| view.busiest());
                let found = self.members.iter().position(|member| Some(member.api) == busiest);
                if let Some(found) = found.filter(|&found| self.members[found].node.is_some()) {
                    return Some(found);
                }
            }
            None
        })
        .await
    }

    /// Stops all nodes at the same time. Each exit code must be 0.
    pub async fn terminate(mut self) {
        let mut nodes: Vec<Node> = self
            .members
            .iter_mut()
            .filter_map(|member| member.node.take())
            .collect();
        for node in &nodes {
            node.signal("TERM");
        }
        for node in &mut nodes {
            let ended = node.ended().await;
            assert_eq!(ended.status.code(), Some(0), "{ended}");
        }
    }
}

fn copy_directory(from: &std::path::Path, to: &std::path::Path) {
    let copied = Command::new("cp").arg("-r").arg(from).arg(to).status();
    assert!(
        copied.is_ok_and(|status| status.success()),
        "the directory cannot be copied"
    );
}

fn write_secret(path: &std::path::Path, secret: &str) {
    std::fs::write(path, format!("{secret}\n")).expect("the place can be written");
}
