//! The lines of channels, alert rules and calendars in an export, such as `{"v":1,"channel":{...}}`.

use serde::{Deserialize, Serialize};

use crate::directory::Directory;
use crate::export::LINE_V1;
use crate::flow::parts_of;
use crate::form::{channel, rule};

/// A channel, a rule or a calendar, with the body of the `PUT` that creates it.
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedLine<T> {
    pub namespace: String,
    pub name: String,
    pub definition: T,
}

/// An export cannot have a channel whose secrets are still encrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the secrets of channel {0} are encrypted")]
pub struct SealedChannel(String);

/// The lines of all namespaces or of one, each with its end. Channels come first, with their secrets.
pub fn alerting_lines(directory: &Directory, only: Option<&str>) -> Result<String, SealedChannel> {
    let is_wanted = |key: &str| only.is_none_or(|only| only == parts_of(key).0);
    let mut lines = String::new();
    for (key, stored) in directory.channels.iter().filter(|(key, _)| is_wanted(key)) {
        if stored.has_sealed() {
            return Err(SealedChannel(key.clone()));
        }
        lines += &line("channel", key, channel::reveal(stored));
    }
    for (key, stored) in directory.rules.iter().filter(|(key, _)| is_wanted(key)) {
        lines += &line("alert", key, rule::show_rule(stored));
    }
    Ok(lines)
}

pub(super) fn line(field: &str, key: &str, definition: impl Serialize) -> String {
    let (namespace, name) = parts_of(key);
    let named = NamedLine {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        definition,
    };
    let named = serde_json::to_string(&named).expect("plain structs always encode");
    format!("{{\"v\":{LINE_V1},\"{field}\":{named}}}\n")
}
