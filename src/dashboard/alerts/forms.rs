//! `/alerts/channel` and `/alerts/rule`: the forms that create a channel or an alert rule, or change the one named by
//! the parameter `edit`.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;

use crate::error::PageError;
use crate::form::{Field, Form, Kind, Section};
use crate::visit::{PageResult, Visit};
use xcron_types::alerts::{AlertDefinition, ChannelDefinition, ChannelKind};
use xcron_types::language::Phrase;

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
    }
}

/// The fields of a channel. The selected service decides which of them are shown.
fn channel_fields(visit: &Visit) -> Vec<Field> {
    let mut service_choice = Field::new("kind", "kind", Kind::Switch, visit.t("Service"));
    for (name, kind) in ChannelKind::ALL {
        service_choice = service_choice.option(name, service(visit, kind));
    }
    let url_help = visit.t("The webhook URL from the service. For email, the server, such as smtp://mail.example:587. *** keeps a stored secret.");

    vec![
        service_choice,
        Field::new("url", "url", Kind::Text, visit.t("URL"))
            .wide()
            .help(url_help),
        Field::new("secret", "secret", Kind::Text, visit.t("The robot’s signing secret"))
            .only_if_selected("dingtalk feishu"),
        Field::new("sign_with", "sign_with", Kind::Text, visit.t("Signing secret"))
            .help(visit.t("Its name, such as billing."))
            .only_if_selected("webhook"),
        Field::new("from", "from", Kind::Text, visit.t("Sender"))
            .example("xcron@example.com")
            .only_if_selected("email"),
        Field::new("to", "to", Kind::List, visit.t("Recipients"))
            .example("ops@example.com")
            .only_if_selected("email"),
        Field::new("username", "username", Kind::Text, visit.t("User name")).only_if_selected("email"),
        Field::new("password", "password", Kind::Text, visit.t("Password")).only_if_selected("email"),
        Field::new("starttls", "starttls", Kind::Json, visit.t("STARTTLS"))
            .example("true")
            .option("", visit.t("Required"))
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
            Field::new(field, "", Kind::Text, visit.t("Name")).help(visit.t("Letters, digits and ._:-")),
        );
    }
    fields
}

/// A choice between always, never, and the default that `by_default` describes.
fn switch(
    visit: &Visit,
    name: &'static str,
    path: &'static str,
    label: Phrase<'static>,
    by_default: Phrase<'static>,
) -> Field {
    Field::new(name, path, Kind::Choice, label)
        .option("", by_default)
        .option("true", visit.t("Always"))
        .option("false", visit.t("Never"))
}

/// The sections of the rule form. `channels` are the names to offer as destinations.
fn rule_sections(visit: &Visit, channels: &[&str]) -> Vec<Section> {
    let watched_tasks = vec![
        Field::new("tasks", "match.tasks", Kind::List, visit.t("Task IDs"))
            .wide()
            .help(visit.t("Separated by commas. Without IDs or labels, the rule watches all tasks.")),
        Field::new(
            "labels",
            "match.labels",
            Kind::Pairs('='),
            visit.t("Or tasks with these labels"),
        )
        .example("team=billing"),
    ];

    let mut delivery = Vec::new();
    if !channels.is_empty() {
        let choices = Field::new("channels", "channels", Kind::Choices, visit.t("Channels"));
        delivery.push(choices.options(channels.iter().copied()));
    }
    delivery.push(Field::new("digest", "digest", Kind::Text, visit.t("At most one message every")).example("1m"));

    vec![
        Section::new(visit.t("Rule"), with_name_field(visit, "name", watched_tasks)),
        Section::new(visit.t("Alert when"), condition_fields(visit)),
        Section::new(visit.t("Send to"), delivery),
    ]
}

/// The fields for the conditions under which a rule alerts.
fn condition_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new(
            "failed",
            "when.failed.after",
            Kind::Number,
            visit.t("This many runs fail in a row"),
        )
        .help(visit.t("Leave it empty to ignore failures.")),
        Field::new("late", "when.late", Kind::Text, visit.t("A run is later than")).example("5m"),
        Field::new(
            "longer",
            "when.running_longer_than",
            Kind::Text,
            visit.t("A run takes longer than"),
        )
        .example("1h"),
        Field::new(
            "no_success",
            "when.no_success_for",
            Kind::Text,
            visit.t("There is no success for"),
        )
        .example("26h"),
        switch(
            visit,
            "overdue",
            "when.overdue",
            visit.t("Work is overdue"),
            visit.t("If failures are reported"),
        ),
        Field::new("lost", "when.lost", Kind::Flag, visit.t("A run is lost")),
        Field::new("skipped", "when.skipped", Kind::Flag, visit.t("A run is skipped")),
        switch(
            visit,
            "cluster",
            "when.cluster",
            visit.t("The cluster has a problem"),
            visit.t("If this is an operator's rule for all tasks of default"),
        ),
        switch(
            visit,
            "incidents",
            "when.incidents",
            visit.t("Combine events into incidents"),
            visit.t("For chats and mail"),
        ),
    ]
}

fn show(visit: &Visit, new: Phrase<'_>, form: Form) -> axum::response::Response {
    let title = visit
        .fields
        .given("edit")
        .map_or(new, |name| visit.t("Edit {}").with(name));
    visit.show(title.clone(), &AlertForm { v: visit, title, form })
}

fn channel_form(visit: &Visit, name: &'static str) -> Form {
    let mut form = Form(vec![Section::new(
        visit.t("Channel"),
        with_name_field(visit, name, channel_fields(visit)),
    )]);
    form.read(visit);
    form
}

