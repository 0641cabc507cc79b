//! Tests of the handshake: which connections are refused, and that both sides know the reason.

use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::*;
use xcron_types::id::Start;

const NEW: &str = "the second secret of this test";

/// Node 1 calls node 2 and is refused. Returns the error text of node 1, after both have counted `name`.
async fn refusal(one: Node, two: Node, name: &'static str) -> String {
    let (one, two) = (one.start(), two.start());
    let Err(CallError::NotSent(why)) = one.call(2, "who").await else {
        panic!("not refused");
    };
    two.counters.wait(name, 1).await;
    assert_eq!(one.counters.get(name), 1);
    assert_eq!(one.counters.get("open") + two.counters.get("open"), 0);
    why
}

#[tokio::test(start_paused = true)]
async fn another_secret_is_refused() {
    let net = MemoryNet::default();
    let other = Node {
        secret: NEW.into(),
        ..Node::new(&net, 2)
    };
    let why = refusal(Node::new(&net, 1), other, "secret").await;
    assert!(why.contains("--secret-file"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_refused() {
    let net = MemoryNet::default();
    let other = Node {
        cluster: 5,
        ..Node::new(&net, 2)
    };
    let why = refusal(Node::new(&net, 1), other, "cluster").await;
    assert!(why.contains("cluster 00000000000000000000000000000005"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_copied_data_directory_is_refused() {
    let net = MemoryNet::default();
    let one = Node::new(&net, 1).start();
    one.book.0.lock().insert(2, address(1));
    // Node 1 reaches itself instead of node 2. The duplicate id is the more serious problem, so it is reported.
    let Err(CallError::NotSent(why)) = one.call(2, "who").await else {
        panic!("not refused");
    };
    assert!(why.contains("same id as this node, 0000000000000001"), "{why}");
    one.counters.wait("own_id", 1).await;
}

#[tokio::test(start_paused = true)]
async fn an_unexpected_node_at_an_address_is_refused() {
    let net = MemoryNet::default();
    let (one, three) = (Node::new(&net, 1).start(), Node::new(&net, 3).start());
    one.book.0.lock().insert(2, address(3));
    assert!(matches!(one.call(2, "who").await, Err(CallError::NotSent(_))));
    three.counters.wait("node", 1).await;
    assert_eq!(one.counters.get("node"), 1);
}

#[tokio::test(start_paused = true)]
async fn another_version_is_refused() {
    let net = MemoryNet::default();
    let two = Node::new(&net, 2).start();
    let later = Hello {
        version_min: 7,
        version_max: 9,
        ..hello(1, 2)
    };
    let refusal = Rogue::present(&net, later).await.err();
    let versions = HelloRefusal::Version {
        own: (7, 9),
        theirs: (3, 3),
    };
    assert_eq!(refusal, Some(versions));
    two.counters.wait("version", 1).await;
    // A node of the next release that still supports the old version.
    let next = Hello {
        version_max: 4,
        ..hello(1, 2)
    };
    let welcome = Rogue::present(&net, next).await.expect("welcome");
    assert_eq!(welcome.session.version, 3);
}

#[tokio::test(start_paused = true)]
async fn a_secret_can_be_changed_without_downtime() {
    let both = |first: &str, second: &str| format!("{first}\n{second}\n");
    let steps = [SECRET.to_owned(), both(SECRET, NEW), both(NEW, SECRET), NEW.to_owned()];
    for (before, after) in [
        (0, 0),
        (0, 1),
        (1, 0),
        (1, 1),
        (1, 2),
        (2, 1),
        (2, 2),
        (2, 3),
        (3, 2),
        (3, 3),
    ] {
        let net = MemoryNet::default();
        let node = |id, step: usize| {
            let secret = steps[step].clone();
            Node {
                secret,
                ..Node::new(&net, id)
            }
            .start()
        };
        let (one, _two) = (node(1, before), node(2, after));
        let answer = one.call(2, "who").await;
        assert!(answer.is_ok(), "{before} to {after}: {answer:?}");
    }
    // Skipping a step of the change does not work.
    let net = MemoryNet::default();
    let fresh = Node {
        secret: steps[2].clone(),
        ..Node::new(&net, 1)
    };
    refusal(fresh, Node::new(&net, 2), "secret").await;
}

/// Two nodes that have called each other.
async fn connected() -> (Running, Running) {
    let net = MemoryNet::default();
    let (one, two) = (Node::new(&net, 1).start(), Node::new(&net, 2).start());
    one.call(2, "who").await.expect("they share a key");
    two.call(1, "who").await.expect("they share a key");
    (one, two)
}

#[tokio::test(start_paused = true)]
async fn a_removed_key_ends_its_connections_in_both_directions() {
    let (one, two) = connected().await;
    one.secret.replace(&secret(NEW));
    sleep(DEADLINE).await;
    for (from, to) in [(&one, 2), (&two, 1)] {
        let answer = from.call(to, "who").await;
        let is_refused = matches!(&answer, Err(CallError::NotSent(why)) if why.contains("secret"));
        assert!(is_refused, "to node {to}: {answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn connections_last_while_their_key_stays_and_come_back_with_the_new_one() {
    let (one, two) = connected().await;
    for (keys, closed) in [(format!("{NEW}\n{SECRET}"), 0), (NEW.to_owned(), 2)] {
        one.secret.replace(&secret(&keys));
        two.secret.replace(&secret(&keys));
        sleep(DEADLINE).await;
        one.call(2, "who").await.expect("they share a key");
        two.call(1, "who").await.expect("they share a key");
        assert_eq!([one.counters.get("closed"), two.counters.get("closed")], [closed; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_recorded_handshake_cannot_be_repeated() {
    let net = MemoryNet::default();
    let two = Node::new(&net, 2).start();
    let peer = Rogue::connect(&net, 2).await;
    let (mut reader, mut writer) = peer.frames();
    writer.send(&[PeerFrame::bare(Kind::Ping, 1)]).await.expect("sent");
    reader.next().await.expect("answered");
    // An attacker can record and repeat the first message. It gets an answer, but cannot prove that it knows the secret.
    let mut stream = net.connect(address(2)).expect("it listens");
    stream.write_all(&first_message().await).await.expect("sent");
    let length = stream.read_u16().await.expect("answered");
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await.expect("an answer");
    stream.write_u16(length).await.expect("sent");
    stream.write_all(&answer).await.expect("sent");
    two.counters.wait("secret", 1).await;
    assert_eq!(two.counters.get("open"), 1);
    writer.send(&[PeerFrame::bare(Kind::Ping, 2)]).await.expect("sent");
    reader.next().await.expect("the real peer's connection still works");
}

/// The first message of a handshake with node 2, as a listener would record it.
async fn first_message() -> Vec<u8> {
    let (mut near, mut far) = tokio::io::duplex(1_024);
    let credentials = credentials(66, &secret(SECRET));
    let seen = tokio::spawn(async move { initiate(&mut near, &hello(66, 2), &credentials).await.map(drop) });
    let length = far.read_u16().await.expect("a length");
    let mut message = vec![0; usize::from(length)];
    far.read_exact(&mut message).await.expect("a message");
    seen.abort();
    [&length.to_be_bytes()[..], &message].concat()
}

#[tokio::test(start_paused = true)]
async fn whoever_has_another_key_than_a_known_node_is_refused() {
    let net = MemoryNet::default();
    let (one, two) = (Node::new(&net, 1).start(), Node::new(&net, 2));
    let remembers = two.memory.clone();
    let two = two.start();
    one.call(2, "who").await.expect("the first key is the node's own");
    one.stop().await;
    // It knows the secret, and wants node 2 to believe that it runs on old data.
    let impostor = Node {
        key: key(66),
        ..Node::new(&net, 1)
    };
    let later = Start { counter: 9, nonce: 9 };
    let lie = Progress { start: later, log: 0 };
    impostor.memory.seen.lock().insert(2, (lie, LogMark::default()));
    let impostor = impostor.start();
    assert!(impostor.call(2, "who").await.is_err());
    two.counters.wait("key", 1).await;
    let Err(CallError::NotSent(why)) = two.call(1, "who").await else {
        panic!("not refused");
    };
    assert!(why.contains("does not have that node's key"), "{why}");
    assert!(!remembers.is_superseded.load(Ordering::SeqCst));
    impostor.stop().await;
    let one = Node::new(&net, 1).start();
    one.call(2, "who").await.expect("the real node is not affected");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_has_a_timeout() {
    let net = MemoryNet::default();
    let (one, two) = (Node::new(&net, 1).start(), Node::new(&net, 2).start());
    // The first client sends nothing, the second stops after the length, and the third before it has proved its key.
    let _silent = net.connect(address(2)).expect("it listens");
    let mut half = net.connect(address(2)).expect("it listens");
    half.write_u16(80).await.expect("sent");
    let mut unproved = net.connect(address(2)).expect("it listens");
    unproved.write_all(&first_message().await).await.expect("sent");
    two.counters.wait("deadline", 3).await;
    // The same with a server that sends nothing.
    let mut listener = net.listen(address(3));
    let accepting = async {
        let kept = listener.accept().await;
        sleep(Duration::from_mins(1)).await;
        drop(kept);
    };
    let call = one.peers.call(3, Service::Raft, Bytes::new(), Duration::from_mins(1));
    let answer = tokio::select! {
        answer = call => answer,
        () = accepting => panic!("it took too long"),
    };
    assert!(matches!(answer, Err(CallError::NotSent(_))), "{answer:?}");
    assert_eq!(one.counters.get("deadline"), 1);
}

proptest! {
    #[test]
    fn arbitrary_first_bytes_are_refused_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..700),
        is_framed: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(async {
            let (mut near, mut far) = tokio::io::duplex(2_048);
            if is_framed {
                let length = u16::try_from(bytes.len()).expect("short");
                near.write_u16(length).await.expect("room");
            }
            near.write_all(&bytes).await.expect("room");
            near.shutdown().await.expect("open");
            let refusal = respond_as(&mut far, hello(2, 0), &secret(SECRET)).await;
            assert!(refusal.is_err());
            let (mut near, mut far) = tokio::io::duplex(2_048);
            near.write_all(&bytes).await.expect("room");
            let credentials = credentials(1, &secret(SECRET));
            let initiating = async {
                let refusal = initiate(&mut far, &hello(1, 2), &credentials).await;
                drop(far);
                refusal
            };
            let answering = async {
                let mut sink = Vec::new();
                near.shutdown().await.expect("open");
                drop(near.read_to_end(&mut sink).await);
            };
            assert!(tokio::join!(initiating, answering).0.is_err());
        });
    }
}
