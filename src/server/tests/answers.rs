//! The bytes of pages, the memory of unread answers, and the tokens of pages.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::*;
use crate::http::context::Context;
use crate::http::response_memory::BULK_READ_OPERATIONS;
use xcron_core::task::BodyForm;
use xcron_core::task::testing::{once, task, view};
use xcron_types::limits::{ANSWERS_BYTES_MAX, BODY_BYTES_MAX, LIST_PAGE_BYTES_MAX};

const ORDERS: [&str; 3] = ["id", "due", "created"];

/// So many tasks with this text as their body, one in each group.
fn tasks(count: u64, body: &str) -> FakeTasks {
    let one = |number| {
        let mut definition = once(NOW_MS + number, "http://h/");
        (definition.callback.body, definition.callback.form) = (body.into(), BodyForm::Text);
        vec![view(task(&format!("t{number}"), definition), NOW_MS + number)]
    };
    FakeTasks {
        pages: (0..count).map(one).collect(),
        ..FakeTasks::default()
    }
}

/// The number of tasks on a page, and its token.
async fn page(app: &Router, query: &str, token: &str) -> (usize, Option<String>) {
    let answer = get(app, &format!("/v1/tasks?{query}&page_token={token}")).await;
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
    assert!(answer.text.len() < LIST_PAGE_BYTES_MAX + 1_024, "{query}");
    let page = answer.json();
    let token = page["next_page_token"].as_str().map(str::to_owned);
    (page["tasks"].as_array().expect("a list").len(), token)
}

async fn is_refused(app: &Router, query: &str, token: &str) -> bool {
    let answer = get(app, &format!("/v1/tasks?{query}&page_token={token}")).await;
    answer.status == StatusCode::BAD_REQUEST && answer.text.contains("invalid `page_token`")
}

#[tokio::test]
async fn a_page_ends_at_its_bytes_and_the_next_one_has_the_rest() {
    // A control character takes six bytes in JSON.
    for (character, count, first) in [("x", 70, 56..64), ("\u{1}", 12, 10..11)] {
        let (app, _readiness) = app_with(tasks(count as u64, &character.repeat(BODY_BYTES_MAX)));
        for order in ORDERS {
            let query = format!("page_size=1000&order={order}");
            let (found, token) = page(&app, &query, "").await;
            let rest = page(&app, &query, &token.expect("there are more")).await;
            assert!(first.contains(&found), "{order}: {found}");
            assert_eq!(rest, (count - found, None), "{order}");
        }
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unread_pages_of_one_namespace_leave_room_for_another() {
        let (app, _readiness) = app_with(tasks(64, &"x".repeat(BODY_BYTES_MAX)));
        let context = Context::of(&Request::new(Body::empty()), &CountingEntropy::default());
        let list = async |namespace: &str| {
            let path = format!("/v1/tasks?page_size=1000&namespace={namespace}");
            let asked = request(Method::GET, &path)
                .extension(context.clone())
                .body(Body::empty());
            app.clone().call(asked.expect("a request")).await.expect("infallible")
        };
        let mut unread = vec![list("default").await];
        while unread[unread.len() - 1].status() == StatusCode::OK {
            assert!(unread.len() * LIST_PAGE_BYTES_MAX < ANSWERS_BYTES_MAX / 4);
            unread.push(list("default").await);
        }
        let refused = unread.pop().expect("there");
        assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(refused.headers()["retry-after"], "1");
        assert_eq!(list("other").await.status(), StatusCode::OK);
        unread.pop();
        assert_eq!(list("default").await.status(), StatusCode::OK);
    }
}

#[test]
fn the_calls_that_take_turns_exist() {
    let endpoints = crate::routes().endpoints;
    for id in BULK_READ_OPERATIONS {
        assert!(endpoints.iter().any(|endpoint| endpoint.operation.id == id), "{id}");
    }
}

#[tokio::test]
async fn a_token_shows_nothing_of_its_position() {
    let (app, _readiness) = app_with(tasks(3, ""));
    let mut lengths = Vec::new();
    for order in ORDERS {
        let (_, token) = page(&app, &format!("page_size=1&order={order}"), "").await;
        let bytes = URL_SAFE_NO_PAD.decode(token.expect("there are more")).expect("base64");
        assert!(!bytes.windows(16).any(<[u8]>::is_ascii), "{order}");
        lengths.push(bytes.len());
    }
    assert_eq!(lengths, [96; 3]);
}

#[tokio::test]
async fn a_token_works_on_another_node_but_only_whole_and_for_its_list() {
    let [(one, _), (other, _)] = [(); 2].map(|()| app_with(tasks(3, "")));
    let query = "page_size=1&order=due";
    let token = page(&one, query, "").await.1.expect("there are more");
    assert_eq!(page(&other, "order=due", &token).await, (2, None));
    for end in 1..token.len() {
        assert!(is_refused(&one, query, &token[..end]).await, "cut at {end}");
        let mut changed = token.clone();
        changed.replace_range(end..=end, if &token[end..=end] == "A" { "B" } else { "A" });
        assert!(is_refused(&one, query, &changed).await, "changed at {end}");
    }
    for query in ["order=created", "order=due&namespace=other", "order=due&kind=one_shot"] {
        assert!(is_refused(&one, query, &token).await, "{query}");
    }
}

#[tokio::test]
async fn the_cursor_of_an_export_is_valid_only_whole_and_for_its_namespace() {
    let (app, _readiness) = app_with(tasks(20, &"x".repeat(BODY_BYTES_MAX)));
    let first = get(&app, "/v1/export").await;
    let link = first.headers["link"].to_str().expect("text");
    let path = &link[1..link.find('>').expect("a link")];
    let rest = get(&app, path).await;
    assert_eq!(first.text.lines().count() + rest.text.lines().count(), 20);
    for path in [&path[..path.len() - 2], &format!("{path}&namespace=other")] {
        let answer = get(&app, path).await;
        assert!(answer.status == 400 && answer.text.contains("truncated"), "{path}");
    }
}

#[tokio::test]
async fn the_text_to_which_a_page_token_is_bound_is_frozen() {
    let (app, _readiness) = app_with(tasks(3, ""));
    let token = page(&app, "page_size=1&order=due", "").await.1.expect("there are more");
    // A node of the previous release must be able to continue the list.
    let list = "c0 Filter { namespace: Namespace(\"default\"), status: None, is_periodic: None, has_failed: false, target: None, \
                flow: None, id_prefix: \"\", labels: [], order: Due, due_after_ms: None, due_before_ms: None }";
    let secret = xcron_runtime::secret::ClusterSecret::parse("the secret of these tests").expect("long enough");
    let sealed = base64::Engine::decode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, &token).expect("base64");

    let position = secret
        .open_position(list.as_bytes(), &sealed)
        .expect("bound to this text");
    let key = TaskId::parse("t1").expect("an id").key();
    assert_eq!(
        String::from_utf8_lossy(&position).trim_end(),
        format!("d.{}-{key:?}", NOW_MS + 1)
    );
}
