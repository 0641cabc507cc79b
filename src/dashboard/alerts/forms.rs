//! `/alerts/channel` and `/alerts/rule`: the forms that create a channel or an alert rule, or change the one named by
//! the parameter `edit`.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use serde_json::Value;

use crate::definition::DefinitionText;
use crate::error::PageError;
use crate::fields::with_parameter;
use crate::form::{Edits, Field, Form, Kind, Section};
use crate::names::require_unused_name;
use crate::saved;
use crate::visit::{PageResult, Visit};
use xcron_types::alerts::{Alert, AlertDefinition, ChannelDefinition, ChannelKind};
use xcron_types::language::Phrase;
use xcron_types::problem::Code;

#[derive(Template)]
#[template(path = "alert_form.html")]
struct AlertForm<'a> {
    v: &'a Visit,
    title: Phrase<'a>,
    form: Form,
}

pub(crate) fn service(visit: &Visit, kind: ChannelKind) -> Phrase<'static> {
    match kind {
        ChannelKind::Slack => visit.t("Slack"),
        ChannelKind::Dingtalk => visit.t("DingTalk"),
        ChannelKind::Feishu => visit.t("Feishu or Lark"),
        ChannelKind::Wecom => visit.t("WeCom"),
        ChannelKind::Webhook => visit.t("Webhook"),
        ChannelKind::Email => visit.t("Email"),
        ChannelKind::Pagerduty => visit.t("PagerDuty"),
        ChannelKind::Teams => visit.t("Microsoft Teams"),
        ChannelKind::Discord => visit.t("Discord"),
    }
}

/// Builds the form fields of an alert channel, labelled in the visitor's language. The selected service decides which
/// of them are shown.
fn channel_fields(visit: &Visit) -> Vec<Field> {
    let mut service_choice = Field::new("kind", Kind::ControllingChoice, visit.t("Service"));
    for (name, kind) in ChannelKind::ALL {
        service_choice = service_choice.option(name, service(visit, kind));
    }
    let url_help = visit.t("The webhook URL from the service. For email, the server, such as smtp://mail.example:587. For PagerDuty, https://events.pagerduty.com/v2/enqueue. *** keeps a stored secret.");

    vec![
        service_choice,
        Field::new("url", Kind::Text, visit.t("URL")).wide().help(url_help),
        // `secret` holds the secret itself, whereas `sign_with` holds only the name of one.
        Field::new(
            "secret",
            Kind::Text,
            visit.t("The robot’s signing secret, or PagerDuty’s integration key"),
        )
        .only_if_selected("dingtalk feishu pagerduty"),
        Field::new("sign_with", Kind::Text, visit.t("Signing secret"))
            .help(visit.t("Its name, such as billing."))
            .only_if_selected("webhook"),
        Field::new("from", Kind::Text, visit.t("Sender"))
            .example("xcron@example.com")
            .only_if_selected("email"),
        Field::new("to", Kind::List, visit.t("Recipients"))
            .example("ops@example.com")
            .only_if_selected("email"),
        Field::new("username", Kind::Text, visit.t("User name")).only_if_selected("email"),
        Field::new("password", Kind::Text, visit.t("Password")).only_if_selected("email"),
        // The API expects a boolean. `Kind::Json` sends the option's value without quotes.
        Field::new("starttls", Kind::Json, visit.t("STARTTLS"))
            .default_option("true", visit.t("Required"))
            .option("false", visit.t("Off: send unencrypted"))
            .only_if_selected("email"),
    ]
}

/// Prepends a name field to `fields`, unless an existing item is being edited. The name is not part of the JSON
/// definition.
fn with_name_field(visit: &Visit, field: &'static str, mut fields: Vec<Field>) -> Vec<Field> {
    if visit.fields.given("edit").is_none() || field != "name" {
        fields.insert(
            0,
            Field::new(field, Kind::Text, visit.t("Name"))
                .omit_from_json()
                .help(visit.t("Letters, digits and ._:-")),
        );
    }
    fields
}

