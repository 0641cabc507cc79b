//! Keeps a task's `period` and `needs` when a request replaces its whole definition but omits `period`, because the
//! client may not know these fields.

use crate::features::periods::form::period_fields;
use crate::form::read;
use crate::task::{Definition, Delivery, Misfire, Overlap, Schedule};
use crate::template::uses_last_success;
use xcron_types::json::merge::merge;
use xcron_types::json::{Invalid, JsonMembers};

/// Whether the definition has a field that cannot be combined with `period`. A request that replaces a task with such a
/// definition is taken to remove `period` on purpose.
pub fn excludes_period(definition: &Definition) -> bool {
    let callback = &definition.callback;
    !definition.schedule.is_periodic()
        || definition.schedule == Schedule::Manual
        || definition.misfire != Misfire::default()
        || definition.overlap != Overlap::QueueOne
        || definition.delivery == Delivery::AtMostOnce
        || callback.batch_max().is_some()
        || (callback.is_template() && uses_last_success(callback))
}

/// Like [`read::whole`], for a body that omits `period`: the task keeps the `period` of the `stored` definition. The
/// task also keeps `needs`, unless the body sets it or makes it null. Returns the definition, and a note for the
/// response.
pub fn keeping_period(
    body: &[u8],
    stored: &Definition,
    namespace: &str,
    now_ms: u64,
) -> Result<(Definition, String), Invalid> {
    let mut kept = period_fields(stored);
    if JsonMembers::parse(body)?.get("needs").is_some() {
        kept.needs = None;
    }
    let fields = if kept.needs.is_some() {
        "`period` and `needs`"
    } else {
        "`period`"
    };
    let note =
        format!("The task keeps its {fields}, which the request omits. To remove {fields}, set `period` to null.");
    let kept = serde_json::to_string(&kept).expect("plain structs always encode");
    let merged = merge(String::from_utf8_lossy(body).trim_start_matches('\u{feff}'), &kept);
    match read::whole(merged.as_bytes(), namespace, now_ms) {
        Ok(definition) => Ok((definition, note)),
        Err(mut invalid) => {
            if invalid.field() == Some("period") {
                invalid.message = format!("{}. {note}", invalid.message);
            }
            Err(invalid)
        }
    }
}
