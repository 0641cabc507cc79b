//! Holds the decoder to hyper, which reads the responses on all other connections.

use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use proptest::sample::select;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

async fn by_hyper(wire: &[u8], is_head_request: bool) -> DecodedResponse {
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let handshake = http1::Builder::new()
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(near));
    let (mut sender, connection) = handshake.await.expect("it is in memory");
    tokio::spawn(connection);
    let request = http::Request::builder().method(if is_head_request { "HEAD" } else { "GET" });
    let response = sender.send_request(request.body(Empty::<Bytes>::new()).expect("it is in memory"));
    assert!(far.read(&mut [0; 100]).await.expect("it is in memory") > 0);
    far.write_all(wire).await.expect("it is in memory");
    far.shutdown().await.expect("it is in memory");
    let (head, body) = response.await.ok()?.into_parts();
    let body = body.collect().await.ok().map(|body| body.to_bytes().to_vec());
    let read = head
        .headers
        .iter()
        .filter(|(name, _)| READ_HEADERS.contains(&name.as_str()));
    let read = read.map(|(name, value)| (name.clone(), value.clone()));
    Some((head.status, read.collect(), body))
}

const STARTS: &[&str] = &[
    "",
    "",
    "",
    "\r\n",
    "HTTP/1.1 100 Continue\r\n\r\n",
    "HTTP/1.1 103 Early\r\nlink: a\r\n\r\n",
];
const STATUSES: &[&str] = &[
    "HTTP/1.1 200 OK\r\n",
    "HTTP/1.1 200\r\n",
    "HTTP/1.1 500 No\n",
    "HTTP/1.0 200 OK\r\n",
    "HTTP/1.1 204 \r\n",
    "HTTP/1.1 304 Same\r\n",
    "HTTP/1.1 101 Up\r\n",
    "HTTP/1.1 099 Low\r\n",
    "HTTP/2 200\r\n",
];
const HEADERS: &[&str] = &[
    "Transfer-Encoding: chunked\r\n",
    "transfer-encoding: chunked\r\n",
    "transfer-encoding: gzip, Chunked\r\n",
    "transfer-encoding: chunked, gzip\r\n",
    "content-length: 0\r\n",
    "Content-Length: 8\r\n",
    "content-length : 8, 8\r\n",
    "content-length: +8\r\n",
    "content-length: 8, 9\r\n",
    "content-length:\r\n",
    "content-length: 99999999999999999999\r\n",
    "connection: close\r\n",
    "Retry-After: one\r\n  two\r\n",
    "a: one\r\n  two\r\n",
    "no colon\r\n",
    "content-type: é\n",
];
const BODIES: &[&str] = &[
    "3\r\nabc\r\n",
    "3\r\nabc\r\n",
    "A;x=y\r\n01234\r\n789\r\n",
    "1 \r\nx\r\n",
    "0\r\n\r\n",
    "0\r\n\r\n",
    "0\r\na: b\r\n\r\n",
    "2\r\nabc\r\n",
    "3\nabc\r\n",
    "\r\n",
    "zz\r\n",
    "fffffffffffffffff\r\n",
];

fn wire() -> impl Strategy<Value = Vec<u8>> {
    let some = |parts| prop::collection::vec(select(parts), 0..4);
    let cut = prop::option::weighted(0.2, any::<prop::sample::Index>());
    let parts = (
        select(STARTS),
        select(STATUSES),
        some(HEADERS),
        select(&["\r\n", "\n"][..]),
        some(BODIES),
        cut,
    );
    parts.prop_map(|(start, status, headers, end, body, cut)| {
        let mut wire = [start, status, &headers.concat(), end, &body.concat()]
            .concat()
            .into_bytes();
        wire.truncate(cut.map_or(usize::MAX, |cut| cut.index(wire.len())));
        wire
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, rng_seed: prop::test_runner::RngSeed::Fixed(38), ..ProptestConfig::default() })]

    #[test]
    fn a_response_in_any_pieces_is_read_as_hyper_reads_it(wire in wire(), step in 1_usize..80, is_head in prop::bool::weighted(0.1)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it is in memory");
        let wanted = runtime.block_on(by_hyper(&wire, is_head));
        prop_assert_eq!(decoded(&wire, step, is_head).0, wanted, "{:?}", String::from_utf8_lossy(&wire));
    }
}

#[test]
fn a_connection_is_kept_only_after_a_response_with_a_certain_end() {
    for (wire, is_kept) in [
        ("HTTP/1.1 204 \r\n\r\n", true),
        ("HTTP/1.1 200 \r\ncontent-length: 1\r\n\r\nx", true),
        (
            "HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\na: b\r\n\r\n",
            true,
        ),
        ("HTTP/1.0 204 \r\nconnection: Keep-Alive\r\n\r\n", true),
        ("HTTP/1.0 204 \r\n\r\n", false),
        ("HTTP/1.1 204 \r\nconnection: te, Close\r\n\r\n", false),
        ("HTTP/1.1 101 \r\n\r\n", false),
        ("HTTP/1.1 200 \r\n\r\n", false),
        ("HTTP/1.1 204 \r\n\r\nHTTP/1.1 204 \r\n\r\n", false),
        ("HTTP/1.1 200 \r\ncontent-length: 2\r\n\r\nx", false),
        ("HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\n\r\n0\r\n", false),
        (
            "HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\ncontent-length: 5\r\n\r\n0\r\n\r\n",
            false,
        ),
    ] {
        assert_eq!(decoded(wire.as_bytes(), 3, false).1, is_kept, "{wire:?}");
    }
}
