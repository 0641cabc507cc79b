//! Finds the newest feature (`release.rs`) that a merge patch uses. Fields from release 0.1.0 are ignored.

use crate::form::{json, schedule};
use crate::release::Feature;
use crate::task::secret;
use xcron_types::json::parse;
use xcron_types::periods::PeriodFields;
use xcron_types::v1::{CallbackPatch, RetryPreset, TaskPatch};

/// Finds the newest feature that a JSON merge patch of a task uses, which determines the oldest release that can apply
/// it. The fields of a malformed patch are ignored, because a leader of any release rejects what it cannot store.
pub(crate) fn of_patch(patch: &str) -> Feature {
    let TaskPatch {
        schedule,
        callback,
        owner,
        ..
    } = parse(patch.as_bytes()).unwrap_or_default();

    // The schedule is parsed only to learn its features, so the real time is not needed.
    let now_ms = 0;
    let schedule = schedule
        .value()
        .and_then(|given| schedule::from_spec(given.clone(), now_ms).ok());
    let fields = json::fields(patch.as_bytes());
    let mentions_owner = !owner.is_keep();

    Feature::newest([
        schedule.map_or(Feature::Base, |(schedule, bounds)| schedule.feature(&bounds)),
        callback.value().map_or(Feature::Base, of_callback),
        Feature::Owners.used_if(mentions_owner),
        Feature::Periods.used_if(PeriodFields::NAMES.iter().any(|name| fields.contains_key(*name))),
        Feature::Overdue.used_if(fields.contains_key("overdue_after")),
        // Persistent retries are part of the feature for recovering from outages.
        Feature::Recovery.used_if(names_persistent_retry(patch)),
        Feature::FixedDelay.used_if(json::value_at(patch, "schedule.fixed_delay").is_some()),
        // A secret mark is `***` in place of a stored secret.
        Feature::SecretMarks.used_if(has_secret_mark_in_url(patch)),
    ])
}

fn names_persistent_retry(patch: &str) -> bool {
    let preset = json::value_at(patch, "retry").and_then(|value| serde_json::from_str(value).ok());
    preset == Some(RetryPreset::Persistent)
        || json::value_at(patch, "retry.persistent").is_some_and(|value| value != "null")
}

/// The newest feature among the callback fields that the patch sets or removes, which determines the oldest release
/// that can apply it. A field that the patch leaves out keeps its value (`is_keep`), and needs no feature.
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
fn has_secret_mark_in_url(patch: &str) -> bool {
    let values = ["callback.url", "callback.on_result.url"].map(|path| json::value_at(patch, path));
    let mut urls = values
        .into_iter()
        .filter_map(|value| serde_json::from_str::<String>(value?).ok());
    urls.any(|url| secret::has_hidden(&url))
}
