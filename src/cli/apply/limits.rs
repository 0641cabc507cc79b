//! Checks that the changes planned by `xcron apply`, taken together, fit the namespace's limits. The node's dry runs
//! cannot check this, because each sees only one task or resource.

use crate::apply::manifest::{Body, Item, Kind, refusal};
use crate::apply::planner::{Action, Step};
use crate::resource::{self, NO_LIMITS};
use xcron_client::Client;
use xcron_core::directory::resource::{RESOURCES, ResourceKind};
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::{FlowLedger, is_pattern};
use xcron_core::task::HIDDEN;
use xcron_types::json::RawJson;
use xcron_types::limits::FLOWS_MAX;

/// Checks that the plan's `steps`, taken together, stay within the limits on resources and the quota of tasks.
///
/// `items` are used only to add a file and line to an error. `token_namespace` is the namespace to which the caller's
/// API token is restricted, if any.
pub(super) async fn check_plan_fits(
    client: &Client,
    items: &[Item],
    steps: &[Step],
    namespace: &str,
    token_namespace: Option<&str>,
) -> anyhow::Result<()> {
    let changes_resources = steps.iter().any(|step| step.kind != Kind::TASK);
    if changes_resources {
        let mut settings = copy_cluster_settings(client, namespace).await?;
        for step in steps {
            simulate_step(&mut settings, step, namespace, token_namespace)
                .map_err(|reason| step_error(items, step, reason))?;
        }
    }

    check_task_quota(client, items, steps, namespace).await
}

/// Applies one step to `settings`, a local copy of the cluster's settings, or returns why the cluster would refuse it.
/// Only steps that write a calendar, flow, channel or alert rule are simulated.
///
/// `token_namespace` is the namespace to which the caller's API token is restricted, if any. Such a token may use only
/// a share of the cluster's limits.
fn simulate_step(
    settings: &mut Directory,
    step: &Step,
    namespace: &str,
    token_namespace: Option<&str>,
) -> Result<(), String> {
    let Some(Body::Resource(resource_kind, definition)) = &step.body else {
        return Ok(());
    };
    let key = format!("{namespace}/{}", step.name);
    let Some(edit) = edit_for(resource_kind, &key, definition) else {
        // The definition cannot be converted locally, so leave the checks to the node.
        return Ok(());
    };

    check_edit_allowed(settings, &edit, token_namespace)?;

    let Some(edited_settings) = settings.edited(&edit) else {
        // `edited` does not say why it refuses an edit. For a flow, the reason can only be that there are too many
        // flows, so that is an error. For other kinds, return `Ok`, and let the node explain when the step is executed.
        return fail_if_refusal_reason_is_known(step.kind);
    };
    *settings = edited_settings;
    Ok(())
}

/// Makes the checks that a node makes before it edits the cluster's `settings`. `token_namespace` is the namespace to
/// which the caller's token is restricted, if any.
fn check_edit_allowed(settings: &Directory, edit: &Edit, token_namespace: Option<&str>) -> Result<(), String> {
    // This covers the size limits of calendars, channels and alert rules, and that a rule's channels exist.
    settings.check_alerting(edit).map_err(|error| error.to_string())?;

    if let Edit::PaceFlow(key, pace) = edit
        && is_pattern(key)
        && FlowLedger::needs_record(*pace)
    {
        return Err("`rate` must be at least 6/m for a pattern".to_owned());
    }

    // A token that is restricted to one namespace may use only a fair share of the cluster's limits.
    if let Some(token_namespace) = token_namespace {
        settings
            .allows(token_namespace, edit)
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Handles an edit that the local copy of the settings has refused without giving a reason. Fails if the reason follows
/// from the `kind` of item. Otherwise returns `Ok`, which leaves the problem for the node to report.
fn fail_if_refusal_reason_is_known(kind: Kind) -> Result<(), String> {
    // A flow's edit is refused only if the table of flows is full.
    if kind.is_flow() {
        return Err(format!("at most {FLOWS_MAX} flows can have limits"));
    }
    Ok(())
}

/// Fails if the new tasks do not fit the namespace's quota of pending tasks.
async fn check_task_quota(client: &Client, items: &[Item], steps: &[Step], namespace: &str) -> anyhow::Result<()> {
    let mut creates = steps
        .iter()
        .filter(|step| step.kind == Kind::TASK && step.action == Action::Create)
        .peekable();
    if creates.peek().is_none() {
        return Ok(());
    }

    let status = client.get_namespace(namespace).await?;
    let Some(quota) = status.limits().pending else {
        return Ok(());
    };
    let pending = status.pending.unwrap_or(0);
    let available = usize::try_from(quota.saturating_sub(pending))?;

    // The first `available` new tasks fit. Blame the one after them.
    if let Some(first_excess) = creates.nth(available) {
        let reason = format!(
            "it would exceed the namespace's quota of {quota} pending tasks, of which {pending} are in use; deletes come last, so prune in an apply of its own"
        );
        return Err(step_error(items, first_excess, reason));
    }
    Ok(())
}

/// An error that points to the step's item in the files.
fn step_error(items: &[Item], step: &Step, reason: String) -> anyhow::Error {
    let item = items
        .iter()
        .find(|item| item.kind == step.kind && item.name == step.name);
    match item {
        Some(item) => refusal(&[item.message_at(None, reason)]),
        None => refusal(&[reason]),
    }
}

/// Downloads the namespace's calendars, flows, channels and alert rules into a local `Directory`, the type in which the
/// cluster stores its settings. Planned edits can then be tried on this copy.
async fn copy_cluster_settings(client: &Client, namespace: &str) -> anyhow::Result<Directory> {
    let mut settings = Directory::default();
    for kind in RESOURCES {
        for (metadata, definition) in resource::list(client, kind).await? {
            // The cluster stores a flow without limits only while it is paused, and counts it towards the maximum
            // number of flows. The copy does not record pauses, so such a flow needs a dummy limit to count there too.
            let definition = with_dummy_limit_if_paused_flow(definition)?;

            // Leave out a resource that cannot be copied. The copy may then accept an edit that exceeds a maximum, but
            // the node still refuses that edit.
            let key = format!("{namespace}/{}", metadata.name);
            if let Some(edit) = edit_for(kind, &key, &definition)
                && let Some(edited) = settings.edited(&edit)
            {
                settings = edited;
            }
        }
    }
    Ok(settings)
}

/// Replaces the definition of a flow that has no limits with one that has a dummy limit. Returns any other definition
/// unchanged.
///
/// The cluster stores a flow without limits only while it is paused, and it then counts towards the maximum number of
/// flows. The local copy of the settings does not record pauses, so the flow needs a limit to count there too.
fn with_dummy_limit_if_paused_flow(definition: RawJson) -> anyhow::Result<RawJson> {
    // Only a flow can have this definition.
    if definition.as_str() == NO_LIMITS {
        return Ok(RawJson::from_slice(br#"{"concurrency":1}"#)?);
    }
    Ok(definition)
}

/// Builds the edit that would store a resource in the directory (the replicated cluster settings), for estimating the
/// resource's size. Masked secrets are replaced with a short URL, so the estimate may be too low. `None` if the
/// definition cannot be converted.
fn edit_for(kind: &ResourceKind, key: &str, definition: &RawJson) -> Option<Edit> {
    let put = |url| (kind.put)(key.to_owned(), &definition.as_str().replace(HIDDEN, url)).ok();
    put("https://a.example").or_else(|| put("smtp://a.example"))
}
