//! Typed handlers on a router of their own.

use axum::body::Body;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::header::{ETAG, LINK, LOCATION};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tower_service::Service;

use super::*;
use crate::auth::access::{Caller, Identified};
use crate::http::bodies::Bodies;
use crate::http::{Json, JsonBytes, Page, Query, TaskInPath, Upserted, WithEtag, next_page};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_types::limits::REQUEST_BYTES_MAX;

struct Node(SystemEntropy);

impl RouteState for Node {
    fn entropy(&self) -> &dyn Entropy {
        &self.0
    }

    fn meter(&self) -> Option<(&Metrics, &dyn Clock)> {
        None
    }
}

type Shared = State<Arc<Node>>;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Note {
    text: String,
}

/// The memory for all request bodies.
const BODIES_BYTES: usize = 1_000;

/// Sends a `POST` to the only route, which is at `/v1/notes/{id}`.
async fn post<Inputs>(handler: impl Handler<Node, Inputs>, uri: &str, body: impl Into<Body>) -> (Response<()>, Value) {
    let node = Arc::new(Node(SystemEntropy::default()));
    let mut request = Request::post(uri).body(body.into()).expect("a request");
    let context = Context {
        bodies: Bodies::with_limit(Arc::new(SystemClock::default()), BODIES_BYTES),
        ..Context::of(&request, &node.0)
    };
    request.extensions_mut().insert(context);
    request.extensions_mut().insert(Identified(Ok(Caller::anybody())));
    let routes = Routes::default().route(&Operation::post("/v1/notes/{id}"), handler);
    let Ok(response) = routes.router.with_state(node).call(request).await;
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.expect("a body").to_bytes();
    (
        Response::from_parts(parts, ()),
        serde_json::from_slice(&bytes).expect("JSON"),
    )
}

#[tokio::test]
async fn the_error_of_the_leftmost_argument_is_the_response() {
    async fn body_first(_: Shared, _: JsonBytes<Note>, _: TaskInPath) -> Result<Json<()>, ApiError> {
        Ok(Json(()))
    }
    async fn path_first(_: Shared, _: TaskInPath, _: JsonBytes<Note>) -> Result<Json<()>, ApiError> {
        Ok(Json(()))
    }
    let (uri, large) = ("/v1/notes/a%20b", vec![b' '; REQUEST_BYTES_MAX + 1]);
    assert_eq!(post(body_first, uri, large.clone()).await.1["code"], "too_large");
    assert_eq!(post(path_first, uri, large).await.1["code"], "malformed");
}

#[tokio::test]
async fn the_memory_of_a_body_stays_reserved_while_the_handler_runs() {
    async fn has_room(_: Shared, context: Context, body: JsonBytes<Note>) -> Result<Json<bool>, ApiError> {
        drop(body);
        Ok(Json(context.bodies.begin().grow(BODIES_BYTES / 2).is_ok()))
    }
    assert_eq!(post(has_room, "/v1/notes/a", "{}").await.1, true);
    assert_eq!(
        post(has_room, "/v1/notes/a", vec![b' '; BODIES_BYTES * 2 / 3]).await.1,
        false
    );
}

#[tokio::test]
async fn an_optional_body_may_be_empty_but_not_invalid() {
    async fn echo(_: Shared, body: Option<Json<Note>>) -> Result<Json<Option<Note>>, ApiError> {
        Ok(Json(body.map(|body| body.0)))
    }
    assert_eq!(post(echo, "/v1/notes/a", "").await.1, Value::Null);
    assert_eq!(
        post(echo, "/v1/notes/a", r#"{"text":"x"}"#).await.1,
        json!({"text": "x"})
    );
    let (_, problem) = post(echo, "/v1/notes/a", r#"{"txet":"x"}"#).await;
    assert_eq!(problem["errors"][0]["pointer"], "/txet");
}

#[derive(Deserialize, JsonSchema)]
struct Paging {
    page_token: Option<String>,
}

async fn page(
    _: Shared,
    id: TaskInPath,
    paging: Query<Paging>,
    uri: hyper::Uri,
) -> Result<Page<Json<Value>>, ApiError> {
    let body = json!([id.0.namespace(), paging.0.page_token]);
    Ok(Page(Json(body), Some(next_page(&uri, "b&c"))))
}

#[tokio::test]
async fn several_arguments_share_the_query_string() {
    assert_eq!(
        post(page, "/v1/notes/a?page_token=t&namespace=n", "").await.1,
        json!(["n", "t"])
    );
}

#[tokio::test]
async fn an_unknown_parameter_is_refused_with_the_names_in_the_signature() {
    let (_, problem) = post(page, "/v1/notes/a?page=1", "").await;
    assert_eq!(
        problem["detail"],
        r#"unknown parameter "page": expected one of `namespace`, `page_token`"#
    );
}

#[tokio::test]
async fn the_link_to_the_next_page_replaces_only_the_token() {
    let (response, _) = post(page, "/v1/notes/a?page_token=t&namespace=n", "").await;
    assert_eq!(
        response.headers()[LINK],
        r#"</v1/notes/a?namespace=n&page_token=b%26c>; rel="next""#
    );
}

#[tokio::test]
async fn only_a_new_resource_gets_201_and_a_location() {
    async fn upsert(_: Shared, TaskInPath(id): TaskInPath) -> Result<WithEtag<Upserted<()>>, ApiError> {
        let location = (id.id() == "new").then(|| "/there".to_owned());
        Ok(WithEtag(3, Upserted { body: (), location }))
    }
    let (new, old) = (
        post(upsert, "/v1/notes/new", "").await.0,
        post(upsert, "/v1/notes/old", "").await.0,
    );
    assert_eq!((new.status(), old.status()), (StatusCode::CREATED, StatusCode::OK));
    assert_eq!(new.headers()[LOCATION], "/there");
    assert!(!old.headers().contains_key(LOCATION));
    assert_eq!(old.headers()[ETAG], "\"3\"");
}