/// Builds the empty alert rule form. `channels` names the channels that the rule can send to. If there are
/// none, the form has no field for choosing them.
fn rule_form(visit: &Visit, channels: &[String]) -> Form {
    let watched_tasks = vec![
        Field::new("tasks", Kind::List, visit.t("Task IDs"))
            .json_path("match.tasks")
            .wide()
            .help(visit.t("Separated by commas. Without IDs or labels, the rule watches all tasks.")),
        Field::new("labels", Kind::Pairs('='), visit.t("Or tasks with these labels"))
            .json_path("match.labels")
            .example("team=billing"),
    ];

    let mut rule_fields = with_name_field(visit, "name", watched_tasks);
    rule_fields.push(Field::new("digest", Kind::Text, visit.t("At most one message every")).example("1m"));

    let mut sections = vec![
        Section::new(visit.t("Rule"), rule_fields),
        Section::new(visit.t("Alert when"), condition_fields(visit)),
    ];
    if !channels.is_empty() {
        let choices =
            Field::new("channels", Kind::Choices, visit.t("Channels")).options(channels.iter().map(String::as_str));
        sections.push(Section::new(visit.t("Send to"), vec![choices]));
    }
    Form(sections)
}

/// Builds the form fields for the conditions under which a rule alerts.
fn condition_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("failed", Kind::Number, visit.t("This many runs fail in a row"))
            .json_path("when.failed.after")
            .help(visit.t("Leave it empty to ignore failures.")),
        Field::new("late", Kind::Text, visit.t("A run is later than"))
            .json_path("when.late")
            .example("5m"),
        Field::new("longer", Kind::Text, visit.t("A run takes longer than"))
            .json_path("when.running_longer_than")
            .example("1h"),
        Field::new("no_success", Kind::Text, visit.t("There is no success for"))
            .json_path("when.no_success_for")
            .example("26h"),
        overdue_field(visit),
        Field::new("lost", Kind::Flag, visit.t("A run is lost")).json_path("when.lost"),
        Field::new("skipped", Kind::Flag, visit.t("A run is skipped")).json_path("when.skipped"),
        cluster_problem_field(visit),
        incidents_field(visit),
        Field::new(
            "fallback",
            Kind::Flag,
            visit.t("Only if no other rule reports it there"),
        )
        .json_path("when.fallback"),
    ]
}

/// Builds the drop-down list for whether a rule alerts on overdue work. By default it does if it alerts on failures.
fn overdue_field(visit: &Visit) -> Field {
    let default_behaviour = visit.t("If failures are reported");
    Field::new("overdue", Kind::Choice, visit.t("Work is overdue"))
        .json_path("when.overdue")
        .unset_option(default_behaviour)
        .always_and_never_options(visit)
}

/// Builds the drop-down list for whether a rule alerts on problems of the cluster. By default, only an operator's rule
/// for all tasks in the namespace `default` does.
fn cluster_problem_field(visit: &Visit) -> Field {
    let default_behaviour = visit.t("If this is an operator's rule for all tasks of default");
    Field::new("cluster", Kind::Choice, visit.t("The cluster has a problem"))
        .json_path("when.cluster")
        .unset_option(default_behaviour)
        .always_and_never_options(visit)
}

/// Builds the drop-down list for whether a rule combines related events into incidents. By default it does for chats
/// and mail, but not for webhooks.
fn incidents_field(visit: &Visit) -> Field {
    let default_behaviour = visit.t("For chats and mail");
    Field::new("incidents", Kind::Choice, visit.t("Combine events into incidents"))
        .json_path("when.incidents")
        .unset_option(default_behaviour)
        .always_and_never_options(visit)
}

fn show(visit: &Visit, new: Phrase<'_>, mut form: Form) -> axum::response::Response {
    form.mark_error(visit);
    let title = visit
        .fields
        .given("edit")
        .map_or(new, |name| visit.t("Edit {}").with(name));
    visit.show(title.clone(), &AlertForm { v: visit, title, form })
}

fn channel_form(visit: &Visit, name: &'static str) -> Form {
    Form(vec![Section::new(
        visit.t("Channel"),
        with_name_field(visit, name, channel_fields(visit)),
    )])
}

async fn channel_edits(visit: &Visit, name: &str) -> Result<Edits, PageError> {
    let stored = visit.in_namespace(visit.api.get_channel(name)).await?.definition;
    let mut form = channel_form(visit, "name");
    form.fill_from(&stored, &visit.times);

    let mut edits = Edits::new(visit, form)?;
    // The patch must also remove the defaults that the form omits, because another service may refuse them.
    edits.before = DefinitionText::of(&stored);
    Ok(edits)
}

pub(crate) async fn channel(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    let empty = channel_form(&visit, "name");
    let edits = match visit.fields.given("edit") {
        Some(name) => Edits::or_input(&visit, channel_edits(&visit, name).await, empty)?,
        None => Edits::without_stored(&visit, empty),
    };
    Ok(show(&visit, visit.t("New channel"), edits.form))
}

