//! `/v1/channels`: where alerts are sent. `core/channel.rs` has their meaning.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::auth::url_visibility::Sight;
use crate::http::QueryFirst;
use crate::http::call::{random_key, within};
use crate::http::{ApiError, Context, Extended, Json, JsonBytes, Operation, Path, PathParameter, Routes};
use crate::v1::directory::{Editor, fresh, newest};
use crate::{ApiState, Shared};
use xcron_core::alert::message::{AlertMessage, EventDigest};
use xcron_core::alert::rows::Delivery;
use xcron_core::channel::{self, NotSent};
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{flow_key, parts_of};
use xcron_core::form::channel::{read, show};
use xcron_fire::channels::Messenger;
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::alerts::ChannelQuery;
use xcron_types::alerts::{Channel, ChannelDefinition, ChannelFailure, ChannelList, ChannelTest, Removed};
use xcron_types::id::{FireId, Namespace, TaskId, TaskKey};
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tasks::EmptyRequest;
use xcron_types::tokens::Scope;

/// How long a test waits for the service: less than clients wait for a response by default.
const TEST_TIME: Duration = Duration::from_secs(7);

/// What the API needs for channels.
#[derive(Clone, Debug)]
pub struct ChannelParts {
    pub messenger: Arc<dyn Messenger>,
    /// Encrypt the secrets of channels.
    pub header_keys: HeaderKeys,
}

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&DELETE, delete)
        .route(&TEST, test)
}

struct ChannelName(String);

impl PathParameter for ChannelName {
    const DESCRIPTION: &str = "The channel's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &str = "chat";

    fn parse(text: String) -> Result<Self, ApiError> {
        TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the channel's name {error}")))?;
        Ok(Self(text))
    }
}

static LIST: Operation = Operation {
    id: "channels",
    summary: "List channels",
    ..Operation::get("/v1/channels")
};

async fn list(
    State(api): Shared,
    sight: Sight,
    context: Context,
    namespace: Namespace,
) -> Result<Json<ChannelList>, ApiError> {
    let directory = fresh(&api, context.limit).await?;
    let sending = deliveries(&api, &directory, &namespace, context.limit)
        .await
        .map(|all| as_seen(all, sight));
    let channels = directory.channels_of(namespace.as_str());
    let channels =
        channels.map(|(name, channel)| public(&directory, &flow_key(&namespace, name), channel, sending.as_deref()));
    Ok(Json(ChannelList {
        channels: channels.collect(),
    }))
}

static GET: Operation = Operation {
    id: "getChannel",
    summary: "Get a channel",
    problems: &[&[Code::ChannelNotFound]],
    ..Operation::get("/v1/channels/{name}")
};

async fn get(
    State(api): Shared,
    sight: Sight,
    context: Context,
    Path(ChannelName(name)): Path<ChannelName>,
    namespace: Namespace,
) -> Result<Json<Channel>, ApiError> {
    let (directory, key) = (fresh(&api, context.limit).await?, flow_key(&namespace, &name));
    let channel = find(&directory, &key)?;
    let sending = deliveries(&api, &directory, &namespace, context.limit)
        .await
        .map(|all| as_seen(all, sight));
    Ok(Json(public(&directory, &key, channel, sending.as_deref())))
}

static PUT: Operation = Operation {
    id: "putChannel",
    summary: "Create or replace a channel",
    description: "`***` keeps a stored secret, but only for the same `kind`, scheme, host and port. Nothing is sent until the channel \
                  is tested or a rule names it.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::BadUrl, Code::NameTaken, Code::Unknown]],
    examples: &[
        r#"{"kind":"slack","url":"https://hooks.slack.com/services/T000/B000/XXXX"}"#,
        r#"{"kind":"dingtalk","url":"https://oapi.dingtalk.com/robot/send?access_token=XXXX","secret":"SECXXXX"}"#,
        r#"{"kind":"webhook","url":"https://ops.example/alerts","sign_with":"ops"}"#,
        r#"{"kind":"email","url":"smtp://mail.example:587","from":"xcron@example.com","to":["ops@example.com"],"username":"xcron","password":"XXXX"}"#,
    ],
    ..Operation::put("/v1/channels/{name}")
};

async fn put(
    State(api): Shared,
    editor: Editor,
    Path(ChannelName(name)): Path<ChannelName>,
    QueryFirst(query): QueryFirst<ChannelQuery>,
    Json(definition): Json<ChannelDefinition>,
) -> Result<Extended<Json<Channel>, Change>, ApiError> {
    let (directory, key) = (newest(&api, editor.limit).await?, flow_key(&editor.namespace, &name));
    let keys = &api.channels.header_keys;
    // A secret that is kept gets the current key.
    let old = directory
        .channels
        .get(&key)
        .map(|old| keys.open_channel(&key, old.clone()));
    let new = read(definition, old.as_ref())?;
    let changed = Some(old.as_ref() != Some(&new));
    let channel = keys.seal_channel(&key, new);
    let edit = Edit::PutChannel(key.clone(), Box::new(channel.clone()));
    if query.dry_run == Some(true) {
        Editor::check(&directory, &edit)?;
        return Ok(Extended(
            Json(Channel {
                changed,
                ..public(&directory, &key, &channel, None)
            }),
            None,
        ));
    }
    editor.edit(&api, &directory, edit).await?;
    let sending = deliveries(&api, &directory, &editor.namespace, editor.limit).await;
    let shown = public(&directory, &key, &channel, sending.as_deref());
    let change = Change::of(&format!("channel to {}", shown.target), &shown.definition);
    Ok(Extended(Json(shown), Some(change)))
}

