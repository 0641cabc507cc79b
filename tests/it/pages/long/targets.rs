//! The forms of the page of targets.

use crate::pages::*;
use crate::test_clock::{client_of, start};

#[tokio::test]
async fn tasks_move_after_a_review() {
    let node = start();
    let browser = &mut client_of(&node);
    let task = json!({"id": "t", "schedule": {"after": "1h"}, "callback": {"url": "http://127.0.0.1:9/release"}});
    call(browser, Method::POST, "/v1/tasks", task).await;
    shows(browser, "/tasks?target=http://127.0.0.1:9", "/flows/move?from=http").await;

    let mut fields = vec![("from", "http://127.0.0.1:9"), ("to", "http://127.0.0.2:9")];
    let review = submit(browser, "/flows/move", &fields).await.0.text();
    shows(browser, "/v1/tasks/t", "127.0.0.1:9/release").await;

    fields.push(("confirm", value_of(&review, "confirm")));
    let (_, progress) = submit(browser, "/flows/move", &fields).await;
    shows(browser, &progress, "<dd>update</dd>").await;
    shows(browser, "/v1/tasks/t", "127.0.0.2:9/release").await;
}

#[tokio::test]
async fn only_a_form_that_has_shown_a_limit_removes_it() {
    let node = start();
    let browser = &mut client_of(&node);
    submit(browser, "/flows", &[("do", "set"), ("name", "bank"), ("rate", "5/s")]).await;

    submit(
        browser,
        "/flows",
        &[("do", "set"), ("name", "bank"), ("concurrency", "2")],
    )
    .await;
    shows(browser, "/v1/flows/bank", "5/s").await;

    let (saved, _) = submit(browser, "/flows", &[("do", "set"), ("name", "bank"), ("edit", "bank")]).await;
    assert!(saved.text().contains("“Rate” (was 5/s)"), "{}", saved.text());
}
