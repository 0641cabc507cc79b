//! Reads an unpacked data directory or backup without starting a node.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use xcron_cluster::format1;
use xcron_cluster::raft::recover;
use xcron_core::backup::log::LogObject;
use xcron_core::backup::{BackupPart, file};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::disk::DiskOf;
use xcron_server::config::Config;
use xcron_server::node::Replaying;
use xcron_storage::identity::DataDirectory;
use xcron_storage::store::Kv;
use xcron_storage::store::fjall_kv::{FjallKv, StoreMemory};
use xcron_storage::store::overlay::Overlay;
use xcron_storage::wal::{self, Wal, Writer};
use xcron_types::id::GroupCount;

use super::fixture::text_of;

pub fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("a name")
}

/// The entries of `folder`, sorted by name.
pub fn children(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths
}

/// A data directory whose logs were replayed onto its rows, as a start does.
pub struct ReplayedDirectory {
    pub groups: GroupCount,
    /// The rows before the replay.
    pub on_disk: Arc<dyn Kv>,
    pub replayed: Arc<dyn Kv>,
    _idle_writer: Writer,
    pub log: Wal,
    _lock: Arc<DataDirectory>,
}

impl ReplayedDirectory {
    pub async fn open(path: &Path) -> Self {
        let data = Arc::new(DataDirectory::open(path).expect("a data directory"));
        format1::migrate(data.clone(), DiskOf(path.to_owned()))
            .await
            .expect("it is whole");
        let groups = data.stored().expect("readable").expect("an identity").groups;

        let files = Arc::new(data.open_log().expect("a log"));
        let clock = Arc::new(SystemClock::default());
        let opened = wal::open(files, wal::Options::default(), clock, Arc::default(), Arc::default());
        let (log, idle_writer) = opened.expect("the log is whole");

        let on_disk = FjallKv::open_sized(&data.state(), StoreMemory::of_cache(32 << 20), 64);
        let on_disk: Arc<dyn Kv> = Arc::new(on_disk.expect("the store is whole"));
        let replayed: Arc<dyn Kv> = Arc::new(Overlay::new(on_disk.clone()));
        recover::replay(&log, &replayed, groups).expect("the logs apply");

        Self {
            groups,
            on_disk,
            replayed,
            _idle_writer: idle_writer,
            log,
            _lock: data,
        }
    }
}

fn read(file: &Path) -> Vec<u8> {
    fs::read(file).expect("a file of the backup")
}

/// The parts of a single backup, or of a continuous backup's base. `None` if the backup is encrypted.
pub fn base_of_backup(path: &Path) -> Option<Vec<BackupPart>> {
    let manifest: Value = serde_json::from_slice(&read(&path.join("manifest.json"))).expect("JSON");
    if !manifest["details"]["key"].is_null() {
        return None;
    }

    let mut parts = Vec::new();
    for name in manifest["parts"].as_array().expect("a list") {
        let bytes = file::decompress(&read(&path.join("parts").join(text_of(name)))).expect("it is whole");
        parts.push(BackupPart::decode(&bytes).expect("a part"));
    }
    Some(parts)
}

/// Replays the log of the continuous backup in `path` onto its `base`, and returns the resulting rows.
pub fn replay_onto_base(path: &Path, base: Vec<BackupPart>) -> Vec<BackupPart> {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let mut store = Replaying::begin(scratch.path(), &Config::default()).expect("an empty store");
    for part in base {
        store.add(part).expect("the part fits");
    }

    for file in children(&path.join("log")) {
        let object = LogObject::decode(&read(&file)).expect("a log object");
        store.replay_with(&object.read, None).expect("the entries apply");
    }
    store.parts().collect::<Result<_, _>>().expect("the rows are readable")
}
