//! Whole nodes in virtual time, with one Raft group, and calls to their API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::handshake;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::outside::Outside;
use xcron_server::config::Config;
use xcron_sim::dice::Dice;
use xcron_sim::host::{API_PORT, Common, Host};
use xcron_sim::net::{self, Net};
use xcron_sim::options::{Options, STEP_US};
use xcron_sim::{os, world};
use xcron_types::id::GroupCount;

/// The client's address on the network.
const CLIENT: usize = 100;
/// Without a call in progress, the network has nothing to deliver, so a step may be long.
const IDLE_STEP_US: u64 = 1_000_000;
/// Several nodes exchange heartbeats, which must return well within a lease.
const GOSSIPING_STEP_US: u64 = 50_000;
/// The seconds that joining nodes get to become voters.
const JOINING_SECS: u64 = 60;
/// A call that is still refused after this many tries has failed.
const TRIES_MAX: usize = 100;

pub struct Cluster {
    hosts: Vec<Host>,
    net: Net,
    client_net: Net,
    client: Runtime,
    now_us: u64,
}

impl Cluster {
    /// Starts a cluster in which each of the `nodes` has a replica. There can be only one in a process.
    #[expect(clippy::disallowed_methods, reason = "the beginning of virtual time")]
    pub fn initialise(seed: u64, nodes: u8, outside: &Outside) -> Self {
        os::enter(seed);
        let options = Options::without_faults(seed, nodes.into());
        let net = Net::new(Dice::new(seed, "network"), options.link_conditions);
        let receivers = outside.clone();
        let common = Common {
            seed,
            net: net.clone(),
            reach_targets: Arc::new(move |_, _, _| Arc::new(receivers.clone())),
            channels: Arc::new(outside.clone()),
            config: Config {
                groups: GroupCount::new(1).expect("a divisor of the number of shards"),
                replicas: nodes,
                ..Config::default()
            },
            log_steps: xcron_cluster::raft::LogSteps::default(),
            secrets: world::secrets(seed),
            on_commit: Arc::new(|_, _, _| {}),
            origin: Instant::now(),
        };

        let client = Builder::new_current_thread().enable_time().start_paused(true).build();
        let mut cluster = Self {
            hosts: (0..options.nodes)
                .map(|index| Host::new(index, common.clone()))
                .collect(),
            client_net: net.join(CLIENT),
            net,
            client: client.expect("a runtime without a driver for sockets asks nothing of the machine"),
            now_us: 0,
        };
        cluster.hosts[0].start(&[], 0);
        cluster.call(&Method::POST, "/v1/cluster/init", &Value::Null);
        cluster.start_killed();
        while nodes > 1 && cluster.now() < JOINING_SECS {
            cluster.idle();
        }
        cluster
    }

    /// The seconds since the start of the world.
    pub fn now(&self) -> u64 {
        self.now_us / 1_000_000
    }

    pub fn kill_leader(&mut self) {
        let (_, status) = self.call(&Method::GET, "/v1/cluster", &Value::Null);
        let leader = status["groups"][0]["leader"].as_str().expect("the group has a leader");
        let is_leader = |host: &&mut Host| {
            let identity = host.disk.identity();
            identity.is_some_and(|identity| format!("{:016x}", identity.node) == leader)
        };
        self.hosts.iter_mut().find(is_leader).expect("a known node").kill();
    }

    /// Starts each node that is not running, and waits until all are ready.
    pub fn start_killed(&mut self) {
        let peers: Vec<usize> = (0..self.hosts.len()).collect();
        for host in self.hosts.iter_mut().filter(|host| !host.is_running()) {
            host.start(if peers.len() > 1 { &peers } else { &[] }, self.now_us);
        }

        let deadline = self.now() + 30;
        while !self.hosts.iter().all(Host::is_ready) {
            assert!(self.now() < deadline, "a node does not become ready");
            self.step(GOSSIPING_STEP_US);
        }
    }

    /// Lets time pass until the next whole second.
    pub fn idle(&mut self) {
        let step_us = if self.hosts.len() > 1 {
            GOSSIPING_STEP_US
        } else {
            IDLE_STEP_US
        };
        let second = self.now();
        while self.now() == second {
            self.step(step_us - self.now_us % step_us);
        }
    }

    fn step(&mut self, step_us: u64) {
        self.now_us += step_us;
        for host in &mut self.hosts {
            let ended = host.step_for(step_us, self.now_us);
            assert!(ended.is_none(), "a node has ended: {ended:?}");
        }

        self.client
            .block_on(async { tokio::time::sleep(Duration::from_micros(step_us)).await });
        os::set_now_us(self.now_us);
        self.net.deliver(self.now_us);
    }

    /// Sends a request, and repeats it while the node is unavailable or busy.
    pub fn call(&mut self, method: &Method, path: &str, body: &Value) -> (StatusCode, Value) {
        let running = self.hosts.iter().position(Host::is_running);
        let address = net::address(running.expect("a running node"), API_PORT);
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };

        for _ in 0..TRIES_MAX {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header("host", address.to_string());
            let request = request
                .body(Full::from(body.clone()))
                .expect("a request of known parts");
            let call = self.client.spawn(exchange(self.client_net.clone(), address, request));
            while !call.is_finished() {
                self.step(STEP_US);
            }

            match self.client.block_on(call).expect("the call does not panic") {
                Some((StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, _)) | None => {
                    self.step(GOSSIPING_STEP_US);
                }
                Some(response) => return response,
            }
        }
        panic!("{method} {path} gets no response");
    }

    /// Sends a request that must succeed.
    pub fn write(&mut self, method: &Method, path: &str, body: &Value) {
        let (status, response) = self.call(method, path, body);
        assert!(status.is_success(), "{path}: {status} {response}");
    }
}

async fn exchange(net: Net, address: SocketAddr, request: Request<Full<Bytes>>) -> Option<(StatusCode, Value)> {
    let stream = net.connect(address).await.ok()?;
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
    // An error of the connection is also an error of its request.
    tokio::spawn(async move { drop(connection.await) });

    let (head, body) = sender.send_request(request).await.ok()?.into_parts();
    let bytes = body.collect().await.ok()?.to_bytes();
    Some((head.status, serde_json::from_slice(&bytes).unwrap_or_default()))
}
