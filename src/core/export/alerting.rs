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
    let mut channels = directory
        .channels
        .iter()
        .filter(|(key, _)| is_selected(parts_of(key).0, only));
    match channels.find(|(_, channel)| channel.has_sealed()) {
        Some((key, _)) => Err(SealedChannel(key.clone())),
        // Skip calendars and flows, which `limit_lines` exports.
        None => Ok(RESOURCES[2..]
            .iter()
            .map(|kind| resource_lines(kind, directory, only))
            .collect()),
    }
}

/// Whether an export includes `namespace`. It includes all namespaces unless `only_namespace` is set.
pub(super) fn is_selected(namespace: &str, only_namespace: Option<&str>) -> bool {
    only_namespace.is_none_or(|selected| selected == namespace)
}

/// Exports all resources of one `kind`, such as all channels, as one JSON line each. If `only_namespace` is set,
/// exports only the resources of that namespace.
pub(super) fn resource_lines(kind: &ResourceKind, directory: &Directory, only_namespace: Option<&str>) -> String {
    let kind_name = kind.word;
    let list_definitions = kind.export;

    let mut text = String::new();
    for (key, definition) in list_definitions(directory) {
        let (namespace, name) = parts_of(key);
        if !is_selected(namespace, only_namespace) {
            continue;
        }

        let resource = NamedLine {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            definition,
        };
        let managed_by = directory.owner(kind_name, key);
        text += &format_json_line(kind_name, &resource, managed_by);
    }
    text
}

/// Formats one newline-terminated line of an export, such as `{"v":1,"flow":{...},"owner":"billing"}`.
pub(super) fn format_json_line(field: &str, value: &impl Serialize, owner: Option<&String>) -> String {
    let value = serde_json::to_string(value).expect("plain structs always encode");
    let owner = owner.map_or(String::new(), |owner| {
        format!(",\"owner\":{}", serde_json::json!(owner))
    });
    format!("{{\"v\":{LINE_V1},\"{field}\":{value}{owner}}}\n")
}
