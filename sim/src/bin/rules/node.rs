//! A whole node in virtual time, and calls to its API.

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
/// A call that is still refused after this many tries has failed.
const TRIES_MAX: usize = 100;

pub struct Node {
    host: Host,
    net: Net,
    client_net: Net,
    client: Runtime,
    now_us: u64,
}

impl Node {
    /// Starts a node that is a cluster of its own. There can be only one in a process.
    #[expect(clippy::disallowed_methods, reason = "the beginning of virtual time")]
    pub fn found(seed: u64, outside: &Outside) -> Self {
        os::enter(seed);
        let options = Options::without_faults(seed, 1);
        let net = Net::new(Dice::new(seed, "network"), options.link_conditions);
        let receivers = outside.clone();
        let common = Common {
            seed,
            net: net.clone(),
            reach_targets: Arc::new(move |_, _, _| Arc::new(receivers.clone())),
            channels: Arc::new(outside.clone()),
            config: Config {
                groups: GroupCount::new(1).expect("a divisor of the number of shards"),
                replicas: 1,
                ..Config::default()
            },
            log_steps: xcron_cluster::raft::LogSteps::default(),
            secrets: world::secrets(seed),
            on_commit: Arc::new(|_, _, _| {}),
            origin: Instant::now(),
        };

        let client = Builder::new_current_thread().enable_time().start_paused(true).build();
        let mut node = Self {
            host: Host::new(0, common),
            client_net: net.join(CLIENT),
            net,
            client: client.expect("a runtime without a driver for sockets asks nothing of the machine"),
            now_us: 0,
        };
        node.host.start(&[], 0);
        node.call(&Method::POST, "/v1/cluster/init", &Value::Null);
        node.wait_until_ready();
        node
    }

    /// The seconds since the start of the world.
    pub fn now(&self) -> u64 {
        self.now_us / 1_000_000
    }

    pub fn kill(&mut self) {
        self.host.kill();
    }

    pub fn start(&mut self) {
        self.host.start(&[], self.now_us);
        self.wait_until_ready();
    }

    fn wait_until_ready(&mut self) {
        let deadline = self.now() + 30;
        while !self.host.is_ready() {
            assert!(self.now() < deadline, "the node does not become ready");
            self.step(50 * STEP_US);
        }
    }

    /// Lets time pass until the next whole second.
    pub fn idle(&mut self) {
        self.step(IDLE_STEP_US - self.now_us % IDLE_STEP_US);
    }

    fn step(&mut self, step_us: u64) {
        self.now_us += step_us;
        let ended = self.host.step_for(step_us, self.now_us);
        assert!(ended.is_none(), "the node has ended: {ended:?}");

        self.client
            .block_on(async { tokio::time::sleep(Duration::from_micros(step_us)).await });
        os::set_now_us(self.now_us);
        self.net.deliver(self.now_us);
    }

    /// Sends a request, and repeats it while the node is unavailable or busy.
    pub fn call(&mut self, method: &Method, path: &str, body: &Value) -> (StatusCode, Value) {
        let address = net::address(0, API_PORT);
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
            let call = self.client.spawn(exchange(self.client_net.clone(), request));
            while !call.is_finished() {
                self.step(STEP_US);
            }

            match self.client.block_on(call).expect("the call does not panic") {
                Some((StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, _)) | None => {
                    self.step(50 * STEP_US);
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

async fn exchange(net: Net, request: Request<Full<Bytes>>) -> Option<(StatusCode, Value)> {
    let stream = net.connect(net::address(0, API_PORT)).await.ok()?;
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
    // An error of the connection is also an error of its request.
    tokio::spawn(async move { drop(connection.await) });

    let (head, body) = sender.send_request(request).await.ok()?.into_parts();
    let bytes = body.collect().await.ok()?.to_bytes();
    Some((head.status, serde_json::from_slice(&bytes).unwrap_or_default()))
}
