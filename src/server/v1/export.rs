//! `/v1/export`: the tasks, flows, quotas, channels and alert rules of the cluster or of one namespace, as NDJSON.
//!
//! `core/export.rs` owns the format of a line.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;

use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Ndjson, Operation, Page, QueryFirst, READS, Routes};
use crate::v1::directory::load_directory;
use crate::v1::page_tokens::PageTokens;
use crate::{ApiState, Shared};
use xcron_cluster::router::{Consistency, Cursor};
use xcron_core::directory::Directory;
use xcron_core::export::{alerting_lines, is_exported, limit_lines_of, text};
use xcron_core::secondary_index::{FoundBy, id_text};
use xcron_core::task::TaskView;
use xcron_types::backup::ExportQuery;
use xcron_types::id::Namespace;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

/// A response ends at this size. The last read of a group may add about as many bytes again.
const RESPONSE_BYTES: usize = 1 << 20;
/// After this time the response is sent with the tasks that it has.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Routes {
    Routes::default().route(&TASKS, tasks).route(&LIMITS, limits)
}

static LIMITS: Operation = Operation {
    id: "exportLimits",
    summary: "Export flows, quotas, calendars, channels and alert rules",
    description: "Returns one JSON object per line, including the secrets of channels. `xcron export` writes them before the tasks.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/export/limits")
};

async fn limits(State(api): Shared, context: Context, only: Option<Namespace>) -> Result<Ndjson, ApiError> {
    let (stored, only) = (
        load_directory(&api, context.timeout).await?,
        only.as_ref().map(Namespace::as_str),
    );
    let directory = api.channels.header_keys.open_directory(Arc::unwrap_or_clone(stored));
    let alerting = alerting_lines(&directory, only).map_err(|sealed| {
        let message = format!("{sealed}; add their key to header_key_file on every node");
        ApiError::new(Code::Unavailable, message)
    })?;
    Ok(Ndjson(
        (limit_lines_of(&directory, only, api.clock.wall_ms()) + &alerting).into(),
    ))
}

static TASKS: Operation = Operation {
    id: "export",
    summary: "Export tasks",
    description: "Returns one JSON object per line, about a megabyte at a time. The `Link` header points to the rest.",
    // The headers of callbacks are not redacted.
    scope: Some(Scope::Admin),
    problems: &[READS],
    ..Operation::get("/v1/export")
};

async fn tasks(
    State(api): Shared,
    context: Context,
    only: Option<Namespace>,
    QueryFirst(query): QueryFirst<ExportQuery>,
) -> Result<Page<Ndjson>, ApiError> {
    let namespace = only.as_ref().map_or("", Namespace::as_str);
    let cursors = PageTokens::new(&api, format!("export {:x} {namespace}", api.cluster.id()));
    let from = match query.cursor {
        None => Cursor::default(),
        Some(text) => cursors
            .open(&text)
            .and_then(|position| position.parse().ok())
            .ok_or_else(|| {
                ApiError::malformed(format!(
                    "invalid `cursor` {text:?}: it is truncated, or belongs to another export"
                ))
            })?,
    };
    let with_finished = query.finished == Some(true);
    let read = within(context.timeout, lines(&api, only.as_ref(), from, with_finished)).await;
    let (lines, next) = read.ok_or_else(|| timed_out(context.timeout, "failed to read the tasks", "retry"))??;
    let next = next.map(|next| {
        let cursor = cursors.token(&next.to_string());
        let finished = if with_finished { "&finished=true" } else { "" };
        let namespace = only.map_or_default(|name| format!("&namespace={name}"));
        format!("/v1/export?cursor={cursor}{finished}{namespace}")
    });
    Ok(Page(Ndjson(lines.into()), next))
}

/// The lines of one response, and where the next one starts.
async fn lines(
    api: &ApiState,
    only: Option<&Namespace>,
    mut from: Cursor,
    with_finished: bool,
) -> Result<(String, Option<Cursor>), ApiError> {
    let (began, mut lines) = (api.clock.monotonic(), String::new());

    // While the runs of a restored cluster are on hold, its overdue timers may be ones that were sent or deleted.
    let is_restored = |directory: Arc<Directory>| directory.firing_held_ms.is_some() || directory.is_rehearsal();
    let is_outdated = api.directory.known().is_none_or(is_restored);
    let known_at_ms = if is_outdated { None } else { Some(api.clock.wall_ms()) };

    loop {
        let page = match only {
            None => api.tasks.page(from, Consistency::Linearizable).await,
            // From the index of ids, so that other namespaces are not read and no cursor reveals them.
            Some(namespace) => {
                let start = id_text((!namespace.is_default()).then(|| namespace.as_str()), "");
                api.tasks.find(FoundBy::Ids(start), from).await
            }
        };
        let mut page = page.map_err(|failed| read_error(failed, "id"))?;
        attach_calendars(api, &mut page.tasks).await?;
        for view in &page.tasks {
            if is_exported(&view.task, &view.state, with_finished) {
                lines += &line(view, known_at_ms)?;
            }
        }
        let is_long = api.clock.monotonic().saturating_sub(began) >= RESPONSE_TIME;
        match page.next {
            Some(next) if lines.len() < RESPONSE_BYTES && !is_long => from = next,
            next => return Ok((lines, next)),
        }
    }
}

/// Attaches the calendars of tasks with a ledger, whose lines list the holidays that those calendars have lost.
async fn attach_calendars(api: &ApiState, views: &mut [TaskView]) -> Result<(), ApiError> {
    let needs_calendar =
        |view: &TaskView| view.state.ledger.is_some() && view.task.definition.bounds.calendar.is_some();
    if views.iter().any(needs_calendar) {
        let directory = load_directory(api, None).await?;
        for view in views.iter_mut().filter(|view| needs_calendar(view)) {
            directory.attach_calendar(view.task.id.namespace(), &mut view.task.definition.bounds);
        }
    }
    Ok(())
}

fn line(TaskView { task, state, .. }: &TaskView, known_at_ms: Option<u64>) -> Result<String, ApiError> {
    let id = task.id.as_str();
    if task.definition.callback.has_sealed() {
        let message = format!("the headers of task {id} are encrypted; add their key to header_key_file on every node");
        return Err(ApiError::new(Code::Unavailable, message));
    }
    text(task, state, known_at_ms).map_err(|error| {
        let message = format!("the stored body of task {id} is not valid JSON: {error}");
        ApiError::new(Code::Unavailable, message)
    })
}
