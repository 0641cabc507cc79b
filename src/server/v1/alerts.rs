//! The routes under `/v1/alerts`, which manage alert rules. `core/features/alerts/rule.rs` defines how rules behave.

use std::cmp::Reverse;

use axum::extract::State;

use crate::Shared;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{timed_out, within};
use crate::http::error::read_error;
use crate::http::{ApiError, Json, Operation, Path, READS, Routes};
use crate::v1::directory::{ResourceCaller, ResourceRequest};
use crate::v1::resource::{self, ApiResource, Name};
use crate::v1::{fallback_rule, merge_patch};
use xcron_core::directory::resource::Resource;
use xcron_core::features::alerts::channel::{notification, without_reply};
use xcron_core::features::alerts::coverage::has_incident_channel;
use xcron_core::features::alerts::rows::KeptMessage;
use xcron_core::features::alerts::rule::Rule;
use xcron_core::form::rule::{NO_INCIDENT_CHANNEL, refuse_condition_in_place_of_failures};
use xcron_types::alerts::{Alert, AlertConditions, AlertDefinition, AlertMessageList, ListedMessage};
use xcron_types::id::DEFAULT;
use xcron_types::json::{Invalid, Timestamp, malformed};
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

#[inline]
pub(crate) fn routes() -> Routes {
    resource::routes::<Rule>([&LIST, &GET, &PUT, &DELETE])
        .route(&PATCH, resource::patch::<Rule>)
        .route(&MESSAGES, messages)
}

static LIST: Operation = Operation {
    id: "alerts",
    summary: "List alert rules",
    ..Operation::get("/v1/alerts")
};

static GET: Operation = Operation {
    id: "getAlert",
    summary: "Get an alert rule",
    problems: &[&[Code::AlertNotFound]],
    ..Operation::get("/v1/alerts/{name}")
};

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

