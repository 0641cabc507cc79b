//! The target of the demo's callbacks: answers each with 200 and prints it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::HeaderMap;
use hyper::{Request, Response};
use parking_lot::Mutex;

use crate::dev::tally::{Arrival, DemoTally};
use crate::print;
use xcron_bench::callback::{ReceivedCallback, shown};
use xcron_bench::receiver::{Receive, serve};
use xcron_runtime::clock::Clock;
use xcron_server::node::listen;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::BATCHED_BYTES_MAX;

/// What a callback needs.
pub struct Receiver {
    /// Which callbacks are owed.
    pub tally: Arc<Mutex<DemoTally>>,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
}

impl Receiver {
    /// Listens on loopback and serves until the runtime ends. Port 0 picks a free port. Returns the address.
    pub fn start(self, port: u16) -> anyhow::Result<SocketAddr> {
        let listener = listen((Ipv4Addr::LOCALHOST, port).into()).with_context(|| {
            format!("cannot listen for callbacks on port {port}; choose another with --receiver-port")
        })?;
        let address = listener.local_addr()?;
        tokio::spawn(serve(listener, Arc::new(self)));
        Ok(address)
    }

    fn line(&self, headers: &HeaderMap, body: &[u8], now_ms: u64) -> String {
        let callback = ReceivedCallback::from_headers(headers);
        let id = String::from_utf8_lossy(callback.task_id.unwrap_or(b"?")).into_owned();
        let arrival = self.tally.lock().arrived(&id, now_ms);
        let time = rfc3339_ms(now_ms);
        let generation = headers.get("xcron-generation").and_then(|value| value.to_str().ok());
        let lateness = callback.lateness(now_ms);
        let what = match arrival {
            Arrival::First => String::new(),
            Arrival::Again => "  AGAIN".to_owned(),
            Arrival::Foreign => format!("  {}", shown(body)),
        };
        let generation = generation.unwrap_or("?");
        format!(
            "{} {lateness:>9}  {id}  (generation {generation}){what}\n",
            &time[11..23]
        )
    }
}

impl Receive for Receiver {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let now_ms = self.clock.wall_ms();
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BATCHED_BYTES_MAX).collect().await;
        let body = body.map_or(Bytes::new(), http_body_util::Collected::to_bytes);
        let line = self.line(&head.headers, &body, now_ms);
        // Who closes its output does not want to see it.
        drop(print(&line));
        Ok(Response::new(Full::default()))
    }
}
