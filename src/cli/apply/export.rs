//! `xcron export --as yaml`: writes one namespace as a file for `xcron apply`.

use std::io::Write;

use futures_util::TryStreamExt;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::yaml;
use crate::resource::{self, NO_LIMITS};
use xcron_client::Client;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_core::task::{HIDDEN, secret};
use xcron_types::json::ScheduleTime;
use xcron_types::tasks::Filter;
use xcron_types::v1::{PauseRequest, StatusFilter, TaskInfo, TaskSpec, TaskStatus};

/// Maximum number of tasks in a YAML export, because `xcron apply` reads the whole file into memory.
const TASKS_MAX: usize = 100_000;
const DAY_MS: u64 = 86_400_000;

/// Writes the namespace's resources and pending tasks as a YAML file for `xcron apply`. With `owner`, only that owner's
/// tasks are included. Fails if the file would lack something, unless `is_definitions_only` allows that.
pub(crate) async fn write(
    api: &Api,
    owner: Option<&str>,
    is_definitions_only: bool,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let client = api.auxiliary_client();
    if !is_definitions_only {
        let flows = client.list_flows().await?.flows;
        if let Some(flow) = flows.iter().find(|flow| flow.paused.is_some()) {
            return Err(cannot_hold(&format!("the pause of flow {}", flow.name)));
        }
    }
    let tasks = fetch_exportable_tasks(client, owner, is_definitions_only).await?;

    // Assemble the document as JSON text, with one member for each kind, such as `"calendars":[...]`. A
    // `serde_json::Value` could reorder fields and change the digits of numbers.
    let mut members = Vec::new();
    for kind in RESOURCES {
        let resources = fetch_resources_as_json(client, kind).await?;
        members.push(format_list_member(kind.word, &resources));
    }
    // In a file, each task holds its own id: `{"id": "report", "schedule": ...}`.
    let tasks = to_raw_value(&objects_with_name_field("id", tasks)?)?;
    members.push(format_list_member("task", &tasks));
    let document = json_object(&members)?;

    let yaml = to_yaml_escaping_variables(&document)?;
    out.write_all(yaml.as_bytes())?;

    print_export_notes(&yaml);
    Ok(())
}

/// Formats a top-level list as a member of a JSON object. For the kind `task`, that is `"tasks":[...]`.
fn format_list_member(kind: &str, list: &RawValue) -> String {
    format!(r#""{kind}s":{list}"#)
}

/// Joins members such as `"tasks":[]` into a JSON object.
fn json_object(members: &[String]) -> serde_json::Result<Box<RawValue>> {
    RawValue::from_string(["{", members.join(",").as_str(), "}"].concat())
}

/// Converts JSON to YAML, and escapes each `${` in its strings, which `xcron apply` would read as a variable.
fn to_yaml_escaping_variables(json: &RawValue) -> anyhow::Result<String> {
    yaml::with_strings(json, |text| text.replace("${", "$${"))
}

/// Fetches the resources of one kind, such as all calendars, as a JSON array. Each object has a field `name`.
async fn fetch_resources_as_json(client: &Client, kind: &ResourceKind) -> anyhow::Result<Box<RawValue>> {
    let mut resources = resource::list(client, kind).await?;
    // A flow without limits has nothing to declare.
    resources.retain(|(_, definition)| definition.as_str() != NO_LIMITS);

    let named = resources
        .into_iter()
        .map(|(stored, definition)| (stored.name, definition));
    Ok(to_raw_value(&objects_with_name_field("name", named)?)?)
}

/// Prints notes on the exported YAML `text`: that it may reveal secrets, and how to handle the secrets that it masks.
fn print_export_notes(text: &str) {
    complain(
        "note: bodies, and headers and URL parameters that are not known as secret, are written as stored: check them before you commit",
    );
    // The API shows a secret as the placeholder `HIDDEN`. Applying the placeholder leaves the stored secret unchanged,
    // which works only in the cluster that has the secret.
    if text.contains(HIDDEN) {
        complain(&format!(
            "note: {HIDDEN} keeps a stored secret; for another cluster, replace it with a variable such as ${{TOKEN}}"
        ));
    }
}

fn cannot_hold(what: &str) -> anyhow::Error {
    CliError::new(Exit::Conflict, format!("a file for 'xcron apply' cannot hold {what}"))
        .next("export without --as to keep everything, or add --definitions-only to leave such things out")
        .into()
}

/// Names something of the task that its definition in a file would not bring to another cluster.
fn state_beyond_definition(task: &TaskInfo) -> Option<&'static str> {
    let schedule = &task.definition.schedule;
    let is_waiting = !task.queued.is_empty() || !task.retrying.is_empty();
    let is_under_way = task.claimed.is_some() || !task.running.is_empty();
    let has_had_runs = task.counts.delivered + task.counts.failed > 0;

    if task.unfinished.open_failures > 0 {
        Some("open failures")
    } else if task.status == TaskStatus::Finished {
        None
    } else if is_waiting || is_under_way || task.unfinished.overdue > 0 {
        Some("unfinished runs")
    } else if schedule.after.is_some() {
        Some("countdown (`after`)")
    } else if schedule.max_runs.is_some() && has_had_runs {
        Some("progress towards `max_runs`")
    } else {
        None
    }
}

