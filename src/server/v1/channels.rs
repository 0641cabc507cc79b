//! The routes under `/v1/channels`, which manage the destinations of alerts. `core/features/alerts/channel.rs` defines
//! how channels behave.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{random_key, within};
use crate::http::{ApiError, Json, JsonBytes, Operation, Path, Routes, WithExtension};
use crate::v1::directory::{ResourceCaller, ResourceRequest};
use crate::v1::resource::{self, ApiResource, Name};
use crate::v1::{fallback_rule, merge_patch};
use crate::{ApiState, Shared};
use xcron_core::directory::resource::Resource;
use xcron_core::features::alerts::channel::{self, NotSent, Sent};
use xcron_core::features::alerts::message::{AlertMessage, EventDigest};
use xcron_core::features::alerts::pacing::SlotRequest;
use xcron_core::features::alerts::rows::Delivery;
use xcron_core::flow::flow_key;
use xcron_core::form::channel::read;
use xcron_core::form::side_effects::NEW_CHANNEL_SECRET;
use xcron_outbound::channels::Messenger;
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::alerts::{Channel, ChannelDefinition, ChannelFailure, ChannelTest, FALLBACK_RULE};
use xcron_types::id::{FireId, Namespace, TaskKey};
use xcron_types::json::{Invalid, Timestamp};
use xcron_types::problem::Code;
use xcron_types::tasks::EmptyRequest;
use xcron_types::tokens::Scope;

/// How long a test message waits for the channel's service. Shorter than the default timeout of API clients.
const TEST_TIME: Duration = Duration::from_secs(7);
/// How much of that time a test message may wait for a rate-limit slot.
const TEST_SLOT_TIME: Duration = Duration::from_secs(4);

/// The dependencies of the routes for alert channels.
#[derive(Clone, Debug)]
pub struct ChannelParts {
    pub messenger: Arc<dyn Messenger>,
    /// The keys that encrypt the secrets of channels.
    pub header_keys: HeaderKeys,
}

#[inline]
pub(crate) fn routes() -> Routes {
    resource::routes::<channel::Channel>([&LIST, &GET, &PUT, &DELETE])
        .route(&PATCH, resource::patch::<channel::Channel>)
        .route(&TEST, test)
}

static LIST: Operation = Operation {
    id: "channels",
    summary: "List channels",
    ..Operation::get("/v1/channels")
};

static GET: Operation = Operation {
    id: "getChannel",
    summary: "Get a channel",
    problems: &[&[Code::ChannelNotFound]],
    ..Operation::get("/v1/channels/{name}")
};

static PUT: Operation = Operation {
    id: "putChannel",
    summary: "Create or replace a channel",
    description: "`***` keeps a stored secret, but only for the same `kind`, scheme, host and port. A namespace's first channel gets \
                  the alert rule `fallback`, so that it hears of failed and overdue work.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::BadUrl, Code::NameTaken, Code::Unknown]],
    examples: &[
        r#"{"kind":"slack","url":"https://hooks.slack.com/services/T000/B000/XXXX"}"#,
        r#"{"kind":"dingtalk","url":"https://oapi.dingtalk.com/robot/send?access_token=XXXX","secret":"SECXXXX"}"#,
        r#"{"kind":"pagerduty","url":"https://events.pagerduty.com/v2/enqueue","secret":"XXXXXXXXXXXXXXXXXXXXXXXXXXXXXXXX"}"#,
        r#"{"kind":"webhook","url":"https://ops.example/alerts","sign_with":"ops"}"#,
        r#"{"kind":"email","url":"smtp://mail.example:587","from":"xcron@example.com","to":["ops@example.com"],"username":"xcron","password":"XXXX"}"#,
    ],
    ..Operation::put("/v1/channels/{name}")
};