pub(crate) async fn channel(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    let mut form = channel_form(&visit, "name");
    if !visit.is_post
        && let Some(name) = visit.fields.given("edit")
    {
        let stored = visit.scoped(visit.api.get_channel(name)).await?.definition;
        let json = serde_json::to_string(&stored).expect("plain structs always encode");
        form.fill(&json, &visit.times);
    }
    Ok(show(&visit, visit.t("New channel"), form))
}

/// Returns the name typed into `field`. Fails if it is empty or in `taken`, because saving would overwrite the existing
/// item.
fn free_name<'v>(visit: &'v Visit, field: &str, mut taken: impl Iterator<Item = String>) -> Result<&'v str, PageError> {
    let name = visit
        .fields
        .given(field)
        .ok_or_else(|| PageError::bad_request(visit.t("A name is required.")))?;
    if taken.any(|other| other == name) {
        return Err(PageError::new(
            StatusCode::CONFLICT,
            visit.t("The name {} is already taken.").with(name),
        ));
    }
    Ok(name)
}

async fn channel_names(visit: &Visit) -> Result<Vec<String>, PageError> {
    let channels = visit.scoped(visit.api.list_channels()).await?.channels;
    Ok(channels.into_iter().map(|channel| channel.name).collect())
}

async fn put_channel(visit: &Visit, name: &str) -> Result<(), PageError> {
    let json = channel_form(visit, "name").json(visit, |_| true)?;

    // The form's JSON replaces this body, so that the API validates the input and words the errors.
    let placeholder = ChannelDefinition::new(ChannelKind::Webhook, "");
    visit
        .scoped(visit.api.put_channel(name, &placeholder).json(json))
        .await?;
    Ok(())
}

pub(crate) async fn save_channel(visit: Arc<Visit>) -> PageResult {
    let name = match visit.fields.given("edit") {
        Some(name) => name,
        None => free_name(&visit, "name", channel_names(&visit).await?.into_iter())?,
    };
    put_channel(&visit, name).await?;
    Ok(visit.go("/alerts?done=edit"))
}

/// Shows the alert rule form. If the namespace has no channel yet, the form also has the fields to create one.
pub(crate) async fn rule(visit: Arc<Visit>) -> PageResult {
    let channels = channel_names(&visit).await?;
    let choices: Vec<&str> = channels.iter().map(String::as_str).collect();

    let mut form = Form(rule_sections(&visit, &choices));
    form.read(&visit);
    if !visit.is_post {
        prefill_rule(&visit, &mut form).await?;
    }

    // Without a channel, append the fields for a new one, named "ops" by default. Preselect a sole channel.
    match &channels[..] {
        [] => {
            form.0.extend(channel_form(&visit, "channel").0);
            form.suggest("channel", "ops");
        }
        [only] => form.suggest("channels", only),
        _ => {}
    }
    Ok(show(&visit, visit.t("New alert rule"), form))
}

/// Fills the form from the rule that is being edited, or else with the defaults for a new rule.
async fn prefill_rule(visit: &Visit, form: &mut Form) -> Result<(), PageError> {
    // By default, a new rule alerts on the first failed run, and on lost runs.
    let Some(name) = visit.fields.given("edit") else {
        form.suggest("failed", "1");
        form.suggest("lost", "on");
        return Ok(());
    };

    let stored = visit.scoped(visit.api.get_alert_rule(name)).await?.definition;
    let json = serde_json::to_string(&stored).expect("plain structs always encode");
    form.fill(&json, &visit.times);

    // A stored rule may omit the default threshold, but an empty field would turn these alerts off.
    if stored.when.is_none_or(|when| when.failed.is_some()) {
        form.suggest("failed", "1");
    }
    Ok(())
}

/// Stores the submitted rule. If the form also describes a new channel, creates that first.
pub(crate) async fn save_rule(visit: Arc<Visit>) -> PageResult {
    let name = if let Some(name) = visit.fields.given("edit") {
        name
    } else {
        let rules = visit.scoped(visit.api.list_alert_rules()).await?.alerts;
        free_name(&visit, "name", rules.into_iter().map(|rule| rule.name))?
    };

    // Any non-empty list of channels adds their field. Its options do not matter for reading the input.
    let mut form = Form(rule_sections(&visit, &[""]));
    form.read(&visit);
    let conditions = form.json(&visit, |path| path.starts_with("when."))?;
    if conditions == "{}" {
        return Err(PageError::bad_request(visit.t("Choose at least one condition.")));
    }

    let has_new_channel = visit.fields.given("kind").is_some();
    if has_new_channel {
        let channel = free_name(&visit, "channel", channel_names(&visit).await?.into_iter())?;
        put_channel(&visit, channel).await?;
        form.suggest("channels", channel);
    }
    if form.get("channels").is_empty() {
        return Err(PageError::bad_request(visit.t("Choose at least one channel.")));
    }

    let json = form.json(&visit, |_| true)?;
    let request = visit.api.put_alert(name, &AlertDefinition::default()).json(json);
    let saved = visit.scoped(request).await?;

    // An unknown task id only causes a warning, because a rule may be created before its task.
    for id in saved.definition.matches.tasks.iter().flatten() {
        let task = visit.scoped(visit.api.tasks().get(id)).await;
        if task.is_err_and(|error| error.status() == Some(StatusCode::NOT_FOUND)) {
            return Ok(visit.go("/alerts?done=unmatched"));
        }
    }

    // `done` selects the success message. "partly" means that some Raft groups have not confirmed the change yet.
    if saved.unconfirmed_groups.is_empty() {
        Ok(visit.go("/alerts?done=edit"))
    } else {
        Ok(visit.go("/alerts?done=partly"))
    }
}
