//! The lines of channels, alert rules and calendars in an export, such as `{"v":1,"channel":{...}}`.

use serde::{Deserialize, Serialize};

use crate::directory::Directory;
use crate::directory::resource::{RESOURCES, ResourceKind};
use crate::export::LINE_V1;
use crate::flow::parts_of;

/// A channel, a rule or a calendar, with the body of the `PUT` that creates it.
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedLine<T> {
    pub namespace: String,
    pub name: String,
    pub definition: T,
}

/// Error: a channel cannot be exported because its secrets are still encrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the secrets of channel {0} are encrypted")]
pub struct SealedChannel(String);

/// The newline-terminated export lines of the channels and alert rules in the namespace `only`, or in all namespaces.
/// Channels come first, and include their secrets.
pub fn alerting_lines(directory: &Directory, only: Option<&str>) -> Result<String, SealedChannel> {
    let mut channels = directory.channels.iter().filter(|(key, _)| is_wanted(key, only));
    match channels.find(|(_, channel)| channel.has_sealed()) {
        Some((key, _)) => Err(SealedChannel(key.clone())),
        // Skip calendars and flows, which `limit_lines` exports.
        None => Ok(RESOURCES[2..].iter().map(|kind| lines(kind, directory, only)).collect()),
    }
}

fn is_wanted(key: &str, only: Option<&str>) -> bool {
    only.is_none_or(|only| only == parts_of(key).0)
}

/// The export lines of all resources of one `kind`, in the namespace `only` or, with `None`, in all namespaces.
pub(super) fn lines(kind: &ResourceKind, directory: &Directory, only: Option<&str>) -> String {
    let mut text = String::new();
    for (key, definition) in (kind.export)(directory) {
        if !is_wanted(key, only) {
            continue;
        }

        let (namespace, name) = parts_of(key);
        let resource = NamedLine {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            definition,
        };
        text += &line(kind.word, &resource, directory.owner(kind.word, key));
    }
    text
}

pub(super) fn line(field: &str, value: &impl Serialize, owner: Option<&String>) -> String {
    let value = serde_json::to_string(value).expect("plain structs always encode");
    let owner = owner.map_or(String::new(), |owner| {
        format!(",\"owner\":{}", serde_json::json!(owner))
    });
    format!("{{\"v\":{LINE_V1},\"{field}\":{value}{owner}}}\n")
}
