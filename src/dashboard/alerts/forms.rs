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

pub(crate) fn service(v: &Visit, kind: ChannelKind) -> Phrase<'static> {
    match kind {
        ChannelKind::Slack => v.t("Slack"),
        ChannelKind::Dingtalk => v.t("DingTalk"),
        ChannelKind::Feishu => v.t("Feishu or Lark"),
        ChannelKind::Wecom => v.t("WeCom"),
        ChannelKind::Webhook => v.t("Webhook"),
        ChannelKind::Email => v.t("Email"),
    }
}

/// The fields of a channel. The selected service decides which of them are shown.
fn channel_fields(v: &Visit) -> Vec<Field> {
    let mut service_choice = Field::new("kind", "kind", Kind::Switch, v.t("Service"));
    for (name, kind) in ChannelKind::ALL {
        service_choice = service_choice.option(name, service(v, kind));
    }
    let url_help = v.t("The webhook URL from the service. For email, the server, such as smtp://mail.example:587. *** keeps a stored secret.");

    vec![
        service_choice,
        Field::new("url", "url", Kind::Text, v.t("URL")).wide().help(url_help),
        Field::new("secret", "secret", Kind::Text, v.t("The robot’s signing secret")).only("dingtalk feishu"),
        Field::new("sign_with", "sign_with", Kind::Text, v.t("Signing secret"))
            .help(v.t("Its name, such as billing."))
            .only("webhook"),
        Field::new("from", "from", Kind::Text, v.t("Sender"))
            .example("xcron@example.com")
            .only("email"),
        Field::new("to", "to", Kind::List, v.t("Recipients"))
            .example("ops@example.com")
            .only("email"),
        Field::new("username", "username", Kind::Text, v.t("User name")).only("email"),
        Field::new("password", "password", Kind::Text, v.t("Password")).only("email"),
        Field::new("starttls", "starttls", Kind::Json, v.t("STARTTLS"))
            .example("true")
            .option("", v.t("Required"))
            .option("false", v.t("Off: send unencrypted"))
            .only("email"),
    ]
}

/// Prepends a name field to `fields`, unless an existing item is being edited. The name is not part of the JSON
/// definition.
fn with_name_field(v: &Visit, field: &'static str, mut fields: Vec<Field>) -> Vec<Field> {
    if v.fields.given("edit").is_none() || field != "name" {
        fields.insert(
            0,
            Field::new(field, "", Kind::Text, v.t("Name")).help(v.t("Letters, digits and ._:-")),
        );
    }
    fields
}

/// A choice between always, never, and the default that `by_default` describes.
fn switch(
    v: &Visit,
    name: &'static str,
    path: &'static str,
    label: Phrase<'static>,
    by_default: Phrase<'static>,
) -> Field {
    Field::new(name, path, Kind::Choice, label)
        .option("", by_default)
        .option("true", v.t("Always"))
        .option("false", v.t("Never"))
}

/// The sections of the rule form. `channels` are the names to offer as destinations.
fn rule_sections(v: &Visit, channels: &[&str]) -> Vec<Section> {
    let watched_tasks = vec![
        Field::new("tasks", "match.tasks", Kind::List, v.t("Task IDs"))
            .wide()
            .help(v.t("Separated by commas. Without IDs or labels, the rule watches all tasks.")),
        Field::new(
            "labels",
            "match.labels",
            Kind::Pairs('='),
            v.t("Or tasks with these labels"),
        )
        .example("team=billing"),
    ];

    let mut delivery = Vec::new();
    if !channels.is_empty() {
        let choices = Field::new("channels", "channels", Kind::Choices, v.t("Channels"));
        delivery.push(choices.options(channels.iter().copied()));
    }
    delivery.push(Field::new("digest", "digest", Kind::Text, v.t("At most one message every")).example("1m"));

    vec![
        Section::new(v.t("Rule"), with_name_field(v, "name", watched_tasks)),
        Section::new(v.t("Alert when"), condition_fields(v)),
        Section::new(v.t("Send to"), delivery),
    ]
}

/// The fields for the conditions under which a rule alerts.
fn condition_fields(v: &Visit) -> Vec<Field> {
    vec![
        Field::new(
            "failed",
            "when.failed.after",
            Kind::Number,
            v.t("This many runs fail in a row"),
        )
        .help(v.t("Leave it empty to ignore failures.")),
        Field::new("late", "when.late", Kind::Text, v.t("A run is later than")).example("5m"),
        Field::new(
            "longer",
            "when.running_longer_than",
            Kind::Text,
            v.t("A run takes longer than"),
        )
        .example("1h"),
        Field::new(
            "no_success",
            "when.no_success_for",
            Kind::Text,
            v.t("There is no success for"),
        )
        .example("26h"),
        switch(
            v,
            "overdue",
            "when.overdue",
            v.t("Work is overdue"),
            v.t("If failures are reported"),
        ),
        Field::new("lost", "when.lost", Kind::Flag, v.t("A run is lost")),
        Field::new("skipped", "when.skipped", Kind::Flag, v.t("A run is skipped")),
        switch(
            v,
            "cluster",
            "when.cluster",
            v.t("The cluster has a problem"),
            v.t("If this is an operator's rule for all tasks of default"),
        ),
        switch(
            v,
            "incidents",
            "when.incidents",
            v.t("Combine events into incidents"),
            v.t("For chats and mail"),
        ),
    ]
}

fn show(v: &Visit, new: Phrase<'_>, form: Form) -> axum::response::Response {
    let title = v.fields.given("edit").map_or(new, |name| v.t("Edit {}").with(name));
    v.show(title.clone(), &AlertForm { v, title, form })
}

