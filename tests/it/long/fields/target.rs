//! A target that shows requests as they were sent, which the sink of the harness does not.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A request as it has arrived.
#[derive(Clone, Debug, Default)]
pub struct Received {
    /// Method, path and version.
    pub line: String,
    /// In lower case.
    headers: Vec<(String, String)>,
    pub body: String,
}

impl Received {
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }
}

pub type All = Arc<Mutex<Vec<Received>>>;

/// A target that keeps every request. It answers with the status that the path ends with. It ends the tasks of `/last` and the fires of
/// `/abort`, and leaves `/silent` without an answer.
pub async fn target() -> (SocketAddr, All) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let all = All::default();
    let kept = all.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, kept.clone()));
        }
    });
    (address, all)
}

async fn serve(mut stream: TcpStream, all: All) {
    let mut bytes = Vec::new();
    loop {
        let head = bytes.windows(4).position(|end| end == b"\r\n\r\n").map(|at| at + 4);
        let received = head.map(|end| (end, parse(&String::from_utf8_lossy(&bytes[..end]))));
        if let Some((end, mut received)) = received {
            let length = received
                .header("content-length")
                .map_or(0, |length| length.parse().expect("a length"));
            if bytes.len() >= end + length {
                received.body = String::from_utf8_lossy(&bytes[end..end + length]).into_owned();
                bytes.drain(..end + length);
                let path = received.line.split(' ').nth(1).unwrap_or_default();
                let status = path.rsplit('/').next().unwrap_or_default();
                let (is_silent, header) = match path.split('/').nth(1) {
                    Some("last") => (false, "xcron-stop: true\r\n"),
                    Some("abort") => (false, "webhook-delivery: abort-message\r\n"),
                    first => (first == Some("silent"), ""),
                };
                let answer = format!("HTTP/1.1 {status} x\r\n{header}content-length: 0\r\n\r\n");
                all.lock().push(received);
                if !is_silent && stream.write_all(answer.as_bytes()).await.is_err() {
                    return;
                }
                continue;
            }
        }
        let mut chunk = [0; 4_096];
        match stream.read(&mut chunk).await {
            Ok(read @ 1..) => bytes.extend_from_slice(&chunk[..read]),
            _ => return,
        }
    }
}

fn parse(head: &str) -> Received {
    let mut lines = head.trim_end().split("\r\n");
    let line = lines.next().unwrap_or_default().to_owned();
    let header = |line: &str| {
        let (name, value) = line.split_once(':').expect("a header");
        (name.to_lowercase(), value.trim().to_owned())
    };
    Received {
        line,
        headers: lines.map(header).collect(),
        body: String::new(),
    }
}
