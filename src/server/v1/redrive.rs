//! `POST /v1/fires:redrive`: sends failed fires again, those that are named or those of a filter. `failed.rs` lists them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::compat::request;
use crate::http::body::WholeBody;
use crate::http::call::{namespace, read, timed_out, within, write};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::problem;
use crate::http::problem::codes;
use crate::openapi::{Answer, BODIES, Body, Call, IDEMPOTENCY_KEY, NAMESPACE};
use crate::v1::failed::Wanted;
use crate::v1::paging::{Incomplete, due_text, malformed, read_due, target};
use crate::v1::{answer, headers, words};
use xcron_cluster::router::{DueCursor, FailedFire, Missing};
use xcron_core::form::fields::Fields;
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::intent::{Condition, Intent};
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::limits::{REDRIVES_MAX, URL_BYTES_MAX};

const NAMED: Form = Form::new(
    "NamedFire",
    &[
        FormField::required("task", FieldKind::Pattern("^.+$"), "The id of its task"),
        FormField::required("fire_id", FieldKind::Pattern("^[0-9a-f]{32}$"), "Its `webhook-id`"),
    ],
);
const FIELDS: Form = Form::new(
    "Redrive",
    &[
        FormField::new(
            "fires",
            FieldKind::List(&FieldKind::Object(&NAMED)),
            "These failed fires",
        ),
        FormField::new(
            "since",
            FieldKind::Instant,
            "Or all that have failed at this instant or later",
        ),
        FormField::new(
            "label",
            FieldKind::Pattern("^[^=]+=[^=]*$"),
            "Of tasks with this label, as `team=billing`",
        ),
        FormField::new(
            "target",
            FieldKind::Text(URL_BYTES_MAX),
            "Of tasks that call this scheme, host and port",
        ),
        FormField::new(
            "limit",
            FieldKind::Integer(1, REDRIVES_MAX as u64),
            "Most fires of this call. Default 100",
        ),
        FormField::new(
            "page_token",
            FieldKind::Text(1_024),
            "`next_page_token` of the call before",
        ),
        FormField::new(
            "dry_run",
            FieldKind::Boolean,
            "With `true` nothing is sent: the answer has what would be",
        ),
    ],
)
.with_one_of(&["fires", "since"]);

pub(super) static REDRIVE: Call = Call {
    id: "redrive",
    title: "Sends failed fires again",
    parameters: &[NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(Body::new(
        &FIELDS,
        &[r#"{"since":"2026-01-01T00:00:00Z","dry_run":true}"#],
    )),
    answers: &[Answer::json::<SentAgain<'_>>(200, "What became of each fire")],
    problems: &[BODIES, &[&codes::UNKNOWN]],
    ..Call::post("/v1/fires:redrive")
};

/// Fires of a filter that one call sends again, if the client names no limit.
const LIMIT_DEFAULT: u64 = 100;
/// Writes that are on their way at the same time: the targets and the groups get the fires little by little.
const AT_ONCE: usize = 32;

/// After this time the fires that were found are sent, and `next_page_token` leads to the others.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// A fire as a client names it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    task: String,
    fire_id: String,
}

/// What the client wants.
struct Wish {
    fires: Fires,
    is_dry: bool,
}

enum Fires {
    Named(Vec<(TaskId, FireId)>),
    Filtered {
        wanted: Wanted,
        limit: usize,
        page_token: Option<String>,
    },
}

/// The fires of one call, and where the next call goes on.
#[derive(Default)]
struct Found {
    fires: Vec<(TaskId, FireId)>,
    next: Option<String>,
    missing: Vec<Missing>,
}

#[derive(Serialize, JsonSchema)]
struct SentAgain<'a> {
    /// Number of fires that are sent again.
    redriven: usize,
    /// With `dry_run` those that would be.
    fires: Vec<Item>,
    refused: Vec<Refused>,
    next_page_token: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    incomplete: Vec<Incomplete<'a>>,
}

#[derive(Clone, Serialize, JsonSchema)]
#[schemars(rename = "FireName")]
struct Item {
    task: String,
    fire_id: String,
}

#[derive(Serialize, JsonSchema)]
struct Refused {
    #[serde(flatten)]
    item: Item,
    code: &'static str,
    detail: String,
}

/// `POST /v1/fires:redrive`.
pub(super) async fn redrive(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &REDRIVE, async {
        let key = headers::idempotency_key(request.headers())?;
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let wish = Wish::read(&bytes, &namespace)?;
        let found = within(limit, find(&api, wish.fires)).await;
        let found = found.unwrap_or_else(|| Err(timed_out(limit, "the fires were not read", "try again")))?;
        let Found { fires, next, missing } = found;
        let words = words("sent again");
        let sent = fires.into_iter().map(async |(task, fire)| {
            let item = Item {
                task: task.id().to_owned(),
                fire_id: fire.to_string(),
            };
            if wish.is_dry {
                return Ok(item);
            }
            // Each fire is a write of its own, with a key of its own.
            let key = headers::request_key(key, "redrive", Condition::None, item.fire_id.as_bytes());
            let intent = Intent::Redrive(fire);
            let written = write(&api, limit, key, task, intent, &words).await;
            written.map(|_| item.clone()).map_err(|error| refused(item, error))
        });
        let sent: Vec<Result<Item, Refused>> = stream::iter(sent).buffered(AT_ONCE).collect().await;
        let (fires, refused): (Vec<_>, Vec<_>) = sent.into_iter().partition(Result::is_ok);
        let fires: Vec<Item> = fires.into_iter().filter_map(Result::ok).collect();
        let answer = SentAgain {
            redriven: if wish.is_dry { 0 } else { fires.len() },
            fires,
            refused: refused.into_iter().filter_map(Result::err).collect(),
            next_page_token: next.as_deref(),
            incomplete: missing.iter().map(Incomplete::from).collect(),
        };
        let json = serde_json::to_vec(&answer).expect("plain structs always encode");
        Ok(respond(StatusCode::OK, json))
    })
    .await
}

