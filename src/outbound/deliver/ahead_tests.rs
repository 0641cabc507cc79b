//! Connections that are opened before their attempts.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_all};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use super::connection_tests::MovedClock;
use super::endpoint::Endpoint;
use super::hostile_target::HostileTarget;
use super::limiter::RequestClass;
use super::tests::{attempt, secret, sent, status};
use super::*;
use xcron_core::reason::NoAnswer;
use xcron_runtime::entropy::SystemEntropy;

/// Its clock stands still, so no connection expires.
pub(super) fn timeless(options: &DeliverOptions) -> HttpDeliver {
    let (clock, entropy) = (Arc::new(MovedClock::default()), Arc::new(SystemEntropy::default()));
    HttpDeliver::new(options, secret(), clock, entropy).expect("a client")
}

fn expected(url: &Arc<str>, connections: usize) -> Expected {
    Expected {
        task_id: attempt(url.clone()).task_id,
        url: url.clone(),
        connections,
        due_in: Duration::from_millis(10),
        ahead_max: Duration::from_secs(2),
    }
}

#[tokio::test]
async fn a_target_that_has_served_several_connections_gets_them_in_advance() {
    let (target, clock) = (HostileTarget::start().await, Arc::new(MovedClock::default()));
    let deliver = HttpDeliver::new(
        &DeliverOptions::default(),
        secret(),
        clock.clone(),
        Arc::new(SystemEntropy::default()),
    )
    .expect("a client");
    let url = target.url("/status/200");
    let burst = |count| join_all((0..count).map(|_| sent(&deliver, attempt(url.clone()))));
    burst(4).await;
    clock.0.store(60_000, std::sync::atomic::Ordering::SeqCst);
    for _ in 0..2 {
        assert_eq!(
            deliver
                .connect_ahead(Expected {
                    due_in: Duration::from_millis(400),
                    ..expected(&url, 9)
                })
                .await,
            None
        );
    }
    assert_eq!((target.connections(), target.seen().len()), (4 + 3, 4));
    assert_eq!((burst(3).await, target.connections()), (vec![status(200); 3], 4 + 3));
}

#[tokio::test]
async fn no_connection_is_held_to_an_unknown_target() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url: Arc<str> = format!("http://{}/", listener.local_addr().expect("bound")).into();
    let deliver = timeless(&DeliverOptions::default());
    assert_eq!(deliver.connect_ahead(expected(&url, 1)).await, None);
    let (mut probe, _) = listener.accept().await.expect("a connection");
    let end = tokio::time::timeout(Duration::from_secs(30), probe.read_u8()).await;
    assert!(end.expect("it is closed").is_err());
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
async fn the_only_connection_to_an_untried_target_waits_for_a_late_attempt() {
    for (runs, sent_at_ms, is_kept) in [(1, 400, true), (1, 600, false), (2, 400, false)] {
        let (target, clock) = (HostileTarget::start().await, Arc::new(MovedClock::default()));
        let (url, entropy) = (target.url("/status/200"), Arc::new(SystemEntropy::default()));
        let deliver = HttpDeliver::new(&DeliverOptions::default(), secret(), clock.clone(), entropy).expect("a client");
        let without_trial = Expected {
            ahead_max: Duration::from_millis(1_500),
            ..expected(&url, runs)
        };
        assert_eq!(deliver.connect_ahead(without_trial).await, None);
        clock.0.store(sent_at_ms, std::sync::atomic::Ordering::SeqCst);
        assert_eq!(sent(&deliver, attempt(url)).await, status(200));
        assert_eq!(target.connections() == runs, is_kept, "{runs} at {sent_at_ms} ms");
    }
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

#[tokio::test]
async fn later_attempts_leave_room_for_those_whose_connections_are_coming() {
    let endpoint = Arc::new(Endpoint::new(true, 64, Arc::new(MovedClock::default())));
    let coming = endpoint.announce_missing_connections(32, Duration::ZERO);
    let flow = xcron_core::target::Target::default();
    let mut first = select_all((0..40).map(|_| Box::pin(endpoint.wait_for_slot(flow, RequestClass::ORDINARY, false))));
    assert!((&mut first).now_or_never().is_none());
    drop(coming);
    assert!(first.now_or_never().is_some());
}
