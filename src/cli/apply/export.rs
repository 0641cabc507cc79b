//! `xcron export --as yaml`: writes one namespace as a file for `xcron apply`.

use std::io::Write;

use futures_util::TryStreamExt;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::complain;
use crate::online::Api;
use crate::output::yaml;
use crate::resource::{self, NO_LIMITS};
use xcron_client::Client;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_core::task::{HIDDEN, secret};
use xcron_types::tasks::Filter;
use xcron_types::v1::{StatusFilter, TaskSpec};

/// Maximum number of tasks in a YAML export, because `xcron apply` reads the whole file into memory.
const TASKS_MAX: usize = 100_000;

/// Writes the namespace's resources and pending tasks as a YAML file for `xcron apply`. With `owner`, only that owner's
/// tasks are included.
pub(crate) async fn write(api: &Api, owner: Option<&str>, out: &mut impl Write) -> anyhow::Result<()> {
    let client = api.auxiliary_client();
    let (tasks, omitted_count) = fetch_exportable_tasks(client, owner).await?;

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

    print_export_notes(&yaml, omitted_count);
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

/// Prints notes on the exported YAML `text`: how many tasks it omits, that it may reveal secrets, and how to handle the
/// secrets that it masks.
fn print_export_notes(text: &str, omitted_count: u64) {
    // `after` schedules a task relative to the moment of its creation, which a file cannot express.
    if omitted_count > 0 {
        complain(&format!(
            "not exported: tasks with `after` ({omitted_count}), which a file cannot hold"
        ));
    }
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

/// Returns the pending tasks sorted by id, and the number of tasks left out because they use `schedule.after`, which
/// the files of `xcron apply` do not allow.
async fn fetch_exportable_tasks(
    client: &Client,
    owner: Option<&str>,
) -> anyhow::Result<(Vec<(String, TaskSpec)>, u64)> {
    let filter = Filter {
        status: Some(StatusFilter::Pending),
        owner: owner.map(str::to_owned),
        ..Filter::default()
    };
    let mut pages = client.tasks().list().query(&filter).page_size(1_000).pages();

    let mut tasks = Vec::new();
    let mut omitted_count = 0;
    while let Some(page) = pages.try_next().await? {
        // `incomplete` lists the Raft groups whose tasks are missing from this page.
        anyhow::ensure!(
            page.value.incomplete.is_empty(),
            "cannot list all tasks: some groups have no leader"
        );

        for task in page.value.tasks {
            if task.definition.schedule.after.is_some() {
                omitted_count += 1;
            } else {
                tasks.push((task.id, prepare_for_export(task.definition)));
            }
        }
        anyhow::ensure!(
            tasks.len() <= TASKS_MAX,
            "the namespace has more than {TASKS_MAX} tasks: export it without --as"
        );
    }

    tasks.sort_by(|(left, _), (right, _)| left.cmp(right));
    Ok((tasks, omitted_count))
}

/// Masks the secrets in a definition's URLs, and removes its owner, which comes from `--owner`.
fn prepare_for_export(mut definition: TaskSpec) -> TaskSpec {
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
