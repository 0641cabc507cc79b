//! The receivers of all scripts. They write their responses by hand, so that a body can break off.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::campaign::judge::api::{Api, time, time_of};
use crate::campaign::judge::defaults::law::Records;

/// The real time that a slow handler takes. Only the first attempts of timers take it, because those are concurrent.
const SLOW: Duration = Duration::from_secs(11);
/// More than xcron stores of a response.
const STREAMED_BYTES: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    Works,
    /// A gateway responds with 502.
    Down,
    Busy,
    Errors,
    Rejects,
    Slow,
    Streams,
    /// The handler dies after it has sent the status 200.
    BreaksOff,
}

impl Mood {
    pub const WEIGHTED: [Self; 12] = [
        Self::Works,
        Self::Down,
        Self::Down,
        Self::Down,
        Self::Busy,
        Self::Errors,
        Self::Errors,
        Self::Rejects,
        Self::Rejects,
        Self::Slow,
        Self::Streams,
        Self::BreaksOff,
    ];

    pub fn reaches_handler(self) -> bool {
        !matches!(self, Self::Down | Self::Busy)
    }

    pub fn succeeds(self) -> bool {
        matches!(self, Self::Works | Self::Slow | Self::Streams)
    }

    fn response(self) -> String {
        let (status, promised, sent) = match self {
            Self::Works | Self::Slow => (200, 0, 0),
            Self::Down => (502, 0, 0),
            Self::Busy => (503, 0, 0),
            Self::Errors => (500, 0, 0),
            Self::Rejects => (422, 0, 0),
            Self::Streams => (200, STREAMED_BYTES, STREAMED_BYTES),
            Self::BreaksOff => (200, 2 * STREAMED_BYTES, STREAMED_BYTES),
        };
        let body = "x".repeat(sent);
        format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {promised}\r\n\r\n{body}")
    }
}

pub async fn serve(listener: TcpListener, node: SocketAddr, records: Arc<[Mutex<Records>]>) {
    let node = Arc::new(tokio::sync::Mutex::new(Api::new(node, String::new())));
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(respond(stream, node.clone(), records.clone()));
    }
}

async fn respond(
    stream: TcpStream,
    node: Arc<tokio::sync::Mutex<Api>>,
    records: Arc<[Mutex<Records>]>,
) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    // A node also opens connections in advance.
    let Some(request_line) = lines.next_line().await? else {
        return Ok(());
    };
    let mut headers = BTreeMap::new();
    while let Some(line) = lines.next_line().await?
        && let Some((name, value)) = line.split_once(": ")
    {
        headers.insert(name.to_owned(), value.to_owned());
    }
    let mut stream = lines.into_inner();
    let body_bytes = headers
        .get("content-length")
        .map_or(0, |text| text.parse().expect("a length"));
    stream.read_exact(&mut vec![0; body_bytes]).await?;

    let seat = request_line.split([' ', '/']).nth(2).expect("a path");
    let records = &records[seat.parse::<usize>().expect("a script's number")];
    // The test clock stands still while a request is in flight.
    let clock = node.lock().await.send(Method::GET, "/v1/clock", &Value::Null).await;
    let now = time(&clock.expect("a test clock")["now"]).expect("an instant");
    let second = now.duration_since(time_of(0)).as_secs();
    let mood = records.lock().receive(&headers["webhook-id"], second);
    if mood == Mood::Slow && second == 1_800 {
        tokio::time::sleep(SLOW).await;
    }

    stream.write_all(mood.response().as_bytes()).await?;
    stream.shutdown().await
}
