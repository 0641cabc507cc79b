//! `/alerts/channel` and `/alerts/rule`: the forms that create a channel or an alert rule, or change the one named by
//! the parameter `edit`.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;

use crate::error::PageError;
use crate::fields::with_parameter;
use crate::form::{Field, Form, Kind, Section};
use crate::saved;
use crate::visit::{PageResult, Visit};
use xcron_types::alerts::{Alert, AlertDefinition, ChannelDefinition, ChannelKind};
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

/// Builds the sections of the alert rule form. `channels` names the channels that the rule can send to. If there are
/// none, the form has no field for choosing them.
fn rule_sections(visit: &Visit, channels: &[&str]) -> Vec<Section> {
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
        let choices = Field::new("channels", Kind::Choices, visit.t("Channels")).options(channels.iter().copied());
        sections.push(Section::new(visit.t("Send to"), vec![choices]));
    }
    sections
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
    form.read_input(visit);
    form
}

pub(crate) async fn channel(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;

    let mut form = channel_form(&visit, "name");
    if !visit.is_post
        && let Some(name) = visit.fields.given("edit")
    {
        let stored = visit.in_namespace(visit.api.get_channel(name)).await?.definition;
        let json = serde_json::to_string(&stored).expect("plain structs always encode");
        form.fill(&json, &visit.times);
    }
    Ok(show(&visit, visit.t("New channel"), form))
}

/// Returns the name that the visitor typed into `field` for a new channel or rule. Fails if the name is missing. Also
/// fails if it is in `taken`, because saving would overwrite the existing channel or rule.
fn require_unused_name<'v>(
    visit: &'v Visit,
    field: &str,
    mut taken: impl Iterator<Item = String>,
) -> Result<&'v str, PageError> {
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
    let channels = visit.in_namespace(visit.api.list_channels()).await?.channels;
    Ok(channels.into_iter().map(|channel| channel.name).collect())
}

async fn put_channel(visit: &Visit, name: &str) -> Result<Vec<String>, PageError> {
    let json = channel_form(visit, "name").to_json(visit)?;

    // The form's JSON replaces this body, so that the API validates the input and words the errors.
    let placeholder = ChannelDefinition::new(ChannelKind::Webhook, "");
    let request = visit.api.put_channel(name, &placeholder).json(json);
    Ok(visit.in_namespace(request).await?.notes)
}

