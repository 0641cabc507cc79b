//! Finds the newest feature (`release.rs`) that a merge patch uses. The patterns list every field so that a new one
//! cannot be overlooked; fields from release 0.1.0 are ignored.

use crate::form::{json, schedule};
use crate::release::Feature;
use crate::task::secret;
use xcron_types::json::parse;
use xcron_types::periods::PeriodFields;
use xcron_types::task::{CallbackPatch, DefinitionPatch};

/// The newest feature that `patch` uses. The fields of a malformed patch are ignored, because a leader of any release
/// rejects what it cannot store.
pub(crate) fn of_patch(patch: &str) -> Feature {
    let DefinitionPatch {
        schedule,
        callback,
        owner,
        namespace: _,
        name: _,
        labels: _,
        misfire: _,
        overlap: _,
        retry: _,
        delivery: _,
        flow: _,
        retention: _,
        history: _,
    } = parse(patch.as_bytes()).unwrap_or_default();
    let schedule = schedule.value().and_then(|given| schedule::read(given.clone(), 0).ok());
    Feature::newest([
        schedule.map_or(Feature::Base, |(schedule, bounds)| schedule.feature(&bounds)),
        callback.value().map_or(Feature::Base, of_callback),
        Feature::Owners.used_if(!owner.is_keep()),
        Feature::Periods.used_if(
            PeriodFields::NAMES
                .iter()
                .any(|name| json::fields(patch.as_bytes()).contains_key(*name)),
        ),
        Feature::Overdue.used_if(json::fields(patch.as_bytes()).contains_key("overdue_after")),
        Feature::SecretMarks.used_if(has_hidden_url(patch)),
    ])
}

fn of_callback(patch: &CallbackPatch) -> Feature {
    let CallbackPatch {
        secret_headers,
        success_if,
        capture,
        completion,
        batch,
        template,
        url: _,
        method: _,
        headers: _,
        body: _,
        body_text: _,
        body_base64: _,
        content_type: _,
        timeout: _,
        success: _,
        sign_with: _,
        on_result: _,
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
fn has_hidden_url(patch: &str) -> bool {
    fn member<'j>(object: &'j str, name: &str) -> Option<&'j str> {
        json::fields(object.as_bytes()).get(name).map(|raw| raw.get())
    }
    let callback = member(patch, "callback").unwrap_or_default();
    let objects = [Some(callback), member(callback, "on_result")].into_iter().flatten();
    let mut urls = objects.filter_map(|object| serde_json::from_str::<String>(member(object, "url")?).ok());
    urls.any(|url| secret::has_hidden(&url))
}