static PATCH: Operation = Operation {
    id: "patchAlert",
    summary: "Update an alert rule",
    description: merge_patch::DESCRIPTION,
    scope: Some(Scope::Operate),
    problems: &[&[
        Code::AlertNotFound,
        Code::UnknownChannel,
        Code::NameTaken,
        Code::Unknown,
    ]],
    examples: &[r#"{"when":{"no_success_for":"26h"}}"#],
    ..Operation::patch("/v1/alerts/{name}")
};

static DELETE: Operation = Operation {
    id: "deleteAlert",
    summary: "Delete an alert rule",
    scope: Some(Scope::Operate),
    problems: &[&[Code::AlertNotFound, Code::Unknown]],
    ..Operation::delete("/v1/alerts/{name}")
};

static MESSAGES: Operation = Operation {
    id: "listAlertMessages",
    summary: "List an alert rule's latest messages",
    problems: &[READS, &[Code::AlertNotFound]],
    ..Operation::get("/v1/alerts/{name}/messages")
};

/// Lists the latest messages of an alert rule, newest first.
async fn messages(
    State(api): Shared,
    Path(Name(name, _)): Path<Name<Rule>>,
    caller: ResourceCaller,
) -> Result<Json<AlertMessageList>, ApiError> {
    let request = ResourceRequest::for_read(api, caller, name).await?;
    // An unknown rule is an error, and not an empty list.
    request.stored_resource::<Rule>()?;
    let redaction = Redaction::for_caller(&request.caller);

    let mut stored = read_stored_messages(&request).await?;
    stored.sort_by_key(|entry| Reverse(entry.message.created_ms));

    let messages = stored.into_iter().map(|entry| show_message(entry, redaction)).collect();
    Ok(Json(AlertMessageList { messages }))
}

/// Reads the stored messages of the alert rule that `request` names.
async fn read_stored_messages(request: &ResourceRequest) -> Result<Vec<KeptMessage>, ApiError> {
    let namespace = request.caller.namespace.as_str();
    let reading = request.api.alerts.messages(namespace, &request.name);
    let Some(result) = within(request.timeout(), reading).await else {
        return Err(timed_out(request.timeout(), "could not read the messages", "retry"));
    };

    let id_field_in_errors = "name";
    result.map_err(|failed| read_error(failed, id_field_in_errors))
}

/// The texts in an alert rule's messages that a caller may not see.
#[derive(Clone, Copy)]
struct Redaction {
    /// Hides what the receivers of callbacks and the services behind channels have responded.
    hides_responses: bool,
    /// Hides the notices that were written while the rule covered the cluster, even if a team has replaced it since.
    hides_operators_notices: bool,
}

impl Redaction {
    fn for_caller(caller: &ResourceCaller) -> Self {
        Self {
            // A caller who may not see the secrets in URLs may not see the responses from those URLs either.
            hides_responses: caller.visibility == UrlVisibility::Masked,
            // A token for one namespace may not read about the cluster's problems, even in its own rules.
            hides_operators_notices: caller.is_limited_to_one_namespace(),
        }
    }
}

/// Converts a stored alert message for the API's response, without the texts that `redaction` hides.
fn show_message(mut stored: KeptMessage, redaction: Redaction) -> ListedMessage {
    redact(&mut stored, redaction);

    let origin_for_links = None;
    ListedMessage {
        channel: stored.channel,
        sent_at: stored.sent_ms.map(Timestamp::from_millis),
        error: stored.failure,
        message: notification(&stored.message, origin_for_links),
    }
}

/// Removes the texts that the caller may not see from a stored alert message.
fn redact(stored: &mut KeptMessage, redaction: Redaction) {
    if redaction.hides_operators_notices {
        stored.message.redact_for_team();
    }
    // A notice quotes responses too, and its text is the excerpt of a sample.
    if redaction.hides_responses {
        for event in &mut stored.message.events.samples {
            event.excerpt.clear();
        }
    }

    // If the message could not be sent, the error ends with the reply of the chat or mail service.
    if redaction.hides_responses
        && let Some(error) = &mut stored.failure
    {
        *error = without_reply(error).to_owned();
    }
}

/// Keeps a rule from reporting the cluster's problems, for a caller whose token is limited to one namespace. Fails if
/// the rule asks for them explicitly.
fn exclude_cluster_alerts(rule: &mut Rule, request: &ResourceRequest) -> Result<(), Invalid> {
    if rule.cluster == Some(true) {
        return Err(malformed("`when.cluster` needs a token for all namespaces"));
    }
    if rule.ignores_tasks() {
        return Err(malformed("`when.ignore` needs a token for all namespaces"));
    }

    // A rule in the namespace `default` covers the cluster implicitly, or may after an operator's edit. The option
    // `OfTeam` turns that off.
    if request.caller.namespace.as_str() == DEFAULT {
        rule.is_of_team = true;
    }
    Ok(())
}

/// Whether `rule` replaces a team's rule, and still sends to one of its channels. An operator's edit must not make such a
/// rule cover the cluster by default.
fn keeps_channel_of_teams_rule(rule: &Rule, request: &ResourceRequest) -> bool {
    request
        .stored_resource::<Rule>()
        .is_ok_and(|stored| stored.is_of_team && stored.channels.iter().any(|name| rule.channels.contains(name)))
}

/// Keeps a team's rule from covering the cluster after an update, whoever sends it.
fn keep_cluster_excluded(rule: &mut Rule, old: &Rule) -> Result<(), Invalid> {
    if old.is_of_team {
        if rule.cluster == Some(true) {
            return Err(malformed(
                "`when.cluster` cannot be added to a team's rule: create a rule of your own",
            ));
        }
        rule.is_of_team = true;
    }
    Ok(())
}

/// Refuses a rule that newly asks for the cluster's problems, if none of its channels would get them.
fn refuse_cluster_without_incidents(rule: &Rule, request: &ResourceRequest) -> Result<(), Invalid> {
    let directory = &request.directory;
    let namespace = request.caller.namespace.as_str();
    let is_mute = |rule: &Rule| rule.cluster == Some(true) && !has_incident_channel(directory, namespace, rule);
    // An unknown channel has an error of its own.
    let has_known_channel =
        (directory.channels_of(namespace)).any(|(name, _)| rule.channels.iter().any(|own| own == name));

    if has_known_channel && is_mute(rule) && !request.stored_resource::<Rule>().is_ok_and(is_mute) {
        return Err(malformed(NO_INCIDENT_CHANNEL));
    }
    Ok(())
}

/// Refuses a patch that removes a rule's last condition but leaves an option, because the default conditions would then
/// apply.
fn refuse_options_without_condition(when: Option<AlertConditions>) -> Result<(), Invalid> {
    let Some(mut conditions) = when else { return Ok(()) };
    conditions.cluster = None;
    conditions.incidents = None;
    conditions.fallback = false;

    if when != Some(conditions) && conditions == AlertConditions::default() {
        return Err(malformed(
            "`when` must have at least one condition besides `cluster`, `incidents` and `fallback`",
        ));
    }
    Ok(())
}

impl ApiResource for Rule {
    const NAME: &'static str = "The alert rule's name: 1 to 64 letters, digits and `._:-`.";
    const EXAMPLE: &'static str = "billing-failures";
    const NOT_FOUND: Code = Code::AlertNotFound;
    type Response = Alert;

    fn to_response(&self, _: &ResourceRequest, name: &str, owner: Option<String>) -> Alert {
        let mut alert = Alert::default();
        name.clone_into(&mut alert.name);
        alert.definition = self.show();
        alert.created_at = Timestamp::from_millis(self.created_ms);
        alert.owner = owner;
        alert
    }

    fn notes_of(response: &mut Alert) -> &mut Vec<String> {
        &mut response.notes
    }

    /// Validates a rule's definition, and converts it to the stored form.
    fn from_definition(request: &ResourceRequest, given: AlertDefinition) -> Result<Self, Invalid> {
        if request.is_patch && request.stored_resource::<Self>().is_ok_and(|old| !old.ignores_tasks()) {
            refuse_options_without_condition(given.when)?;
        }
        let mut rule = Self::read(given, request.api.clock.wall_ms())?;
        // A replica of the previous release would store the rule without this mark, and so differ from the others.
        if rule.when.states_default_overdue()
            && request.api.cluster.release() < xcron_core::release::STATED_OVERDUE_SINCE
        {
            rule.when.overdue = None;
        }

        // Only a token for all namespaces may see details of the cluster's nodes. For other callers, refuse a rule that
        // asks for cluster alerts, and turn them off where they are only implied.
        if request.caller.is_limited_to_one_namespace() {
            exclude_cluster_alerts(&mut rule, request)?;
        } else if rule.cluster.is_none() && keeps_channel_of_teams_rule(&rule, request) {
            rule.is_of_team = true;
        }
        if request.is_patch
            && let Ok(old) = request.stored_resource()
        {
            keep_cluster_excluded(&mut rule, old)?;
        } else if let Ok(old) = request.stored_resource::<Self>() {
            refuse_condition_in_place_of_failures(&rule, &old.when)?;
        }

        refuse_cluster_without_incidents(&rule, request)?;
        Ok(rule)
    }

    fn own_notes(&self, request: &ResourceRequest) -> Vec<String> {
        let namespace = request.caller.namespace.as_str();
        let covered_cluster = request
            .stored_resource::<Self>()
            .is_ok_and(|old| old.covers_cluster(namespace));
        if covered_cluster && !self.covers_cluster(namespace) {
            return vec!["After this write, the rule no longer reports the cluster's problems.".to_owned()];
        }
        Vec::new()
    }

    async fn after_write(&self, request: &ResourceRequest, response: &mut Alert) -> Result<(), ApiError> {
        fallback_rule::delete_if_replaced(request, self).await?;
        response.unconfirmed_groups = request.spread_alert_rules().await?;
        Ok(())
    }

    async fn delete(request: &ResourceRequest) -> Result<Vec<u16>, ApiError> {
        request.edit(Self::remove(request.resource_key())).await?;
        request.spread_alert_rules().await
    }
}
