//! One team keeps as many connections busy as it can, and all others are served.

use super::*;

const CONNECTIONS: u32 = 32;
const FEW: ServeLimits = ServeLimits {
    connections_max: CONNECTIONS,
    request_timeout: Duration::from_mins(10),
    keep_alive: Duration::from_mins(10),
    ..LIMITS
};

/// Team `a` sends this on ten times as many connections as the server takes. Returns those that were accepted, and the last refusal.
async fn occupy(server: &Server, line: &str, rest: &str) -> (Vec<TcpStream>, String) {
    let (mut held, mut refusal) = (Vec::new(), String::new());
    for _ in 0..10 * CONNECTIONS {
        let mut stream = server.connect().await;
        let request = format!("{line} HTTP/1.1\r\nhost: x\r\n{}{rest}", bearer("a"));
        stream.write_all(request.as_bytes()).await.expect("sent");
        let answer = read_until(&mut stream, "\r\n\r\n").await;
        match status(&answer) {
            "429" => refusal = answer,
            _ => held.push(stream),
        }
    }
    (held, refusal)
}

async fn others_are_served(server: &Server) {
    for (line, token) in [
        ("GET /healthz", "none"),
        ("GET /v1/tasks", "b"),
        ("DELETE /v1/tokens/deploy", "op"),
    ] {
        let answer = server.exchange(last(line, &bearer(token), "").as_bytes()).await;
        assert_eq!(status(&answer), "200", "{line}: {answer}");
    }
}

#[tokio::test]
async fn the_event_streams_of_one_team_leave_room_for_all() {
    let (server, _) = start_for_teams(FEW, FakeTasks::default(), 0).await;
    let (held, refusal) = occupy(&server, "GET /v1/events", "\r\n").await;
    assert_eq!(held.len(), 8, "half of the streams, which are half of the connections");
    assert!(refusal.contains("retry-after: 1\r\n"), "{refusal}");
    others_are_served(&server).await;
    let own = server
        .exchange(last("GET /v1/tasks", &bearer("a"), "").as_bytes())
        .await;
    assert_eq!(status(&own), "200", "{own}");
}

#[tokio::test]
async fn the_endless_batches_of_one_team_leave_room_for_others() {
    let (server, _) = start_for_teams(FEW, FakeTasks::default(), 0).await;
    let rest = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n";
    let (held, _) = occupy(&server, "POST /v1/tasks:batch", rest).await;
    assert_eq!(held.len(), 15, "half of the connections that are not reserved");
    others_are_served(&server).await;
}

#[tokio::test]
async fn the_slow_uploads_of_one_team_leave_room_for_others_and_free_it_at_their_end() {
    let (server, _) = start_for_teams(FEW, FakeTasks::default(), 0).await;
    let rest = "expect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    let (held, _) = occupy(&server, "POST /xcron/createTask", rest).await;
    assert_eq!(held.len(), 15);
    others_are_served(&server).await;
    let own = last("GET /xcron/queryTask?task_id=t", &bearer("a"), "");
    let refusal = server.exchange(own.as_bytes()).await;
    assert!(
        refusal.contains(r#""code":1009"#) && refusal.contains("for namespace a"),
        "{refusal}"
    );
    drop(held);
    let served = async { while status(&server.exchange(own.as_bytes()).await) != "200" {} };
    timeout(PATIENCE, served).await.expect("the places are free again");
}

/// Hands out the ends of pipes.
struct Pipes(tokio::sync::mpsc::UnboundedReceiver<tokio::io::DuplexStream>);

impl Listen for Pipes {
    type Io = tokio::io::DuplexStream;

    async fn accept(&mut self) -> io::Result<(Self::Io, SocketAddr)> {
        let pipe = self.0.recv().await.expect("the test keeps the sender");
        Ok((pipe, SocketAddr::from(([127, 0, 0, 1], 1))))
    }
}

#[tokio::test(start_paused = true)]
async fn answers_that_nobody_reads_hold_up_no_new_connection() {
    let (connect, pipes) = tokio::sync::mpsc::unbounded_channel();
    let parts = parts(app_with(FakeTasks::default()).0, FEW, &Seen::default());
    let server = tokio::spawn(serve(Pipes(pipes), parts, std::future::pending()));
    let send = async |request: &str| {
        // Room for the request, but not for its answer.
        let (mut near, far) = tokio::io::duplex(request.len());
        near.write_all(request.as_bytes()).await.expect("sent");
        connect.send(far).expect("the server runs");
        near
    };
    let mut unread = Vec::new();
    for _ in 0..3 * CONNECTIONS {
        unread.push(send(GET).await);
        sleep(Duration::from_millis(1)).await;
    }
    let (mut check, mut answer) = (send(GET_LAST).await, String::new());
    let read = timeout(LEAVE_TIMEOUT / 2, check.read_to_string(&mut answer)).await;
    assert!(read.is_ok() && answer.contains("not ready"), "{answer}");
    server.abort();
}
