//! A keep-alive connection to a node, which is opened again after an error.
//!
//! After an error it matters whether the node can have received the request. If not, the request is sent again. Otherwise its
//! result is unknown, and it is not repeated.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::args::Node;
use crate::interrupt::Interrupt;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two attempts to connect, and attempts per request. Together 10 s, which is longer than a node needs to
/// restart.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
const RECONNECTS_MAX: usize = 100;
/// Largest answer, in bytes: that to a large batch.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The request was not sent.
    #[error("no node accepted a connection in {max} attempts: {0}", max = RECONNECTS_MAX)]
    NotSent(String),
    /// The request was sent, but its result is unknown.
    #[error("{0}")]
    Lost(String),
}

/// The numbers of the requests of one phase. All connections take the next one from here.
#[derive(Debug, Clone)]
pub struct Turns {
    next: Rc<Cell<u32>>,
    end: u32,
    interrupt: Interrupt,
}

impl Turns {
    /// Numbers from 0 to `end` - 1. None after an interrupt.
    pub fn new(end: u32, interrupt: Interrupt) -> Self {
        Self {
            next: Rc::new(Cell::new(0)),
            end,
            interrupt,
        }
    }

    pub fn take(&self) -> Option<u32> {
        self.take_up_to(1).map(|turns| turns.start)
    }

    /// The next `count` numbers, or those that are left.
    pub(crate) fn take_up_to(&self, count: u32) -> Option<Range<u32>> {
        let turn = self.next.get();
        if turn >= self.end || self.interrupt.happened() {
            return None;
        }
        let turns = turn..self.end.min(turn.saturating_add(count));
        self.next.set(turns.end);
        Some(turns)
    }
}

/// A connection, and the nodes that it can be opened to.
#[derive(Debug)]
pub struct Slot {
    nodes: Rc<[Node]>,
    /// Index of the current node.
    at: usize,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Slot {
    /// Connection `number` begins with node `number` modulo the number of nodes.
    pub fn new(nodes: Rc<[Node]>, number: usize) -> Self {
        Self {
            at: number % nodes.len(),
            nodes,
            sender: None,
        }
    }

    /// Sends a request and reads the whole answer, whatever its status. `request` builds the request for a node, and is
    /// called again if the first one could not be sent. Must run in a `LocalSet`.
    pub async fn call(&mut self, mut request: impl FnMut(&Node) -> Request<Full<Bytes>>) -> Result<Bytes, HttpError> {
        let mut failure = String::new();
        for attempt in 0..RECONNECTS_MAX {
            let Some(sender) = &mut self.sender else {
                match open(&self.nodes[self.at]).await {
                    Ok(sender) => self.sender = Some(sender),
                    Err(error) => {
                        failure = error;
                        self.at = (self.at + 1) % self.nodes.len();
                        sleep(RECONNECT_PAUSE).await;
                    }
                }
                continue;
            };
            let answer = timeout(ANSWER_TIMEOUT, exchange(sender, request(&self.nodes[self.at]))).await;
            let error = match answer {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => error,
                Err(_) => HttpError::Lost(format!("no response within {} s", ANSWER_TIMEOUT.as_secs())),
            };
            self.sender = None;
            match error {
                HttpError::NotSent(error) => {
                    failure = error;
                    // A server may close an idle connection, so the first error is normal. An error on a new connection is
                    // not.
                    if attempt > 0 {
                        sleep(RECONNECT_PAUSE).await;
                    }
                }
                lost @ HttpError::Lost(_) => return Err(lost),
            }
        }
        Err(HttpError::NotSent(failure))
    }
}

/// Checks that a server listens at `node`.
pub async fn reach(node: &Node) -> Result<(), String> {
    open(node).await.map(drop)
}

async fn open(node: &Node) -> Result<SendRequest<Full<Bytes>>, String> {
    let stream = match timeout(CONNECT_TIMEOUT, TcpStream::connect(&node.authority)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs())),
    };
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let (sender, connection) = handshake(TokioIo::new(stream))
        .await
        .map_err(|error| error.to_string())?;
    // An error of the connection also reaches the request in flight, and is counted there.
    tokio::task::spawn_local(async move { drop(connection.await) });
    Ok(sender)
}

async fn exchange(sender: &mut SendRequest<Full<Bytes>>, request: Request<Full<Bytes>>) -> Result<Bytes, HttpError> {
    sender
        .ready()
        .await
        .map_err(|error| HttpError::NotSent(error.to_string()))?;
    let response = sender.try_send_request(request).await.map_err(|mut error| {
        let never_left = error.take_message().is_some();
        let error = error.into_error().to_string();
        if never_left {
            HttpError::NotSent(error)
        } else {
            HttpError::Lost(error)
        }
    })?;
    let answer = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
    Ok(answer.map_err(|error| HttpError::Lost(error.to_string()))?.to_bytes())
}
