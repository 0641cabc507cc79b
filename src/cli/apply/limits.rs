//! Checks that the changes planned by `xcron apply`, taken together, fit the namespace's limits. The node's dry runs
//! cannot check this, because each sees only one task or resource.

use crate::apply::manifest::{Body, Item, Kind, refusal};
use crate::apply::planner::{Action, Step};
use crate::resource::{self, NO_LIMITS};
use xcron_client::Client;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_core::directory::{Directory, Edit};
use xcron_core::task::HIDDEN;
use xcron_types::json::RawJson;
use xcron_types::limits::FLOWS_MAX;

pub(super) async fn check(
    client: &Client,
    items: &[Item],
    steps: &[Step],
    namespace: &str,
    team: Option<String>,
) -> anyhow::Result<()> {
    let refuse = |step: &Step, why: String| {
        let item = items
            .iter()
            .find(|item| (item.kind, &item.name) == (step.kind, &step.name));
        Err(refusal(&[item.map_or(why.clone(), |item| item.error(None, why))]))
    };
    if steps.iter().any(|step| step.kind != Kind::TASK) {
        let mut directory = stored(client, namespace).await?;
        for step in steps {
            let Some(Body::Resource(kind, definition)) = &step.body else {
                continue;
            };
            let Some(edit) = edit_for(kind, &format!("{namespace}/{}", step.name), definition) else {
                continue;
            };
            let denied = team
                .as_ref()
                .and_then(|team| directory.allows(team, &edit).err())
                .map(|why| why.to_string());
            if let Some(why) = directory
                .check_alerting(&edit)
                .err()
                .map(|why| why.to_string())
                .or(denied)
            {
                return refuse(step, why);
            }
            match directory.edited(&edit) {
                Some(edited) => directory = edited,
                None if kind.word == "flow" => {
                    return refuse(step, format!("at most {FLOWS_MAX} flows can have limits"));
                }
                None => {}
            }
        }
    }
    let mut creates = steps
        .iter()
        .filter(|step| (step.kind, step.action) == (Kind::TASK, Action::Create));
    if creates.clone().next().is_some() {
        let status = client.get_namespace(namespace).await?;
        if let (Some(most), pending) = (status.limits().pending, status.pending.unwrap_or(0))
            && let Some(step) = creates.nth(usize::try_from(most.saturating_sub(pending))?)
        {
            return refuse(
                step,
                format!(
                    "it would exceed the namespace's quota of {most} pending tasks, of which {pending} are in use; deletes come last, so prune in an apply of its own"
                ),
            );
        }
    }
    Ok(())
}

/// Builds a local `Directory` (normally the replicated cluster settings) with the namespace's calendars, flows,
/// channels and alert rules, as far as the API reveals them. The caller tries the planned edits on this copy to see
/// whether they exceed a limit.
async fn stored(client: &Client, namespace: &str) -> anyhow::Result<Directory> {
    let mut directory = Directory::default();
    for kind in RESOURCES {
        for (stored, mut definition) in resource::list(client, kind).await? {
            // A flow that is paused but has no limits still counts towards the maximum number of flows. Give it a dummy
            // limit, so that it takes up an entry in the local copy too.
            if definition.as_str() == NO_LIMITS {
                definition = RawJson::from_slice(br#"{"concurrency":1}"#)?;
            }
            let edit = edit_for(kind, &format!("{namespace}/{}", stored.name), &definition);
            directory = edit.and_then(|edit| directory.edited(&edit)).unwrap_or(directory);
        }
    }
    Ok(directory)
}

/// Builds the edit that would store a resource in the directory (the replicated cluster settings), for estimating the
/// resource's size. Masked secrets are replaced with a short URL, so the estimate may be too low. `None` if the
/// definition cannot be converted.
fn edit_for(kind: &ResourceKind, key: &str, definition: &RawJson) -> Option<Edit> {
    let put = |url| (kind.put)(key.to_owned(), &definition.as_str().replace(HIDDEN, url)).ok();
    put("https://a.example").or_else(|| put("smtp://a.example"))
}