pub(crate) async fn save_channel(visit: Arc<Visit>) -> PageResult {
    let name = match visit.fields.given("edit") {
        Some(name) => name,
        None => require_unused_name(&visit, "name", channel_names(&visit).await?.into_iter())?,
    };
    let notes = put_channel(&visit, name).await?;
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
    let choices: Vec<&str> = channels.iter().map(String::as_str).collect();

    let mut form = Form(rule_sections(&visit, &choices));
    form.read_input(&visit);
    if !visit.is_post {
        prefill_rule(&visit, &mut form).await?;
    }

    match &channels[..] {
        [] => {
            // The new channel's name goes into the field `channel`, because `name` holds the rule's name.
            let name_field = "channel";
            form.append(channel_form(&visit, name_field));
            // Suggest a name, which the visitor can change.
            form.set_if_empty(name_field, "ops");
        }
        [only_channel] => form.set_if_empty("channels", only_channel),
        _ => {}
    }

    if let Some(task) = watched_task {
        ask_only_for_channel(&mut form);
        return Ok(show(&visit, visit.t("Alert me about {}").with(task), form));
    }
    // `show` uses this title only for a new rule, and "Edit …" for an existing one.
    Ok(show(&visit, visit.t("New alert rule"), form))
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

/// Fills the form from the rule that is being edited, or else with the defaults for a new rule.
async fn prefill_rule(visit: &Visit, form: &mut Form) -> Result<(), PageError> {
    // By default, a new rule alerts on the first failed run, and on lost runs.
    let Some(name) = visit.fields.given("edit") else {
        form.set_if_empty("failed", "1");
        form.set_if_empty("lost", "on");
        return Ok(());
    };

    let stored = visit.in_namespace(visit.api.get_alert(name)).await?.definition;
    let json = serde_json::to_string(&stored).expect("plain structs always encode");
    form.fill(&json, &visit.times);

    // The field `failed` holds the number of failures in a row that cause an alert. The API's default is 1, so a
    // stored rule may omit the number. The form must show it, because an empty field turns failure alerts off.
    let alerts_on_failure = match stored.when {
        Some(conditions) => conditions.failed.is_some(),
        // The default conditions include failures.
        None => true,
    };
    if alerts_on_failure {
        form.set_if_empty("failed", "1");
    }
    Ok(())
}

/// Stores the submitted alert rule. If the form also describes a new channel, creates that first.
pub(crate) async fn save_rule(visit: Arc<Visit>) -> PageResult {
    let name = submitted_rule_name(&visit).await?;
    let mut form = submitted_rule_form(&visit);
    if !has_condition(&visit, &form)? {
        return Err(PageError::bad_request(visit.t("Choose at least one condition.")));
    }

    // If the namespace has no channel yet, the form has fields to create one. The rule then sends to that channel.
    if describes_new_channel(&visit) {
        let channel_name = create_submitted_channel(&visit).await?;
        form.set_if_empty("channels", channel_name);
    }
    if form.get("channels").is_empty() {
        return Err(PageError::bad_request(visit.t("Choose at least one channel.")));
    }

    let saved_rule = put_rule(&visit, name, &form).await?;
    let next_page = page_after_saving(&visit, &saved_rule).await;
    Ok(saved::respond(&visit, &saved_rule.notes, next_page))
}

/// Whether the submitted rule form includes the fields for a new channel. One of them is `kind`, the channel's service.
fn describes_new_channel(visit: &Visit) -> bool {
    visit.fields.given("kind").is_some()
}

/// Creates the channel that the submitted rule form describes, and returns its name. Fails if the name is taken.
async fn create_submitted_channel(visit: &Visit) -> Result<&str, PageError> {
    let taken_names = channel_names(visit).await?;
    let name = require_unused_name(visit, "channel", taken_names.into_iter())?;
    put_channel(visit, name).await?;
    Ok(name)
}

/// Stores the rule in `form` under `name`, and returns it as the API has saved it.
async fn put_rule(visit: &Visit, name: &str, form: &Form) -> Result<Alert, PageError> {
    let json = form.to_json(visit)?;

    // The client requires a typed body. Replace it with the form's raw JSON, so that the API validates the input.
    let placeholder = AlertDefinition::default();
    let request = visit.api.put_alert(name, &placeholder).json(json);
    Ok(visit.in_namespace(request).await?)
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

/// Returns the name of the rule that is being edited, or else the name typed in for a new rule, which must be unused.
async fn submitted_rule_name(visit: &Visit) -> Result<&str, PageError> {
    if let Some(name) = visit.fields.given("edit") {
        return Ok(name);
    }

    let rules = visit.in_namespace(visit.api.list_alerts()).await?.alerts;
    require_unused_name(visit, "name", rules.into_iter().map(|rule| rule.name))
}

/// Builds the rule form and fills it with the visitor's input. The result is for saving, not for display.
fn submitted_rule_form(visit: &Visit) -> Form {
    // `rule_sections` omits the field `channels` if there are no channels. One placeholder keeps the field, and saves
    // fetching the real names.
    let placeholder_channels = [""];
    let mut form = Form(rule_sections(visit, &placeholder_channels));
    form.read_input(visit);
    form
}

/// Whether the rule form has at least one alert condition filled in.
fn has_condition(visit: &Visit, form: &Form) -> Result<bool, PageError> {
    let conditions_json = form.json_of_paths(visit, |path| path.starts_with("when."))?;
    Ok(conditions_json != "{}")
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
