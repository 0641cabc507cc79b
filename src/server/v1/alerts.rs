//! `/v1/alerts`: the alert rules. `core/rule.rs` has their meaning.

use std::cmp::Reverse;

use axum::extract::State;

use crate::auth::audit::Change;
use crate::auth::url_visibility::Sight;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Context, Extended, Json, Operation, Path, PathParameter, READS, Routes};
use crate::v1::directory::{Editor, fresh, newest};
use crate::{ApiState, Shared};
use xcron_core::alert::rows::KeptMessage;
use xcron_core::channel::notification;
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{flow_key, parts_of};
use xcron_core::form::rule::{read_rule, show_rule};
use xcron_core::release::Feature;
use xcron_core::rule::Rule;
use xcron_types::alerts::{
    AlertConditions, AlertList, AlertMessageList, AlertRule, AlertRuleDefinition, ListedMessage, Removed,
};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&DELETE, delete)
        .route(&MESSAGES, messages)
}

struct RuleName(String);

impl PathParameter for RuleName {
    const DESCRIPTION: &str = "The alert rule's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &str = "billing-failures";

    fn parse(text: String) -> Result<Self, ApiError> {
        TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the alert rule's name {error}")))?;
        Ok(Self(text))
    }
}

static LIST: Operation = Operation {
    id: "alerts",
    summary: "List alert rules",
    ..Operation::get("/v1/alerts")
};

async fn list(
    State(api): Shared,
    context: Context,
    namespace: Namespace,
) -> Result<Json<AlertList<AlertConditions>>, ApiError> {
    let directory = fresh(&api, context.limit).await?;
    let alerts = directory.rules_of(namespace.as_str());
    Ok(Json(AlertList {
        alerts: alerts.map(|(name, rule)| public(name, rule)).collect(),
    }))
}

static GET: Operation = Operation {
    id: "getAlert",
    summary: "Get an alert rule",
    problems: &[&[Code::AlertNotFound]],
    ..Operation::get("/v1/alerts/{name}")
};

async fn get(
    State(api): Shared,
    context: Context,
    Path(RuleName(name)): Path<RuleName>,
    namespace: Namespace,
) -> Result<Json<AlertRule>, ApiError> {
    let directory = fresh(&api, context.limit).await?;
    Ok(Json(public(&name, find(&directory, &flow_key(&namespace, &name))?)))
}

static PUT: Operation = Operation {
    id: "putAlert",
    summary: "Create or replace an alert rule",
    description: "The rule applies to every outcome after the response, except in its `unconfirmed_groups`.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::UnknownChannel, Code::NameTaken, Code::Unknown]],
    examples: &[
        r#"{"match":{"labels":{"team":"billing"}},"channels":["ops"],"when":{"failed":{"after":3}}}"#,
        r#"{"match":{"tasks":["clearing"]},"channels":["ops"],"when":{"failed":{},"running_longer_than":"1h","no_success_for":"26h"}}"#,
        r#"{"channels":["ops"]}"#,
    ],
    ..Operation::put("/v1/alerts/{name}")
};

async fn put(
    State(api): Shared,
    editor: Editor,
    Path(RuleName(name)): Path<RuleName>,
    Json(definition): Json<AlertRuleDefinition>,
) -> Result<Extended<Json<AlertRule>, Change>, ApiError> {
    // A request that works before and after an upgrade must work during it.
    let may_have_lost = definition.when.is_some() || api.tasks.supports(Feature::Tracking);
    let mut rule = read_rule(definition, api.clock.wall_ms())?;
    rule.when.lost &= may_have_lost;
    let (directory, key) = (newest(&api, editor.limit).await?, flow_key(&editor.namespace, &name));
    rule.created_ms = directory.rules.get(&key).unwrap_or(&rule).created_ms;
    let mut shown = public(&name, &rule);
    editor
        .edit(&api, &directory, Edit::PutRule(key, Box::new(rule)))
        .await?;
    shown.unconfirmed_groups = spread(&api, &editor).await?;
    let change = Change::of("alert", &shown.definition);
    Ok(Extended(Json(shown), Some(change)))
}

static DELETE: Operation = Operation {
    id: "deleteAlert",
    summary: "Delete an alert rule",
    scope: Some(Scope::Operate),
    problems: &[&[Code::AlertNotFound, Code::Unknown]],
    ..Operation::delete("/v1/alerts/{name}")
};

async fn delete(
    State(api): Shared,
    editor: Editor,
    Path(RuleName(name)): Path<RuleName>,
) -> Result<Json<Removed>, ApiError> {
    let (directory, key) = (newest(&api, editor.limit).await?, flow_key(&editor.namespace, &name));
    find(&directory, &key)?;
    editor.edit(&api, &directory, Edit::RemoveRule(key)).await?;
    Ok(Json(Removed {
        name,
        deleted: true,
        unconfirmed_groups: spread(&api, &editor).await?,
    }))
}

static MESSAGES: Operation = Operation {
    id: "listAlertMessages",
    summary: "List an alert rule's latest messages",
    problems: &[READS, &[Code::AlertNotFound]],
    ..Operation::get("/v1/alerts/{name}/messages")
};

async fn messages(
    State(api): Shared,
    Context { limit, .. }: Context,
    sight: Sight,
    Path(RuleName(name)): Path<RuleName>,
    namespace: Namespace,
) -> Result<Json<AlertMessageList>, ApiError> {
    find(&*fresh(&api, limit).await?, &flow_key(&namespace, &name))?;
    let kept = within(limit, api.alerts.messages(namespace.as_str(), &name)).await;
    let kept = kept.ok_or_else(|| timed_out(limit, "could not read the messages", "retry"))?;
    let mut kept = kept.map_err(|failed| read_error(failed, "name"))?;
    kept.sort_by_key(|kept| Reverse(kept.message.created_ms));
    let listed = |mut kept: KeptMessage| {
        for event in kept
            .message
            .events
            .samples
            .iter_mut()
            .filter(|_| sight == Sight::Masked)
        {
            event.excerpt.clear();
        }
        ListedMessage {
            channel: kept.channel,
            sent_at: kept.sent_ms.map(Timestamp::from_millis),
            error: kept.failure.map(|cause| {
                if sight == Sight::Masked {
                    xcron_core::channel::without_reply(&cause).to_owned()
                } else {
                    cause
                }
            }),
            message: notification(&kept.message, None),
        }
    };
    let messages = kept.into_iter().map(listed).collect();
    Ok(Json(AlertMessageList { messages }))
}

/// Gives the changed rules to every group, and returns those that may lack them.
async fn spread(api: &ApiState, editor: &Editor) -> Result<Vec<u16>, ApiError> {
    let spreading = async {
        let directory = api.directory.newest().await.ok()?;
        Some(api.alerts.spread_rules(&directory).await)
    };
    editor.unconfirmed(spreading).await
}

fn find<'d>(directory: &'d Directory, key: &str) -> Result<&'d Rule, ApiError> {
    directory.rules.get(key).ok_or_else(|| {
        let (namespace, name) = parts_of(key);
        ApiError::new(
            Code::AlertNotFound,
            format!("namespace {namespace} has no alert rule named {name:?}"),
        )
    })
}

fn public(name: &str, rule: &Rule) -> AlertRule {
    AlertRule {
        name: name.to_owned(),
        definition: show_rule(rule),
        created_at: Timestamp::from_millis(rule.created_ms),
        unconfirmed_groups: Vec::new(),
    }
}