fn refused(item: Item, error: ApiError) -> Refused {
    Refused {
        item,
        code: problem::code(error.kind).name,
        detail: error.message,
    }
}

impl Wish {
    fn read(bytes: &[u8], namespace: &Namespace) -> Result<Self, ApiError> {
        let fields = Fields::of_request(bytes, &FIELDS)?;
        let is_dry = match fields.raw("dry_run").map(RawValue::get) {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return Err(fields.must_be("dry_run", "true or false").into()),
        };
        let since_ms = fields.instant_ms("since")?;
        let fires = match (fields.raw("fires"), since_ms) {
            (Some(fires), None) => {
                let is_filter = |name: &str| name != "fires" && name != "dry_run";
                let is_alone = FIELDS
                    .names()
                    .all(|name| !is_filter(name) || fields.raw(name).is_none());
                if !is_alone {
                    return Err(malformed("`fires` names the fires already: leave the filter out"));
                }
                Fires::Named(named(fires.get(), namespace)?)
            }
            (None, Some(since_ms)) => {
                let mut wanted = Wanted {
                    namespace: namespace.clone(),
                    since_ms,
                    ..Wanted::default()
                };
                if let Some(label) = fields.text("label")? {
                    wanted.add_label(&label)?;
                }
                wanted.target = fields.text("target")?.map(|url| target(namespace, &url)).transpose()?;
                let limit = fields
                    .integer("limit", 1..=REDRIVES_MAX as u64)?
                    .unwrap_or(LIMIT_DEFAULT);
                Fires::Filtered {
                    wanted,
                    limit: usize::try_from(limit).unwrap_or(REDRIVES_MAX),
                    page_token: fields.text("page_token")?.map(Into::into),
                }
            }
            _ => {
                return Err(malformed(
                    "`fires`, a list of {\"task\", \"fire_id\"}, or `since`, the instant from which on fires have failed, must be there, and not both",
                ));
            }
        };
        Ok(Self { fires, is_dry })
    }
}

fn named(json: &str, namespace: &Namespace) -> Result<Vec<(TaskId, FireId)>, ApiError> {
    let named: Vec<Named> = serde_json::from_str(json)
        .map_err(|error| malformed(format!("`fires` must be a list of {{\"task\", \"fire_id\"}}: {error}")))?;
    if named.is_empty() || named.len() > REDRIVES_MAX {
        return Err(malformed(format!("`fires` must have 1 to {REDRIVES_MAX} fires")));
    }
    let fire = |named: Named| {
        let id = FireId::parse(&named.fire_id);
        let id = id.ok_or_else(|| {
            malformed(format!(
                "`fire_id` is {:?}: give the `fire_id` of a failed fire, which is its `webhook-id`",
                named.fire_id
            ))
        })?;
        Ok((request::task_id(&named.task, "task")?.within(namespace), id))
    };
    named.into_iter().map(fire).collect()
}

async fn find(api: &ApiState, fires: Fires) -> Result<Found, ApiError> {
    let (wanted, limit, token) = match fires {
        Fires::Named(fires) => {
            return Ok(Found {
                fires,
                ..Found::default()
            });
        }
        Fires::Filtered {
            wanted,
            limit,
            page_token,
        } => (wanted, limit, page_token),
    };
    let tokens = wanted.tokens(api);
    // What fails from now on is left out. Otherwise the pages would never end while the target is down.
    let (from, before_ms) = match token {
        Some(token) => tokens.read(&token, read_position)?,
        None => (DueCursor::at(wanted.since_ms), api.clock.wall_ms()),
    };
    let id = |fire: &FailedFire| {
        let id = fire.outcome.fire.id(fire.task.key(), fire.outcome.revision);
        (fire.task.clone(), id)
    };
    let (began, mut next, mut found) = (api.clock.monotonic(), Some(from), Found::default());
    // Other tasks may have failed more often than the wanted ones.
    while let Some(from) = next
        && found.fires.len() < limit
        && api.clock.monotonic().saturating_sub(began) < SEARCH_TIME
    {
        let left = limit - found.fires.len();
        let page = api.tasks.failures_of(&wanted.namespace, from, before_ms, left).await;
        let wanted = page.fires.iter().filter(|fire| wanted.includes(fire));
        found.fires.extend(wanted.map(id));
        found.missing = page.missing;
        next = page.next;
        if !found.missing.is_empty() {
            break;
        }
    }
    found.next = next.map(|next| tokens.token(&format!("{before_ms}.{}", due_text(next))));
    Ok(found)
}

fn read_position(text: &str) -> Option<(DueCursor, u64)> {
    let (before_ms, place) = text.split_once('.')?;
    Some((read_due(place)?, before_ms.parse().ok()?))
}