/// Returns the pending tasks sorted by id, without those that use `schedule.after`, which `xcron apply` does not allow.
async fn fetch_exportable_tasks(
    client: &Client,
    owner: Option<&str>,
    is_definitions_only: bool,
) -> anyhow::Result<Vec<(String, TaskSpec)>> {
    // A finished task may have open failures.
    let status = is_definitions_only.then_some(StatusFilter::Pending);
    let filter = Filter {
        status,
        owner: owner.map(str::to_owned),
        ..Filter::default()
    };
    let mut pages = client.tasks().list().query(&filter).page_size(1_000).pages();

    let mut tasks = Vec::new();
    while let Some(page) = pages.try_next().await? {
        // `incomplete` lists the Raft groups whose tasks are missing from this page.
        anyhow::ensure!(
            page.value.incomplete.is_empty(),
            "cannot list all tasks: some groups have no leader"
        );

        for task in page.value.tasks {
            if !is_definitions_only && let Some(state) = state_beyond_definition(&task) {
                return Err(cannot_hold(&format!("the {state} of task {}", task.id)));
            }
            if task.status != TaskStatus::Finished && task.definition.schedule.after.is_none() {
                tasks.push((task.id.clone(), prepare_for_export(task)));
            }
        }
        anyhow::ensure!(
            tasks.len() <= TASKS_MAX,
            "the namespace has more than {TASKS_MAX} tasks: export it without --as"
        );
    }

    tasks.sort_by(|(left, _), (right, _)| left.cmp(right));
    Ok(tasks)
}

/// The task's definition with its pause, with masked secrets in its URLs, and without its owner, which comes from
/// `--owner`.
fn prepare_for_export(task: TaskInfo) -> TaskSpec {
    let mut definition = task.definition;
    // In another cluster, the interval would count from the day of its `apply`.
    let schedule = &mut definition.schedule;
    if schedule.fixed_delay != Some(true) {
        let created = ScheduleTime::from(task.created_at);
        let entries = schedule
            .any
            .iter_mut()
            .flatten()
            .map(|entry| (entry.every, &mut entry.anchor));
        for (every, anchor) in entries.chain([(schedule.every, &mut schedule.anchor)]) {
            if every.is_some_and(|every| every.duration().is_none_or(|length| length.as_millis() >= DAY_MS)) {
                anchor.get_or_insert(created);
            }
        }
    }

    let is_recurring = definition.schedule.at.is_none();
    // A new task with unknown placeholders must say that they are text.
    let has_braces = serde_json::to_string(&definition.callback).is_ok_and(|callback| callback.contains("{{"));
    if has_braces && is_recurring {
        definition.callback.template.get_or_insert(false);
    }

    if let Some(pause) = task.paused {
        let mut request = PauseRequest::default();
        request.until = pause.until;
        request.note = Some(pause.note).filter(|note| !note.is_empty());
        definition = definition.with_pause(&request);
    }

    let callback = &mut definition.callback;
    let result_url = callback.on_result.iter_mut().map(|on_result| &mut on_result.url);
    for url in result_url.chain([&mut callback.url]) {
        if !secret::has_hidden(url) {
            *url = secret::masked(url);
        }
    }

    definition.owner = None;
    definition
}

/// Serialises each definition as a JSON object, with its name inserted as the first field under `key`.
fn objects_with_name_field<T: Serialize>(
    key: &str,
    named: impl IntoIterator<Item = (String, T)>,
) -> serde_json::Result<Vec<Box<RawValue>>> {
    let mut items = Vec::new();
    for (name, definition) in named {
        let object = serde_json::to_string(&definition)?;
        let after_brace = &object[1..];
        let name = serde_json::to_string(&name)?;
        items.push(RawValue::from_string(format!("{{\"{key}\":{name},{after_brace}"))?);
    }
    Ok(items)
}
