//! `/tasks/{id}`: one task, why it fires or does not, its past fires, and what can be done with it.

use std::sync::Arc;

use askama::Template;
use futures_util::future::try_join3;
use hyper::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::dashboard::definition::{self, Definition};
use crate::dashboard::frame::see;
use crate::dashboard::model::{Instant, List, Task, Told, grouped, short};
use crate::dashboard::visit::{Page, Visit};
use xcron_types::instant::duration;

#[derive(Template)]
#[template(path = "task.html")]
struct OneTask<'a> {
    v: &'a Visit,
    task: Task,
    definition: Definition,
    told: Told<Vec<String>>,
    fires: List<Fire>,
}

#[derive(Deserialize)]
struct Fire {
    #[serde(rename = "fire_id")]
    id: Option<String>,
    verdict: String,
    reason: String,
    trigger: String,
    due_at: Instant,
    dues: u64,
    revision: u32,
    at: Instant,
    log: Vec<Attempt>,
}

#[derive(Deserialize)]
struct Attempt {
    #[serde(rename = "attempt")]
    number: u32,
    started_at: Instant,
    took_ms: u64,
    reason: String,
    cause: Option<String>,
    sent: bool,
    node: String,
    generation: u64,
    log_index: u64,
}

impl Fire {
    /// How long after the due time an attempt began, or else the fire ended.
    fn offset(&self, attempt: Option<&Attempt>) -> String {
        let at = attempt.map_or(self.at, |attempt| attempt.started_at);
        let sign = if at.0 < self.due_at.0 { '−' } else { '+' };
        match at.0.abs_diff(self.due_at.0) {
            ms @ ..10_000 => format!("{sign}{ms} ms"),
            ms => format!("{sign}{}", duration(ms - ms % 1_000)),
        }
    }
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    let explain = v.task_call(
        &v.id,
        &format!("/explain?language={}&{}", v.language.tag(), v.fields.query(&["due"])),
    );
    let fires = v.task_call(&v.id, "/fires?page_size=25");
    let fires = v.api.list(&fires, v.fields.get("page_token"), 0);
    let ((task, definition), told, fires) = match try_join3(definition::read(&v, ""), v.api.get(&explain), fires).await
    {
        Err(refused) if refused.code().is_server_error() => {
            let copy = definition::read(&v, "?consistency=stale").await;
            (copy.map_err(|_| refused)?, Told::default(), List::default())
        }
        read => read?,
    };
    Ok(v.show(
        &v.id,
        &OneTask {
            v: &v,
            task,
            definition,
            told,
            fires,
        },
    ))
}

/// A button was pressed.
pub(super) async fn act(v: Arc<Visit>) -> Page {
    let action = v.fields.get("do");
    let (method, rest, next) = match action {
        "run" | "pause" | "resume" | "skip-next" => (
            Method::POST,
            format!("/{action}"),
            v.task(&v.id, &format!("?done={action}")),
        ),
        "delete" => (Method::DELETE, String::new(), v.to("/tasks?done=delete")),
        _ => return Err(v.no_such_button()),
    };
    let body = (action == "pause").then(|| v.fields.object(&["note", "until"], &[]).to_string());
    let (path, key) = (v.task_call(&v.id, &rest), [("idempotency-key", v.fields.get("key"))]);
    let IgnoredAny = v.api.send(method, &path, body.unwrap_or_default(), &key).await?;
    Ok(see(&next))
}