fn channel_form(v: &Visit, name: &'static str) -> Form {
    let mut form = Form(vec![Section::new(
        v.t("Channel"),
        with_name_field(v, name, channel_fields(v)),
    )]);
    form.read(v);
    form
}

pub(crate) async fn channel(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;

    let mut form = channel_form(&v, "name");
    if !v.is_post
        && let Some(name) = v.fields.given("edit")
    {
        let stored = v.scoped(v.api.get_channel(name)).await?.definition;
        let json = serde_json::to_string(&stored).expect("plain structs always encode");
        form.fill(&json, &v.times);
    }
    Ok(show(&v, v.t("New channel"), form))
}

/// Returns the name typed into `field`. Fails if it is empty or in `taken`, because saving would overwrite the existing
/// item.
fn free_name<'v>(v: &'v Visit, field: &str, mut taken: impl Iterator<Item = String>) -> Result<&'v str, PageError> {
    let name = v
        .fields
        .given(field)
        .ok_or_else(|| PageError::bad_request(v.t("A name is required.")))?;
    if taken.any(|other| other == name) {
        return Err(PageError::new(
            StatusCode::CONFLICT,
            v.t("The name {} is already taken.").with(name),
        ));
    }
    Ok(name)
}

async fn channel_names(v: &Visit) -> Result<Vec<String>, PageError> {
    let channels = v.scoped(v.api.list_channels()).await?.channels;
    Ok(channels.into_iter().map(|channel| channel.name).collect())
}

async fn put_channel(v: &Visit, name: &str) -> Result<(), PageError> {
    let json = channel_form(v, "name").json(v, |_| true)?;

    // The form's JSON replaces this body, so that the API validates the input and words the errors.
    let placeholder = ChannelDefinition::new(ChannelKind::Webhook, "");
    v.scoped(v.api.put_channel(name, &placeholder).json(json)).await?;
    Ok(())
}

pub(crate) async fn save_channel(v: Arc<Visit>) -> PageResult {
    let name = match v.fields.given("edit") {
        Some(name) => name,
        None => free_name(&v, "name", channel_names(&v).await?.into_iter())?,
    };
    put_channel(&v, name).await?;
    Ok(v.go("/alerts?done=edit"))
}

/// Shows the alert rule form. If the namespace has no channel yet, the form also has the fields to create one.
pub(crate) async fn rule(v: Arc<Visit>) -> PageResult {
    let channels = channel_names(&v).await?;
    let choices: Vec<&str> = channels.iter().map(String::as_str).collect();

    let mut form = Form(rule_sections(&v, &choices));
    form.read(&v);
    if !v.is_post {
        prefill_rule(&v, &mut form).await?;
    }

    match &channels[..] {
        [] => {
            form.0.extend(channel_form(&v, "channel").0);
            form.suggest("channel", "ops");
        }
        [only] => form.suggest("channels", only),
        _ => {}
    }
    Ok(show(&v, v.t("New alert rule"), form))
}

/// Fills the form from the rule that is being edited, or else with the defaults for a new rule.
async fn prefill_rule(v: &Visit, form: &mut Form) -> Result<(), PageError> {
    let Some(name) = v.fields.given("edit") else {
        form.suggest("failed", "1");
        form.suggest("lost", "on");
        return Ok(());
    };

    let stored = v.scoped(v.api.get_alert_rule(name)).await?.definition;
    let json = serde_json::to_string(&stored).expect("plain structs always encode");
    form.fill(&json, &v.times);

    // A stored rule may omit the default threshold, but an empty field would turn these alerts off.
    if stored.when.is_none_or(|when| when.failed.is_some()) {
        form.suggest("failed", "1");
    }
    Ok(())
}

/// Stores the submitted rule. If the form also describes a new channel, creates that first.
pub(crate) async fn save_rule(v: Arc<Visit>) -> PageResult {
    let name = if let Some(name) = v.fields.given("edit") {
        name
    } else {
        let rules = v.scoped(v.api.list_alert_rules()).await?.alerts;
        free_name(&v, "name", rules.into_iter().map(|rule| rule.name))?
    };

    // Any non-empty list of channels adds their field. Its options do not matter for reading the input.
    let mut form = Form(rule_sections(&v, &[""]));
    form.read(&v);
    let conditions = form.json(&v, |path| path.starts_with("when."))?;
    if conditions == "{}" {
        return Err(PageError::bad_request(v.t("Choose at least one condition.")));
    }

    let has_new_channel = v.fields.given("kind").is_some();
    if has_new_channel {
        let channel = free_name(&v, "channel", channel_names(&v).await?.into_iter())?;
        put_channel(&v, channel).await?;
        form.suggest("channels", channel);
    }
    if form.get("channels").is_empty() {
        return Err(PageError::bad_request(v.t("Choose at least one channel.")));
    }

    let json = form.json(&v, |_| true)?;
    let request = v.api.put_alert(name, &AlertDefinition::default()).json(json);
    let saved = v.scoped(request).await?;

    // An unknown task id only causes a warning, because a rule may be created before its task.
    for id in saved.definition.matches.tasks.iter().flatten() {
        let task = v.scoped(v.api.tasks().get(id)).await;
        if task.is_err_and(|error| error.status() == Some(StatusCode::NOT_FOUND)) {
            return Ok(v.go("/alerts?done=unmatched"));
        }
    }

    if saved.unconfirmed_groups.is_empty() {
        Ok(v.go("/alerts?done=edit"))
    } else {
        Ok(v.go("/alerts?done=partly"))
    }
}