static DELETE: Operation = Operation {
    id: "deleteChannel",
    summary: "Delete a channel",
    scope: Some(Scope::Operate),
    problems: &[&[
        Code::ChannelNotFound,
        Code::ChannelInUse,
        Code::NameTaken,
        Code::Unknown,
    ]],
    ..Operation::delete("/v1/channels/{name}")
};

async fn delete(
    State(api): Shared,
    editor: Editor,
    Path(ChannelName(name)): Path<ChannelName>,
) -> Result<Json<Removed>, ApiError> {
    let (directory, key) = (newest(&api, editor.limit).await?, flow_key(&editor.namespace, &name));
    find(&directory, &key)?;
    editor.edit(&api, &directory, Edit::RemoveChannel(key)).await?;
    Ok(Json(Removed {
        name,
        deleted: true,
        unconfirmed_groups: Vec::new(),
    }))
}

static TEST: Operation = Operation {
    id: "testChannel",
    summary: "Send a test message",
    description: "This node sends one message, without a retry. The status is 200 even if the service refuses it: check `sent`.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::ChannelNotFound]],
    ..Operation::post("/v1/channels/{name}/test")
};

/// The body is read, so that its limits apply, and ignored.
async fn test(
    State(api): Shared,
    context: Context,
    Path(ChannelName(name)): Path<ChannelName>,
    namespace: Namespace,
    _: Option<JsonBytes<EmptyRequest>>,
) -> Result<Extended<Json<ChannelTest>, Change>, ApiError> {
    let (directory, key) = (fresh(&api, context.limit).await?, flow_key(&namespace, &name));
    let message = test_message(&api, &namespace);
    let sending = api.channels.messenger.send(&key, find(&directory, &key)?, &message);
    let time = context.limit.map_or(TEST_TIME, |limit| limit.min(TEST_TIME));
    let late = || Err(NotSent::transient(format!("no reply within {} ms", time.as_millis())));
    let sent = within(Some(time), sending).await.unwrap_or_else(late);
    let change = Change::of("sent", &sent.is_ok());
    let result = ChannelTest {
        sent: sent.is_ok(),
        reply: sent.as_ref().ok().cloned(),
        error: sent.err().map(|failure| failure.cause),
    };
    Ok(Extended(Json(result), Some(change)))
}

/// Each has its own id, so that no receiver drops it as a repeat.
fn test_message(api: &ApiState, namespace: &Namespace) -> AlertMessage {
    let (key, now_ms) = (
        TaskKey(random_key(api.entropy.as_ref()).to_be_bytes()),
        api.clock.wall_ms(),
    );
    AlertMessage {
        id: FireId::new(key, 0, now_ms, None),
        namespace: namespace.to_string(),
        rule: String::new(),
        created_ms: now_ms,
        events: EventDigest::default(),
    }
}

fn find<'d>(directory: &'d Directory, key: &str) -> Result<&'d channel::Channel, ApiError> {
    directory.channels.get(key).ok_or_else(|| {
        let (namespace, name) = parts_of(key);
        ApiError::new(
            Code::ChannelNotFound,
            format!("namespace {namespace} has no channel named {name:?}"),
        )
    })
}

/// How the messages of the namespace's rules get through. `None`: that is unknown.
async fn deliveries(
    api: &ApiState,
    directory: &Directory,
    namespace: &Namespace,
    limit: Option<Duration>,
) -> Option<Vec<Delivery>> {
    if directory.rules_of(namespace.as_str()).next().is_none() {
        return Some(Vec::new());
    }
    within(limit, api.alerts.deliveries(namespace.as_str())).await?.ok()
}

/// What a service has replied is only for those who may see the responses to callbacks.
pub(super) fn as_seen(mut deliveries: Vec<Delivery>, sight: Sight) -> Vec<Delivery> {
    for failure in deliveries
        .iter_mut()
        .flat_map(|delivery| &mut delivery.failure)
        .filter(|_| sight == Sight::Masked)
    {
        failure.cause = channel::without_reply(&failure.cause).to_owned();
    }
    deliveries
}

fn public(directory: &Directory, key: &str, channel: &channel::Channel, sending: Option<&[Delivery]>) -> Channel {
    let name = parts_of(key).1;
    let own = || {
        sending
            .into_iter()
            .flatten()
            .filter(|delivery| delivery.channel == name)
    };
    let failures = own().filter_map(|delivery| delivery.failure.as_ref());
    Channel {
        name: name.to_owned(),
        definition: show(channel),
        target: channel.target.clone(),
        changed: None,
        used_by: directory.users_of(key).map(str::to_owned).collect(),
        failing: failures
            .min_by_key(|failure| failure.since_ms)
            .map(|failure| ChannelFailure {
                since: Timestamp::from_millis(failure.since_ms),
                error: failure.cause.clone(),
            }),
        waiting: sending.map(|_| own().fold(0, |sum: u64, delivery| sum.saturating_add(delivery.waiting))),
        last_sent_at: own()
            .filter_map(|delivery| delivery.sent_ms)
            .max()
            .map(Timestamp::from_millis),
    }
}
