//! The response of `GET /v1/cluster/settings`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings with which the nodes run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The settings by node id. A node is missing if it has not responded.
    pub nodes: BTreeMap<String, NodeSettings>,
}

/// One node's settings, limited to those that a new node would also need to join the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The name or IP address at which other nodes reach the node.
    pub host: String,
    /// Each setting's value in TOML. Passwords and the watchdog's URL are replaced by `***`.
    pub settings: BTreeMap<String, String>,
    /// Fingerprints of the keys in `secret_file`, `header_key_file` and the `backup.key` of `xcron setup`, in the order
    /// of each file.
    pub keys: BTreeMap<String, Vec<KeyFingerprint>>,
}

impl NodeSettings {
    /// The entry of `keys` for the cluster secret.
    pub const SECRET: &str = "secret_file";
    /// The entry of `keys` for the keys that encrypt task headers.
    pub const HEADER_KEYS: &str = "header_key_file";
    /// The entry of `keys` for the backup's keys, which is also the name of their file.
    pub const BACKUP_KEYS: &str = "backup.key";

    /// Returns the fingerprints of the keys in `file`, which names an entry of `keys`. Empty if the node has no such
    /// file.
    pub fn keys_in(&self, file: &str) -> &[KeyFingerprint] {
        self.keys.get(file).map_or(&[], Vec::as_slice)
    }
}

/// Identifies a key without revealing it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeyFingerprint {
    /// The key's fingerprint. Equal keys have equal ids.
    pub id: String,
    /// Whether the key is insecure because it is publicly known text, such as the `BEGIN` line of a PEM file.
    pub public: bool,
}
