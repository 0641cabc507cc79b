//! Tests of requests and answers that are too large for one frame.

use super::*;
use crate::net::parts::{Incoming, Outgoing, PART_BYTES};
use crate::net::requests::Requests;

/// Bytes in which a part at a wrong place shows.
fn pattern(size: usize) -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(size / period.len() + 1)).slice(..size)
}

fn request(id: u64, body: &'static str) -> PeerFrame {
    PeerFrame {
        service: Service::Router as u8,
        deadline_ms: 1_000,
        body: body.into(),
        ..PeerFrame::bare(Kind::Request, id)
    }
}

#[tokio::test(start_paused = true)]
async fn large_requests_and_answers_arrive_complete() {
    let net = MemoryNet::default();
    let (one, _two) = (Node::new(&net, 1).start(), Node::new(&net, 2).start());
    let bodies = [1, PART_BYTES].map(|more| pattern(PEER_MESSAGE_BYTES_MAX + more));
    let echo = async |body: Bytes| one.peers.call(2, Service::Raft, body.clone(), DEADLINE).await == Ok(body);
    assert_eq!(futures_util::future::join_all(bodies.map(echo)).await, [true; 2]);
    assert_eq!(one.counters.get("open"), 1);
}

#[tokio::test(start_paused = true)]
async fn other_answers_pass_between_the_parts() {
    let net = MemoryNet::default();
    let _two = Node::new(&net, 2).start();
    let (mut reader, mut writer) = Rogue::connect(&net, 2).await.frames();
    writer.send(&[request(1, "large")]).await.expect("sent");
    assert_eq!(reader.next().await.expect("a frame").kind, Kind::Part);
    writer.send(&[request(2, "who")]).await.expect("sent");
    let mut parts = 0;
    let answered = loop {
        match reader.next().await.expect("a frame") {
            frame if frame.kind == Kind::Part => parts += 1,
            frame => break frame.id,
        }
    };
    assert!(answered == 2 && parts < 8, "{answered} after {parts} parts");
}

#[test]
fn a_small_answer_passes_those_of_a_whole_frame() {
    let requests = Arc::new(Requests::default());
    for (id, bytes) in [(1, PEER_MESSAGE_BYTES_MAX), (2, PEER_MESSAGE_BYTES_MAX), (3, 100)] {
        let running = requests.begin(id, 0).expect("there is room");
        running.end(vec![0; bytes].into());
    }
    let mut frames = Vec::new();
    requests.take(frame::Stamp::default(), &mut frames);
    assert_eq!(frames.iter().map(|frame| frame.id).collect::<Vec<_>>(), [3, 1]);
}

/// Calls a peer that needs half of the deadline for each part of its answer, and stops after `batches` of them.
async fn call_slow_peer(batches: usize) -> Result<usize, CallError> {
    let net = MemoryNet::default();
    let one = Node::new(&net, 1).start();
    let mut listener = net.listen(address(3));
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let session = respond_as(&mut stream, hello(3, 0), &secret(SECRET)).await;
        let session = session.expect("welcome");
        let (mut reader, mut writer) = Rogue { stream, session }.frames();
        let mut asked = reader.next().await.expect("a frame");
        while asked.kind != Kind::Request {
            asked = reader.next().await.expect("a frame");
        }
        let mut outgoing = Outgoing::default();
        let answer = PeerFrame {
            body: pattern(PEER_MESSAGE_BYTES_MAX + 1),
            ..PeerFrame::bare(Kind::Response, asked.id)
        };
        outgoing.push(answer).expect("there is room");
        for _ in 0..batches {
            let mut frames = Vec::new();
            outgoing.next_frames(frame::Stamp::default(), &mut frames);
            writer.send(&frames).await.expect("sent");
            tokio::time::sleep(DEADLINE / 2).await;
        }
        pending::<()>().await;
    });
    one.call(3, "large").await.map(|answer| answer.len())
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_as_long_as_its_parts_arrive() {
    assert_eq!(call_slow_peer(100).await, Ok(PEER_MESSAGE_BYTES_MAX + 1));
    let stopped = call_slow_peer(10).await;
    assert!(
        matches!(&stopped, Err(CallError::Unknown(why)) if why.contains("no response within")),
        "{stopped:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_is_sent_only_with_its_last_part() {
    let calls = crate::net::calls::Calls::default();
    let asked = offset::Moment {
        wall_ms: 0,
        monotonic: Duration::ZERO,
    };
    let call = calls.call(Service::Raft, pattern(PEER_MESSAGE_BYTES_MAX + 1), asked, DEADLINE);
    let mut frames = Vec::new();
    let begin = async {
        calls.ready().await;
        calls.take(frame::Stamp::default(), &mut frames);
    };
    let (answer, ()) = tokio::join!(call, begin);
    assert!(matches!(answer.map(drop), Err(CallError::NotSent(_))));
    calls.take(frame::Stamp::default(), &mut frames);
    assert_eq!(
        frames.iter().map(|frame| frame.body.len()).collect::<Vec<_>>(),
        [0, PART_BYTES, 0],
        "announced, begun, withdrawn"
    );
    let mut incoming = Incoming::default();
    assert!(frames.into_iter().all(|frame| incoming.reassemble(frame) == Ok(None)));
}
