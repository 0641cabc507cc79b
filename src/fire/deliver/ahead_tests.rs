//! Connections that are opened before their attempts.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use super::connection_tests::MovedClock;
use super::hostile_target::HostileTarget;
use super::tests::{attempt, secret, sent, status};
use super::*;
use xcron_core::reason::NoAnswer;
use xcron_runtime::entropy::SystemEntropy;

/// Its clock stands still, so no connection expires.
fn timeless(options: &DeliverOptions) -> HttpDeliver {
    let (clock, entropy) = (Arc::new(MovedClock::default()), Arc::new(SystemEntropy::default()));
    HttpDeliver::new(options, secret(), clock, entropy).expect("a client")
}

fn expected(url: &Arc<str>, connections: usize) -> Expected {
    Expected {
        task_id: attempt(url.clone()).task_id,
        url: url.clone(),
        connections,
        due_in: Duration::from_millis(10),
        ahead_max: Duration::from_secs(1),
    }
}

#[tokio::test]
async fn attempts_use_the_connections_that_were_opened_for_them() {
    let (target, deliver) = (HostileTarget::start().await, timeless(&DeliverOptions::default()));
    let url = target.url("/status/200");
    for _ in 0..2 {
        assert_eq!(deliver.connect_ahead(expected(&url, 3)).await, None);
    }
    while target.connections() < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(target.seen().is_empty(), "no request was sent");
    let answers = join_all((0..3).map(|_| sent(&deliver, attempt(url.clone())))).await;
    assert_eq!((answers, target.connections()), (vec![status(200); 3], 3));
}

#[tokio::test]
async fn a_connection_that_the_target_has_closed_meanwhile_costs_no_attempt() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url: Arc<str> = format!("http://{}/", listener.local_addr().expect("bound")).into();
    let deliver = timeless(&DeliverOptions::default());
    assert_eq!(deliver.connect_ahead(expected(&url, 1)).await, None);
    drop(listener.accept().await);
    // The runtime polls its sockets before it ends a sleep.
    tokio::time::sleep(Duration::from_millis(50)).await;
    let serve = async {
        let (mut stream, _) = listener.accept().await.expect("a second connection");
        assert!(stream.read(&mut [0; 4_096]).await.expect("a request") > 0);
        stream
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .await
            .expect("written");
        std::future::pending().await
    };
    let answer = tokio::select! {
        answer = sent(&deliver, attempt(url.clone())) => answer,
        never = serve => never,
    };
    assert_eq!(answer, status(204));
}

#[tokio::test]
async fn a_target_that_cannot_be_reached_is_reported() {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let url = format!("http://{}/", socket.local_addr().expect("bound")).into();
    let failed = timeless(&DeliverOptions::default())
        .connect_ahead(expected(&url, 2))
        .await;
    assert_eq!(
        failed,
        Some(TargetAnswer::None {
            kind: NoAnswer::Refused
        })
    );
}

#[tokio::test]
async fn no_connection_is_opened_to_a_blocked_address() {
    let (target, mut options) = (HostileTarget::start().await, DeliverOptions::default());
    options.targets.deny = "127.0.0.1".parse().expect("an address");
    let failed = timeless(&options).connect_ahead(expected(&target.url("/"), 1)).await;
    let kind = NoAnswer::NotAllowed;
    assert_eq!((failed, target.connections()), (Some(TargetAnswer::None { kind }), 0));
}
