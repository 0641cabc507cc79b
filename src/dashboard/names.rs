//! The name of a new calendar, channel or alert rule.

use axum::http::StatusCode;

use crate::error::PageError;
use crate::visit::Visit;
use xcron_types::id::TaskId;

/// Returns the name that the visitor has typed into `field`. Fails if it is invalid, or if it is in `taken`, because
/// saving would overwrite what has that name.
pub(crate) fn require_unused_name<'v>(
    visit: &'v Visit,
    field: &str,
    taken: impl IntoIterator<Item = String>,
) -> Result<&'v str, PageError> {
    let name = visit.fields.get(field);
    TaskId::parse(name).map_err(|error| PageError::invalid(field, error))?;

    if taken.into_iter().any(|other| other == name) {
        let detail = visit.t("The name {} is already taken.").with(name);
        return Err(PageError::new(StatusCode::CONFLICT, detail).about(field));
    }
    Ok(name)
}
