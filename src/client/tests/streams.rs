//! Pages, NDJSON and events.

use futures_util::{StreamExt, TryStreamExt};

use crate::Error;
use crate::tests::{Script, Step, ok, reject, respond};
use xcron_types::events::{Event, EventsQuery, LostEvent};
use xcron_types::id::Namespace;
use xcron_types::problem::Code;
use xcron_types::v1::{BatchItem, TaskSpec};

fn page(body: &str, next: &str) -> Step {
    respond(200, &[("link", &format!("<{next}>; rel=\"next\""))], &[body])
}

#[tokio::test]
async fn pages_follow_the_link_past_an_empty_page() {
    let next = "/v1/export?cursor=c&namespace=default";
    let script = Script::new([page("1\n2\n", next), page("", next), ok("3\n")]);
    let export = script.client().with_namespace(Namespace::default()).export(false);
    let lines: Vec<u8> = export.lines::<u8>().try_collect().await.expect("done");
    assert_eq!(lines, [1, 2, 3]);
    assert_eq!(script.urls()[2], format!("http://a{next}"));
}

#[tokio::test]
async fn a_link_to_another_host_is_not_followed() {
    let script = Script::new([page("", ".example/v1/export")]);
    assert!(script.client().export(false).send().await.expect("done").next.is_none());
}

#[tokio::test]
async fn pages_end_after_an_error() {
    let script = Script::new([page("", "/v1/export?cursor=c"), reject(Code::Malformed, &[])]);
    let pages = script.client().export(false).pages().map(|page| page.is_ok());
    assert_eq!(pages.collect::<Vec<_>>().await, [true, false]);
}

#[tokio::test]
async fn events_are_read_across_chunks_and_unknown_ones_are_skipped() {
    let chunks = [
        ": listening\n\nevent: new\ndata: 1\n\nevent: lo",
        "st\r\ndata: {\"cou",
        "nt\":3}\n\n",
    ];
    let client = Script::new([respond(200, &[], &chunks)]).client();
    let events = client.events(&EventsQuery::default()).await.expect("open");
    let events: Vec<Event> = events.try_collect().await.expect("valid");
    assert_eq!(events, [Event::Lost(LostEvent { count: 3 })]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_fails() {
    let client = Script::new([Step::Stall]).client();
    let mut events = client.events(&EventsQuery::default()).await.expect("open");
    assert!(matches!(events.try_next().await, Err(Error::NoResponse { .. })));
}

#[tokio::test]
async fn an_oversized_line_fails() {
    let script = Script::new([respond(200, &[], &[": 345", "678901\n"])]);
    let client = script.builder(&["a"]).max_response_bytes(10).build().expect("valid");
    let mut events = client.events(&EventsQuery::default()).await.expect("open");
    assert!(matches!(events.try_next().await, Err(Error::NoResponse { .. })));
}

#[tokio::test]
async fn a_batch_stream_with_missing_results_fails() {
    let script = Script::new([ok("{\"index\":0,\"status\":201}\n")]);
    let items = std::iter::repeat_with(|| BatchItem::Create(TaskSpec::default())).take(2);
    let results = script.client().tasks().batch_stream(items).await.expect("open");
    assert_eq!(
        results.map(|result| result.is_ok()).collect::<Vec<_>>().await,
        [true, false]
    );
    assert_eq!(
        script.headers("content-type"),
        [Some("application/x-ndjson".to_owned())]
    );
}
