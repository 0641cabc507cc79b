//! A receiver whose responses a test can change, and which records every request.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use xcron_cli::receiver::{Receive, serve};

#[derive(Clone, Debug)]
pub struct Received {
    pub task: String,
    pub webhook_id: String,
    pub body: String,
    pub status: u16,
}

pub struct Shop {
    pub origin: String,
    state: Arc<State>,
    server: JoinHandle<()>,
}

struct State {
    /// The status, and the seconds of `Retry-After`.
    response: Mutex<(u16, u32)>,
    received: Mutex<Vec<Received>>,
}

impl Shop {
    /// Starts a shop that responds with 502. Once it is repaired, requests whose URL contains `broken` get 500.
    pub async fn start_down() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let origin = format!("http://{}", listener.local_addr().expect("an address"));
        let state = Arc::new(State {
            response: Mutex::new((502, 0)),
            received: Mutex::default(),
        });
        let server = tokio::spawn(serve(listener, state.clone()));
        Self { origin, state, server }
    }

    pub fn respond(&self, status: u16, retry_after_secs: u32) {
        *self.state.response.lock() = (status, retry_after_secs);
    }

    pub fn repair(&self) {
        self.respond(200, 0);
    }

    pub fn received(&self) -> Vec<Received> {
        self.state.received.lock().clone()
    }

    pub fn succeeded(&self) -> Vec<Received> {
        self.received()
            .into_iter()
            .filter(|request| request.status == 200)
            .collect()
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Receive for State {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let (mut status, retry_after_secs) = *self.response.lock();
        if status == 200 && head.uri.to_string().contains("broken") {
            status = 500;
        }

        let header = |name: &str| head.headers[name].to_str().expect("ASCII").to_owned();
        self.received.lock().push(Received {
            task: header("xcron-task-id"),
            webhook_id: header("webhook-id"),
            body: String::from_utf8_lossy(&body).into_owned(),
            status,
        });
        let response = Response::builder()
            .status(status)
            .header("retry-after", retry_after_secs);
        Ok(response.body(Full::from(r#"{"ok":true}"#)).expect("a valid response"))
    }
}
