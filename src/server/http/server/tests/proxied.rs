//! Requests that a trusted proxy has forwarded.

use super::*;
use xcron_types::limits::BATCH_REQUEST_BYTES_MAX;

async fn query_for(server: &Server, headers: &str) -> String {
    let request = last("GET /xcron/queryTask?task_id=t", headers, "");
    status(&server.exchange(request.as_bytes()).await).to_owned()
}

#[tokio::test]
async fn the_original_api_is_open_to_the_networks_of_clients_and_not_to_that_of_the_proxy() {
    let (server, _) = start_for_teams(LIMITS, FakeTasks::default(), 0).await;
    for (headers, wanted) in [
        ("", "200"),
        ("x-forwarded-for: 192.0.2.7\r\n", "200"),
        ("x-forwarded-for: 198.51.100.1\r\n", "401"),
        ("x-forwarded-for: 192.0.2.7, 198.51.100.1\r\n", "401"),
        ("forwarded: for=192.0.2.7\r\n", "401"),
        ("x-forwarded-for: 192.0.2.7\r\nxcron-task-id: t\r\n", "401"),
    ] {
        assert_eq!(query_for(&server, headers).await, wanted, "{headers}");
    }
}

#[tokio::test]
async fn each_client_behind_the_proxy_has_a_rate_of_its_own() {
    let (server, _) = start_for_teams(LIMITS, FakeTasks::default(), 1).await;
    for (client, wanted) in [(7, "200"), (7, "429"), (8, "200")] {
        let header = format!("x-forwarded-for: 192.0.2.{client}\r\n");
        assert_eq!(query_for(&server, &header).await, wanted, "{client}");
    }
}

#[tokio::test]
async fn a_cookie_is_secure_if_the_client_speaks_tls_with_the_proxy() {
    let (server, _) = start_for_teams(LIMITS, FakeTasks::default(), 0).await;
    for (scheme, is_secure) in [("https", true), ("http", false)] {
        let request = last(
            "POST /login",
            &format!("x-forwarded-proto: {scheme}\r\n"),
            "token=xcron_a",
        );
        let answer = server.exchange(request.as_bytes()).await;
        assert!(answer.contains("set-cookie: xcron_token=xcron_a"), "{answer}");
        assert_eq!(answer.contains("; Secure"), is_secure, "{answer}");
    }
}

#[tokio::test]
async fn only_a_streamed_answer_asks_not_to_be_buffered() {
    let server = start(LIMITS, FakeTasks::default()).await;
    for (line, is_streamed) in [("GET /v1/events", true), ("GET /healthz", false)] {
        let mut stream = server.connect().await;
        stream.write_all(last(line, "", "").as_bytes()).await.expect("sent");
        let head = read_until(&mut stream, "\r\n\r\n").await;
        assert_eq!(head.contains("x-accel-buffering: no\r\n"), is_streamed, "{head}");
    }
}

#[tokio::test]
async fn the_answer_to_forwarded_lines_begins_only_when_all_have_come() {
    let limits = ServeLimits {
        request_timeout: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    for (rest, length, wanted) in [
        ("1.1\r\nvia: 1.1 proxy", BATCH_REQUEST_BYTES_MAX, "408"),
        ("1.0", BATCH_REQUEST_BYTES_MAX, "408"),
        ("1.1\r\nvia: 1.1 proxy", BATCH_REQUEST_BYTES_MAX + 1, "200"),
        ("1.1", BATCH_REQUEST_BYTES_MAX, "200"),
    ] {
        let head = format!(
            "POST /v1/tasks:batch HTTP/{rest}\r\nhost: x\r\ncontent-type: application/x-ndjson\r\ncontent-length: {length}\r\n\r\n"
        );
        let mut stream = server.connect().await;
        stream.write_all(head.as_bytes()).await.expect("sent");
        assert_eq!(status(&read_until(&mut stream, "\r\n").await), wanted, "{head}");
    }
}
