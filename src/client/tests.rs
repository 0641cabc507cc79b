//! The client against scripted nodes, in virtual time. `tests/http.rs` uses real sockets.

mod claims;
mod coverage;
mod http;
mod reports;
mod requests;
mod retries;
mod streams;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use crate::{Body, Builder, Client, Transport, TransportError};
use xcron_types::problem::{Code, Problem};

const WRITTEN: &str = r#"{"id":"a","revision":1}"#;

/// What happens to one attempt.
enum Step {
    Refuse,
    Interrupt,
    Hang,
    Respond(Response<Vec<String>>),
    /// The head arrives, and then nothing.
    Stall,
}

/// Plays its steps in order, and records the requests.
#[derive(Clone, Default)]
struct Script {
    steps: Arc<Mutex<VecDeque<Step>>>,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
}

impl Script {
    fn new(steps: impl IntoIterator<Item = Step>) -> Self {
        let steps = Arc::new(Mutex::new(steps.into_iter().collect()));
        Self {
            steps,
            ..Self::default()
        }
    }

    fn builder(&self, endpoints: &[&str]) -> Builder {
        Client::builder().endpoints(endpoints).transport(self.clone())
    }

    /// A client for the nodes `a` and `b`.
    fn client(&self) -> Client {
        self.builder(&["a", "b"]).build().expect("valid")
    }

    fn each<T>(&self, read: impl Fn(&Request<Bytes>) -> T) -> Vec<T> {
        self.requests.lock().expect("no panic").iter().map(read).collect()
    }

    fn urls(&self) -> Vec<String> {
        self.each(|request| request.uri().to_string())
    }

    fn hosts(&self) -> String {
        self.each(|request| request.uri().host().unwrap_or("-").to_owned())
            .concat()
    }

    fn headers(&self, name: &str) -> Vec<Option<String>> {
        self.each(|request| Some(request.headers().get(name)?.to_str().ok()?.to_owned()))
    }
}

impl Transport for Script {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, TransportError>> {
        self.requests.lock().expect("no panic").push(request);
        let step = self.steps.lock().expect("no panic").pop_front();
        let frame = |chunk: String| Ok(Frame::data(Bytes::from(chunk)));
        Box::pin(async move {
            match step.expect("the script expects no further request") {
                Step::Refuse => Err(TransportError::NotSent("refused".into())),
                Step::Interrupt => Err(TransportError::Interrupted("reset".into())),
                Step::Hang => std::future::pending().await,
                Step::Stall => Ok(Response::new(
                    StreamBody::new(stream::pending().map(frame)).boxed_unsync(),
                )),
                Step::Respond(response) => {
                    Ok(response.map(|chunks| StreamBody::new(stream::iter(chunks).map(frame)).boxed_unsync()))
                }
            }
        })
    }
}

fn respond(status: u16, headers: &[(&str, &str)], chunks: &[&str]) -> Step {
    let head = (headers.iter()).fold(Response::builder().status(status), |head, (name, value)| {
        head.header(*name, *value)
    });
    let chunks = chunks.iter().map(|chunk| (*chunk).to_owned()).collect();
    Step::Respond(head.body(chunks).expect("valid"))
}

fn ok(body: &str) -> Step {
    respond(200, &[], &[body])
}

fn reject(code: Code, headers: &[(&str, &str)]) -> Step {
    let problem = Problem::new(code, "why");
    let body = serde_json::to_string(&problem).expect("it encodes");
    respond(problem.status, headers, &[&body])
}