async fn channel_names(visit: &Visit) -> Result<Vec<String>, PageError> {
    let channels = visit.in_namespace(visit.api.list_channels()).await?.channels;
    Ok(channels.into_iter().map(|channel| channel.name).collect())
}

/// Creates the channel that the submitted form describes, and returns the API's notes.
async fn create_channel(visit: &Visit, name: &str) -> Result<Vec<String>, PageError> {
    let json = Edits::without_stored(visit, channel_form(visit, "name")).patch(visit)?;

    // The form's JSON replaces this body, so that the API validates the input and words the errors.
    let placeholder = ChannelDefinition::new(ChannelKind::Webhook, "");
    let request = visit.api.put_channel(name, &placeholder).json(json);
    Ok(visit.in_namespace(request).await?.notes)
}

pub(crate) async fn save_channel(visit: Arc<Visit>) -> PageResult {
    let notes = if let Some(name) = visit.fields.given("edit") {
        let edits = channel_edits(&visit, name).await?;
        let request = visit.api.update_channel(name, &Value::Null).json(edits.patch(&visit)?);
        edits.form.publish_labels(&visit);
        visit.in_namespace(request).await?.notes
    } else {
        let name = require_unused_name(&visit, "name", channel_names(&visit).await?)?;
        create_channel(&visit, name).await?
    };
    Ok(saved::respond(&visit, &notes, "/alerts?done=edit"))
}

/// Shows the alert rule form. If the namespace has no channel yet, the form also has the fields to create one.
pub(crate) async fn rule(visit: Arc<Visit>) -> PageResult {
    let watched_task = task_to_alert_on(&visit);
    if let Some(task) = watched_task
        && let Some(rule) = rule_watching(&visit, task).await
    {
        return Ok(visit.redirect_to(with_parameter("/alerts/rule", "edit", rule)));
    }

    let channels = channel_names(&visit).await?;
    let mut form = match visit.fields.given("edit") {
        Some(name) => {
            let edits = rule_edits(&visit, name, &channels).await;
            Edits::or_input(&visit, edits, rule_form(&visit, &channels))?.form
        }
        None => new_rule_form(&visit, &channels),
    };

    if let Some(task) = watched_task {
        ask_only_for_channel(&mut form);
        return Ok(show(&visit, visit.t("Alert me about {}").with(task), form));
    }
    // `show` uses this title only for a new rule, and "Edit …" for an existing one.
    Ok(show(&visit, visit.t("New alert rule"), form))
}

fn new_rule_form(visit: &Visit, channels: &[String]) -> Form {
    let mut form = rule_form(visit, channels);
    if channels.is_empty() {
        // The new channel's name goes into the field `channel`, because `name` holds the rule's name.
        form.append(channel_form(visit, "channel"));
    }
    form.read_input(visit);

    if !visit.is_post {
        // By default, a new rule alerts on the first failed run, and on lost runs.
        form.set_if_empty("failed", "1");
        form.set_if_empty("lost", "true");
        form.set_if_empty("channel", "ops");
    }
    if let [only_channel] = channels {
        form.set_if_empty("channels", only_channel);
    }
    form
}

/// The task whose button "Alert me" has led to the form. `None` after a submission, so that no error is folded away.
fn task_to_alert_on(visit: &Visit) -> Option<&str> {
    if visit.is_post || visit.fields.given("edit").is_some() || visit.fields.given("name").is_none() {
        return None;
    }
    visit.fields.given("tasks")
}

/// The name that the form would give its rule, if a rule with that name already watches `task`.
async fn rule_watching<'v>(visit: &'v Visit, task: &str) -> Option<&'v str> {
    let name = visit.fields.given("name")?;
    let rule = visit.in_namespace(visit.api.get_alert(name)).await.ok()?;
    let watched_tasks = rule.definition.matches.tasks?;
    watched_tasks.iter().any(|id| id == task).then_some(name)
}

/// Moves the form's last section to the top, and collapses the others. That section chooses a channel, or describes a
/// new one.
fn ask_only_for_channel(Form(sections): &mut Form) {
    sections.rotate_right(1);
    for section in &mut sections[1..] {
        section.collapse();
    }
}

