//! Reads the URL or the name for which a user asks for a signing secret (`core/signing.rs`).

use crate::form::url;
use crate::origin::origin_text;
use xcron_types::id::TaskId;

/// The subject of the secret that a user asks for with a URL or a name. The error is a message.
pub fn subject_of(text: &str) -> Result<String, String> {
    if !text.contains('/') {
        TaskId::parse(text).map_err(|error| format!("the secret's name {error}"))?;
        return Ok(text.to_owned());
    }
    url::check(text).map_err(|error| format!("the URL {error}"))?;
    Ok(origin_text(text).unwrap_or_default())
}
