//! Finds the newest feature (`release.rs`) that a merge patch uses. Fields from release 0.1.0 are ignored.

use crate::form::{json, schedule};
use crate::release::Feature;
use crate::task::secret;
use xcron_types::json::parse;
use xcron_types::v1::{CallbackPatch, RetryPreset, Schedule, TaskPatch};

/// Returns the newest feature that a JSON merge patch of a task uses. Nodes of releases before that feature cannot
/// apply the patch.
pub(crate) fn of_patch(patch: &str) -> Feature {
    // Some features show only once a field's value is parsed. Others are found in the text, even of an invalid patch.
    Feature::newest([of_parsed_patch(patch), of_patch_text(patch)])
}

/// Returns the newest feature that the `schedule`, `callback` and `owner` of a merge patch use.
fn of_parsed_patch(patch: &str) -> Feature {
    // A patch that does not parse counts as empty here, because every release rejects it anyway.
    let patch: TaskPatch = parse(patch.as_bytes()).unwrap_or_default();
    let omits_owner = patch.owner.is_keep();

    Feature::newest([
        patch.schedule.value().map_or(Feature::Base, of_schedule),
        patch.callback.value().map_or(Feature::Base, of_callback),
        Feature::Owners.used_if(!omits_owner),
    ])
}

/// Returns the newest feature found by looking up single fields in the JSON text of a merge patch. This works even if
/// the patch as a whole is invalid.
///
/// Each feature was added by some release, and older nodes cannot read it. So the newest one decides which release the
/// patch requires.
fn of_patch_text(patch: &str) -> Feature {
    let top_level_fields = json::fields(patch.as_bytes());
    let changes_period = ["period", "needs", "ledger"]
        .iter()
        .any(|name| top_level_fields.contains_key(*name));
    let changes_overdue_after = top_level_fields.contains_key("overdue_after");
    let changes_fixed_delay = json::value_at(patch, "schedule.fixed_delay").is_some();

    Feature::newest([
        Feature::Periods.used_if(changes_period),
        Feature::Overdue.used_if(changes_overdue_after),
        Feature::FixedDelay.used_if(changes_fixed_delay),
        Feature::Recovery.used_if(sets_persistent_retry(patch)),
        Feature::SecretMarks.used_if(has_masked_secret_in_url(patch)),
    ])
}

/// Returns the newest feature that a schedule uses. An invalid schedule uses none, because every release rejects it.
fn of_schedule(given: &Schedule) -> Feature {
    // The features do not depend on the current time, so any value will do.
    let now_ms = 0;
    match schedule::from_spec(given.clone(), now_ms) {
        Ok((schedule, bounds)) => schedule.feature(&bounds),
        Err(_) => Feature::Base,
    }
}

fn sets_persistent_retry(patch: &str) -> bool {
    let preset = json::value_at(patch, "retry").and_then(|value| serde_json::from_str(value).ok());
    preset == Some(RetryPreset::Persistent)
        || json::value_at(patch, "retry.persistent").is_some_and(|value| value != "null")
}

/// Returns the newest feature that the `callback` of a merge patch uses. Nodes of releases before that feature cannot
/// apply the patch.
fn of_callback(patch: &CallbackPatch) -> Feature {
    let CallbackPatch {
        secret_headers,
        success_if,
        capture,
        completion,
        batch,
        template,
        ..
    } = patch;

    // `is_keep` means that the patch omits the field. Both setting and removing a field use its feature.
    Feature::newest([
        Feature::SecretMarks.used_if(!secret_headers.is_keep()),
        Feature::Responses.used_if(!success_if.is_keep() || !capture.is_keep()),
        Feature::Jobs.used_if(!completion.is_keep()),
        Feature::BatchDelivery.used_if(!batch.is_keep()),
        Feature::Templates.used_if(!template.is_keep()),
    ])
}

/// Whether a URL in the patch has `***` for a secret. Checked even in a malformed patch, because release 0.1.0 would
/// overwrite the secret with the asterisks.
fn has_masked_secret_in_url(patch: &str) -> bool {
    let values = ["callback.url", "callback.on_result.url"].map(|path| json::value_at(patch, path));
    let mut urls = values
        .into_iter()
        .filter_map(|value| serde_json::from_str::<String>(value?).ok());
    urls.any(|url| secret::has_hidden(&url))
}
