//! Checks what no single dry run can: whether all items of a plan together fit the limits of their namespace.

use xcron_client::Client;
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::Pace;
use xcron_core::form::{calendar, channel, rule};
use xcron_core::task::HIDDEN;
use xcron_types::id::DEFAULT;
use xcron_types::limits::FLOWS_MAX;

use crate::apply::manifest::{Body, Item, Kind, refusal};
use crate::apply::planner::{Action, Step};

pub(super) async fn check(
    client: &Client,
    items: &[Item],
    steps: &[Step],
    namespace: Option<&str>,
) -> anyhow::Result<()> {
    let team = client.whoami().await?.namespace;
    let namespace = namespace.or(team.as_deref()).unwrap_or(DEFAULT);
    let refuse = |step: &Step, why: String| {
        let item = items
            .iter()
            .find(|item| (item.kind, &item.name) == (step.kind, &step.name));
        Err(refusal(&[item.map_or(why.clone(), |item| item.error(None, why))]))
    };
    if steps.iter().any(|step| step.kind != Kind::Task) {
        let mut directory = stored(client, namespace).await?;
        for step in steps {
            let Some(edit) = step
                .body
                .clone()
                .and_then(|body| edit_for(format!("{namespace}/{}", step.name), body))
            else {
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
                None if step.kind == Kind::Flow => {
                    return refuse(step, format!("at most {FLOWS_MAX} flows can have limits"));
                }
                None => {}
            }
        }
    }
    let mut creates = steps
        .iter()
        .filter(|step| (step.kind, step.action) == (Kind::Task, Action::Create));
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

/// The namespace's part of the directory, as far as the API shows it.
async fn stored(client: &Client, namespace: &str) -> anyhow::Result<Directory> {
    let mut all: Vec<_> = client
        .list_calendars()
        .await?
        .calendars
        .into_iter()
        .map(|one| (one.name, Body::Calendar(one.definition)))
        .collect();
    all.extend(
        client
            .list_channels()
            .await?
            .channels
            .into_iter()
            .map(|one| (one.name, Body::Channel(one.definition))),
    );
    all.extend(
        client
            .list_alert_rules()
            .await?
            .alerts
            .into_iter()
            .map(|one| (one.name, Body::Alert(one.definition))),
    );
    let flows = client
        .list_flows()
        .await?
        .flows
        .into_iter()
        .map(|flow| any_limit(format!("{namespace}/{}", flow.name)));
    let edits = all
        .into_iter()
        .filter_map(|(name, body)| edit_for(format!("{namespace}/{name}"), body));
    Ok(edits.chain(flows).fold(Directory::default(), |directory, edit| {
        directory.edited(&edit).unwrap_or(directory)
    }))
}

/// An edit that takes as much room as this item, or less where its secrets are hidden.
fn edit_for(key: String, body: Body) -> Option<Edit> {
    Some(match body {
        Body::Calendar(definition) => Edit::PutCalendar(key, calendar::read(&definition).ok()?.into(), 0),
        Body::Channel(definition) => {
            let json = serde_json::to_string(&definition)
                .ok()?
                .replace(HIDDEN, "https://a.example");
            Edit::PutChannel(key, channel::read(serde_json::from_str(&json).ok()?, None).ok()?.into())
        }
        Body::Alert(definition) => Edit::PutRule(key, rule::read_rule(definition, 0).ok()?.into()),
        Body::Flow(limits) if limits.rate.is_some() || limits.concurrency.is_some() => any_limit(key),
        Body::Flow(_) | Body::Task(_) => return None,
    })
}

fn any_limit(key: String) -> Edit {
    Edit::PaceFlow(
        key,
        Pace {
            rate: None,
            concurrency: Some(1),
        },
    )
}