async fn rule_edits(visit: &Visit, name: &str, channels: &[String]) -> Result<Edits, PageError> {
    // The API spells out a rule's defaults, so the form shows every condition that holds.
    let stored = visit.in_namespace(visit.api.get_alert(name)).await?.definition;
    let mut form = rule_form(visit, channels);
    form.fill_from(&stored, &visit.times);
    Edits::new(visit, form)
}

pub(crate) async fn save_rule(visit: Arc<Visit>) -> PageResult {
    let saved_rule = match visit.fields.given("edit") {
        Some(name) => update_rule(&visit, name).await?,
        None => create_rule(&visit).await?,
    };

    let next_page = page_after_saving(&visit, &saved_rule).await;
    Ok(saved::respond(&visit, &saved_rule.notes, next_page))
}

async fn update_rule(visit: &Visit, name: &str) -> Result<Alert, PageError> {
    let edits = rule_edits(visit, name, &channel_names(visit).await?).await?;
    let patch = edits.patch(visit)?;
    require_condition_and_channel(visit, &edits.form)?;

    edits.form.publish_labels(visit);
    let request = visit.api.update_alert(name, &Value::Null).json(patch);
    Ok(visit.in_namespace(request).await?)
}

/// Creates the submitted rule, together with its channel if the form describes one.
async fn create_rule(visit: &Visit) -> Result<Alert, PageError> {
    let rules = visit.in_namespace(visit.api.list_alerts()).await?.alerts;
    let name = require_unused_name(visit, "name", rules.into_iter().map(|rule| rule.name))?;

    // `kind` is the service of a new channel.
    let new_channel = match visit.fields.given("kind") {
        Some(_) => Some(require_unused_name(visit, "channel", channel_names(visit).await?)?),
        None => None,
    };

    // Any channel's name makes the form have the field `channels`.
    let mut form = rule_form(visit, &[String::new()]);
    form.read_input(visit);
    form.set_if_empty("channels", new_channel.unwrap_or_default());
    require_condition_and_channel(visit, &form)?;

    // The client requires a typed body. Replace it with the form's raw JSON, so that the API validates the input.
    let request = visit.api.put_alert(name, &AlertDefinition::default());
    let request = visit.in_namespace(request.json(form.to_json(visit)?));
    let Some(channel) = new_channel else {
        return Ok(request.await?);
    };

    // A rule that is refused must leave no channel behind. The dry run finds the errors that do not depend on that.
    match request.clone().param("dry_run", true).await {
        Err(error) if error.code() != Some(&Code::UnknownChannel) => return Err(error.into()),
        _ => create_channel(visit, channel).await?,
    };
    let created = request.await.map_err(PageError::from);
    if created.as_ref().is_err_and(|error| error.status.is_client_error()) {
        // If this fails too, the form returns with the channel among its choices.
        let _ = visit.in_namespace(visit.api.delete_channel(channel)).await;
    }
    created
}

/// Refuses a rule without a condition on runs, to which the API would give its default conditions.
fn require_condition_and_channel(visit: &Visit, form: &Form) -> Result<(), PageError> {
    let conditions = ["failed", "late", "longer", "no_success", "lost", "skipped"];
    if conditions.iter().all(|name| form.get(name).is_empty()) && form.get("overdue") != "true" {
        let detail =
            visit.t("Choose at least one condition on runs. The cluster's problems can only be reported in addition.");
        return Err(PageError::bad_request(detail).about("failed"));
    }

    if form.get("channels").is_empty() {
        return Err(PageError::bad_request(visit.t("Choose at least one channel.")).about("channels"));
    }
    Ok(())
}

/// Returns the path of the page to show after saving `rule`. Its query parameter `done` selects the page's message.
async fn page_after_saving(visit: &Visit, rule: &Alert) -> &'static str {
    let watched_tasks = rule.definition.matches.tasks.as_deref().unwrap_or_default();
    if is_any_task_missing(visit, watched_tasks).await {
        // This is only a warning, because a rule may be created before its task.
        "/alerts?done=unmatched"
    } else if rule.unconfirmed_groups.is_empty() {
        "/alerts?done=edit"
    } else {
        // Some Raft groups have not confirmed the change yet.
        "/alerts?done=partly"
    }
}

/// Whether the API responds with 404 for any of these tasks. Other errors are ignored.
async fn is_any_task_missing(visit: &Visit, task_ids: &[String]) -> bool {
    for id in task_ids {
        let task = visit.in_namespace(visit.api.tasks().get(id)).await;
        if task.is_err_and(|error| error.status() == Some(StatusCode::NOT_FOUND)) {
            return true;
        }
    }
    false
}
