//! The HTTP transport, against servers on real sockets.

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

use crate::tests::WRITTEN;
use crate::{Client, Error};

/// A port that refuses connections for as long as the socket lives.
fn closed_port() -> (String, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    (socket.local_addr().expect("bound").to_string(), socket)
}

/// Reads one request, writes `response`, and closes the connection. The task returns the request's idempotency key.
async fn server(response: String) -> (String, JoinHandle<Option<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let serve = async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        let (mut lines, mut key) = (BufReader::new(stream).lines(), None);
        while let Some(line) = lines.next_line().await.expect("text").filter(|line| !line.is_empty()) {
            key = key.or(line.strip_prefix("idempotency-key: ").map(str::to_owned));
        }
        lines.get_mut().write_all(response.as_bytes()).await.expect("written");
        key
    };
    (address, tokio::spawn(serve))
}

fn response(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", WRITTEN.len())
}

#[tokio::test]
async fn a_write_passes_a_dead_and_a_crashing_node_with_one_key() {
    let (dead, _socket) = closed_port();
    let ((crashing, first), (healthy, second)) = (server(String::new()).await, server(response(WRITTEN)).await);
    let client = Client::builder().endpoints([dead, crashing, healthy]).build();
    let written = client.expect("valid").tasks().run("a").await.expect("done");
    let (first, second) = (first.await.expect("no panic"), second.await.expect("no panic"));
    assert!(
        written.revision == 1 && first.is_some() && first == second,
        "{first:?} {second:?}"
    );
}

#[tokio::test]
async fn a_refused_connection_is_not_sent() {
    let (dead, _socket) = closed_port();
    let client = Client::builder().endpoint(&dead).retries(0).build().expect("valid");
    let error = client.tasks().run("a").await.expect_err("refused");
    assert!(matches!(error, Error::NotSent { .. }), "{error:?}");
}

#[tokio::test]
async fn a_missing_or_truncated_response_is_an_unknown_outcome() {
    for response in [String::new(), response("{")] {
        let (address, key) = server(response).await;
        let client = Client::builder().endpoint(&address).retries(0).build().expect("valid");
        let error = client.tasks().run("a").await.expect_err("cut off");
        let key = key.await.expect("no panic");
        assert!(
            matches!(&error, Error::Unknown { idempotency_key, .. } if *idempotency_key == key),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_redirect_is_not_taken_for_the_success_of_a_write() {
    let (other, _) = server(response(WRITTEN)).await;
    let (address, _) = server(format!(
        "HTTP/1.1 302 Found\r\nlocation: http://{other}/\r\ncontent-length: 0\r\n\r\n"
    ))
    .await;
    let error = Client::new(&address)
        .expect("valid")
        .tasks()
        .run("a")
        .await
        .expect_err("redirected");
    assert_eq!(error.status(), Some(http::StatusCode::FOUND));
}

#[test]
fn an_id_of_dots_does_not_select_another_route() {
    for id in [".", ".."] {
        let path = format!("/v1/tasks/{}/pause", crate::client::segment(id));
        assert_eq!(
            url::Url::parse(&format!("http://node{path}")).expect("valid").path(),
            path
        );
    }
}