static PATCH: Operation = Operation {
    id: "patchChannel",
    summary: "Update a channel",
    description: merge_patch::DESCRIPTION,
    scope: Some(Scope::Operate),
    problems: &[&[Code::ChannelNotFound, Code::BadUrl, Code::NameTaken, Code::Unknown]],
    examples: &[r#"{"url":"https://hooks.slack.com/services/T000/B000/YYYY"}"#],
    ..Operation::patch("/v1/channels/{name}")
};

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

static TEST: Operation = Operation {
    id: "testChannel",
    summary: "Send a test message",
    description: "This node sends one message, without a retry. The status is 200 even if the service refuses it: check `sent`. \
                  A namespace may make 4 tests at a time and per second, including its test calls.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::ChannelNotFound]],
    ..Operation::post("/v1/channels/{name}/test")
};

/// Sends a test message to a channel. The request body is ignored, but still read so that the usual limits apply.
async fn test(
    State(api): Shared,
    Path(Name(name, _)): Path<Name<channel::Channel>>,
    caller: ResourceCaller,
    _: Option<JsonBytes<EmptyRequest>>,
) -> Result<WithExtension<Json<ChannelTest>, Change>, ApiError> {
    let request = ResourceRequest::for_read(api.clone(), caller, name).await?;
    let namespace = &request.caller.namespace;
    let message = test_message(&api, namespace);
    let channel = request.stored_resource::<channel::Channel>()?;

    // A namespace may send only a few tests at a time.
    let _permit = api.test_calls.wait_for_permit(namespace, api.clock.as_ref()).await?;
    let reply_or_failure = send_with_timeout(&request, channel, &message).await;

    let is_sent = reply_or_failure.is_ok();
    let result = ChannelTest {
        sent: is_sent,
        reply: reply_or_failure.as_ref().ok().cloned(),
        error: reply_or_failure.err().map(|failure| failure.cause),
    };
    let audit_change = Change::of("sent", &is_sent);
    Ok(WithExtension(Json(result), Some(audit_change)))
}

/// Sends a test `message` to `channel`, and returns the reply of its service. Waits for at most `TEST_TIME`, or the
/// request's timeout if that is shorter.
async fn send_with_timeout(request: &ResourceRequest, channel: &channel::Channel, message: &AlertMessage) -> Sent {
    let api = &request.api;
    let channel_key = request.resource_key();
    let timeout = request.timeout().map_or(TEST_TIME, |timeout| timeout.min(TEST_TIME));
    let deadline = api.clock.monotonic() + timeout;

    // Tests count too, or a script that tests every namespace's channel would get their robot blocked.
    let slot = wait_for_shared_slot(api, api.channels.messenger.slot_request(&channel_key, channel));
    if within(Some(timeout.min(TEST_SLOT_TIME)), slot).await.is_none() {
        return Err(NotSent::transient(
            "other messages have used up the service's rate limit; try again in a few seconds",
        ));
    }

    let sending = api.channels.messenger.send(&channel_key, channel, message);
    let time_left = deadline.saturating_sub(api.clock.monotonic());
    let Some(reply_or_failure) = within(Some(time_left), sending).await else {
        let cause = format!("no reply within {} ms", timeout.as_millis());
        return Err(NotSent::transient(cause));
    };
    reply_or_failure
}

/// Waits until a message that bypasses the mailboxes may be sent, if its destination has a rate limit.
pub(crate) async fn wait_for_shared_slot(api: &ApiState, request: SlotRequest) {
    if !request.is_shared() {
        return;
    }
    loop {
        let wait = api.alerts.ask_for_slot(request).await;
        if wait.is_zero() {
            return;
        }
        tokio::time::sleep(wait).await;
    }
}

/// Builds a test alert with a random id, so that no receiver drops it as a duplicate.
fn test_message(api: &ApiState, namespace: &Namespace) -> AlertMessage {
    let key = TaskKey(random_key(api.entropy.as_ref()).to_be_bytes());
    let now_ms = api.clock.wall_ms();

    AlertMessage {
        id: FireId::new(key, 0, now_ms, None),
        namespace: namespace.to_string(),
        rule: String::new(),
        created_ms: now_ms,
        events: EventDigest::default(),
    }
}

/// Removes the replies of chat, mail and webhook services from the errors of failed alert deliveries, if `visibility`
/// is `Masked`. Such a caller may not see the responses to callbacks either.
pub(super) fn redacted_for(mut deliveries: Vec<Delivery>, visibility: UrlVisibility) -> Vec<Delivery> {
    if visibility != UrlVisibility::Masked {
        return deliveries;
    }

    for failure in deliveries.iter_mut().flat_map(|delivery| &mut delivery.failure) {
        failure.cause = channel::without_reply(&failure.cause).to_owned();
    }
    deliveries
}

impl ApiResource for channel::Channel {
    const NAME: &'static str = "The channel's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &'static str = "chat";
    const NOT_FOUND: Code = Code::ChannelNotFound;
    type Response = Channel;

    fn to_response(&self, request: &ResourceRequest, name: &str, owner: Option<String>) -> Channel {
        let key = flow_key(&request.caller.namespace, name);

        let mut channel = Channel::new(name.to_owned(), self.show(), self.target.clone());
        channel.used_by = request.directory.users_of(&key).map(str::to_owned).collect();
        channel.owner = owner;
        channel
    }

    fn notes_of(response: &mut Channel) -> &mut Vec<String> {
        &mut response.notes
    }

    /// Adds to each channel whether its messages are failing or waiting, and when the last one was sent.
    async fn add_status(request: &ResourceRequest, channels: &mut [Channel]) {
        let caller = &request.caller;
        let namespace = caller.namespace.as_str();
        let has_rules = request.directory.rules_of(namespace).next().is_some();

        let deliveries = if has_rules {
            match within(request.timeout(), request.api.alerts.deliveries(namespace)).await {
                Some(Ok(deliveries)) => redacted_for(deliveries, caller.visibility),
                // An unknown status is left out, so that it does not look healthy.
                _ => return,
            }
        } else {
            // Only alert rules send messages, so there is nothing to read.
            Vec::new()
        };

        for channel in channels {
            set_delivery_status(channel, &deliveries);
        }
    }

    /// Validates a channel and encrypts its secrets. A secret kept from the stored channel is re-encrypted with the
    /// current key.
    fn from_definition(request: &ResourceRequest, given: ChannelDefinition) -> Result<Self, Invalid> {
        let new = read(given, decrypted(request, request.stored_resource().ok()).as_ref())?;
        Ok(request
            .api
            .channels
            .header_keys
            .seal_channel(&request.resource_key(), new))
    }

    async fn add_dry_run_effects(&self, request: &ResourceRequest, response: &mut Channel) -> Result<(), ApiError> {
        response.changed = Some(decrypted(request, request.stored_resource().ok()) != decrypted(request, Some(self)));
        Ok(())
    }

    async fn after_write(&self, request: &ResourceRequest, response: &mut Channel) -> Result<(), ApiError> {
        if fallback_rule::create_for_channel(request).await? {
            response.used_by.push(FALLBACK_RULE.to_owned());
        }
        Ok(())
    }

    async fn delete(request: &ResourceRequest) -> Result<Vec<u16>, ApiError> {
        let removal = Self::remove(request.resource_key());
        if fallback_rule::release_channel(request).await? {
            let (api, caller) = (request.api.clone(), request.caller.clone());
            let updated = ResourceRequest::for_write(api, caller, request.name.clone()).await?;
            updated.edit(removal).await?;
        } else {
            request.edit(removal).await?;
        }
        Ok(Vec::new())
    }

    fn own_notes(&self, request: &ResourceRequest) -> Vec<String> {
        let old = decrypted(request, request.stored_resource().ok());
        match (old, decrypted(request, Some(self))) {
            (Some(old), Some(new)) if old.url != new.url || old.secret != new.secret => {
                vec![NEW_CHANNEL_SECRET.to_owned()]
            }
            _ => Vec::new(),
        }
    }

    fn audit_change(&self) -> Change {
        Change::of(&format!("channel to {}", self.target), &self.show())
    }
}

fn decrypted(request: &ResourceRequest, sealed: Option<&channel::Channel>) -> Option<channel::Channel> {
    let header_keys = &request.api.channels.header_keys;
    Some(header_keys.open_channel(&request.resource_key(), sealed?.clone()))
}

/// Summarises the deliveries of all rules that send to `channel`.
fn set_delivery_status(channel: &mut Channel, deliveries: &[Delivery]) {
    let to_channel = deliveries.iter().filter(|delivery| delivery.channel == channel.name);

    let failures = to_channel.clone().filter_map(|delivery| delivery.failure.as_ref());
    let oldest_failure = failures.min_by_key(|failure| failure.since_ms);
    channel.failing = oldest_failure.map(|failure| ChannelFailure {
        since: Timestamp::from_millis(failure.since_ms),
        error: failure.cause.clone(),
    });

    let waiting_counts = to_channel.clone().map(|delivery| delivery.waiting);
    channel.waiting = Some(waiting_counts.fold(0, u64::saturating_add));

    let last_sent_ms = to_channel.filter_map(|delivery| delivery.sent_ms).max();
    channel.last_sent_at = last_sent_ms.map(Timestamp::from_millis);
}
