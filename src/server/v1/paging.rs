//! What the lists of tasks and of runs share: the `target` filter, positions in time, and missing groups.

use url::Url;

use crate::http::ApiError;
use xcron_cluster::router::{DueCursor, Missing};
use xcron_core::target::{Target, is_callable, target_in};
use xcron_types::common::MissingGroup;
use xcron_types::id::{Namespace, TaskKey};

/// The `incomplete` field of a response.
pub(super) fn incomplete(missing: &[Missing]) -> Vec<MissingGroup> {
    let group = |missing: &Missing| MissingGroup {
        group: missing.group.0,
        reason: missing.reason.clone(),
    };
    missing.iter().map(group).collect()
}

/// Parses the `target` filter. A URL with a path is rejected, because the path would be ignored.
pub(super) fn target(namespace: &Namespace, value: Option<&str>) -> Result<Option<Target>, ApiError> {
    let Some(value) = value else { return Ok(None) };
    let is_bare = |url: &Url| url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    if !Url::parse(value).is_ok_and(|url| is_callable(&url) && is_bare(&url)) {
        return Err(ApiError::malformed(format!(
            "invalid `target` {value:?}: must be a scheme, host and port, such as https://example.com:8443"
        )));
    }
    let namespace = (!namespace.is_default()).then_some(namespace.as_str());
    Ok(Some(target_in(namespace, value)))
}

/// A position in time, as page tokens have it.
pub(super) fn due_text(DueCursor { at_ms, key }: DueCursor) -> String {
    format!("{at_ms}-{key:?}")
}

/// The reverse of [`due_text`].
pub(super) fn read_due(text: &str) -> Option<DueCursor> {
    let (at_ms, key) = text.split_once('-')?;
    let key = u128::from_str_radix(key, 16).ok().filter(|_| key.len() == 32)?;
    Some(DueCursor {
        at_ms: at_ms.parse().ok()?,
        key: TaskKey(key.to_be_bytes()),
    })
}
