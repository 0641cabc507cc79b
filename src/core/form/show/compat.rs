//! Public functions of earlier releases that the product no longer calls. Their types lack the later fields of a task.

use std::borrow::Cow;

use crate::features::periods::form::period_fields;
use crate::form::json::convert;
use crate::form::show::{public_spec, schedule_spec, spec};
use crate::task::Definition;
use xcron_types::json::Duration;
use xcron_types::task as api;

/// Like [`spec`].
pub fn whole(stored: &Definition, url: impl Fn(&str) -> Cow<'_, str>) -> Result<api::Definition, serde_json::Error> {
    convert(spec(stored, url)?)
}

/// Like [`public_spec`].
pub fn public(stored: &Definition, url: impl Fn(&str) -> Cow<'_, str>) -> Result<api::Definition, serde_json::Error> {
    convert(public_spec(stored, url)?)
}

/// Like [`schedule_spec`].
pub fn schedule(stored: &Definition) -> api::Schedule {
    convert(schedule_spec(stored)).expect("released clients can read every stored schedule")
}

/// Adds the fields that the frozen [`api::Definition`] lacks to the result of [`whole`] or [`public`].
pub fn complete(shown: api::Definition, stored: &Definition) -> api::TaskSpec {
    let mut spec = api::TaskSpec::from(shown);
    let periods = period_fields(stored);

    spec.period = periods.period;
    spec.needs = periods.needs;
    spec.overdue_after = stored.overdue_after_ms.map(Duration::from_millis);
    spec
}
