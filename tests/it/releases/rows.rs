//! Decoding a stored row and encoding it again gives the same bytes. Otherwise a node that rewrites the row would
//! diverge from a peer of the previous release.
//!
//! The types in memory may change freely, so these tests use only their decoders and encoders. They recognise what a
//! row contains by its bytes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use xcron_core::auxiliary::{AuxKey, AuxKind, AuxRow, Freeze, GroupTracking};
use xcron_core::backup::{BackupPart, BackupRow};
use xcron_core::features::alerts::incidents::IncidentLog;
use xcron_core::features::alerts::rows::{Collected, Mailbox, Outbox, SentMessages};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::alerts::shared::{EventInbox, SharedOutbox};
use xcron_core::features::calendars::CalendarCopy;
use xcron_core::features::overdue::expired::ExpiredFailures;
use xcron_core::features::periods::ledger::{ClosedPeriod, RestoredLedgers};
use xcron_core::features::recovery::ParkedRow;
use xcron_core::features::runs::output::{KeptOutput, OutputUsage};
use xcron_core::features::runs::{HourCounts, RunRow, RunUsage};
use xcron_core::flow::RateLimitSlots;
use xcron_core::stored::{self, RecordError};
use xcron_core::target::Target;
use xcron_core::task::failure_ranges::FailureRange;
use xcron_core::task::revisions::Revisions;
use xcron_core::task::{AttemptDetail, AttemptRecord, Counts, Life, LiveFire, Outcome, Trigger};
use xcron_storage::identity::DataDirectory;
use xcron_storage::store::{GroupStore, Kv};
use xcron_types::id::GroupCount;

use super::fixture::{stored as release_folder, unpack};
use super::offline::{ReplayedDirectory, base_of_backup, children, file_name, replay_onto_base};

/// The version byte of a task's state, and of an auxiliary row.
const VERSION: u8 = 1;

macro_rules! releases {
    ($($test:ident: $release:literal,)*) => {$(
        #[tokio::test]
        async fn $test() {
            rows_keep_their_bytes($release).await;
        }
    )*};
}

releases! {
    the_rows_of_6b0957a_keep_their_bytes: "6b0957a",
}

/// These replay the same logs as `digests.rs`, which takes too long to do twice in the gate.
mod campaign {
    use super::rows_keep_their_bytes;

    releases! {
        the_rows_of_d25d430_keep_their_bytes: "d25d430",
        the_rows_of_0742030_keep_their_bytes: "0742030",
        the_rows_of_7924237_keep_their_bytes: "7924237",
        the_rows_of_359c0a0_keep_their_bytes: "359c0a0",
        the_rows_of_3fa4523_keep_their_bytes: "3fa4523",
        the_rows_of_4d078a7_keep_their_bytes: "4d078a7",
        the_rows_of_b9174d4_keep_their_bytes: "b9174d4",
    }
}

async fn rows_keep_their_bytes(release: &str) {
    let mut changed = BTreeSet::new();
    let mut count = 0;
    for (archive, rows) in rows_of_release(release).await {
        for row in rows.written.iter().chain(&rows.replayed) {
            let (what, bytes) = describe(row);
            let encoded = encode_again(row).unwrap_or_else(|error| panic!("{archive}, {what}: {error}"));
            if encoded != bytes {
                let [was, is] = [bytes, encoded.as_slice()].map(<[u8]>::escape_ascii);
                changed.insert(format!("{archive}, {what}\nwas {was}\nis  {is}"));
            }
            count += 1;
        }
    }

    assert!(count > 0, "the release has no rows");
    let examples: Vec<&str> = changed.iter().take(10).map(String::as_str).collect();
    assert!(
        changed.is_empty(),
        "{} rows change:\n{}",
        changed.len(),
        examples.join("\n")
    );
}

/// The rows of one archive.
#[derive(Default)]
struct Rows {
    /// The rows as the release has written them.
    written: Vec<BackupRow>,
    /// The rows after this build has replayed the logs. A killed node has most of its data only there.
    replayed: Vec<BackupRow>,
}

/// The name and the rows of each of the release's archives.
async fn rows_of_release(release: &str) -> Vec<(String, Rows)> {
    let mut archives = Vec::new();
    for archive in children(&release_folder(release)) {
        if let Some(name) = file_name(&archive).strip_suffix(".tar.gz") {
            let root = tempfile::tempdir().expect("a temporary directory");
            unpack(&archive, root.path());
            archives.push((name.to_owned(), rows_in_folder(root.path()).await));
        }
    }
    archives
}

/// Reads the data directories and the unencrypted backups in `root`, at any depth.
async fn rows_in_folder(root: &Path) -> Rows {
    let mut rows = Rows::default();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let has_log = folder.join("log").is_dir();
        if has_log && DataDirectory::is_in(&folder) {
            let directory = ReplayedDirectory::open(&folder).await;
            rows.written.extend(rows_of_store(&directory.on_disk, directory.groups));
            rows.replayed
                .extend(rows_of_store(&directory.replayed, directory.groups));
        } else if !folder.join("manifest.json").exists() {
            folders.extend(children(&folder).into_iter().filter(|path| path.is_dir()));
        } else if let Some(base) = base_of_backup(&folder) {
            if has_log {
                let replayed = replay_onto_base(&folder, base.clone());
                rows.replayed.extend(rows_of_parts(replayed));
            }
            rows.written.extend(rows_of_parts(base));
        }
    }
    rows
}

fn rows_of_store(kv: &Arc<dyn Kv>, groups: GroupCount) -> Vec<BackupRow> {
    let mut rows = Vec::new();
    for group in groups.with_directory() {
        let (store, meta) = GroupStore::open(kv.clone(), groups, group).expect("a group");
        for part in store.backup_view(0, meta.state).parts() {
            rows.extend(part.expect("the rows are readable").rows);
        }
    }
    rows
}

fn rows_of_parts(parts: Vec<BackupPart>) -> impl Iterator<Item = BackupRow> {
    parts.into_iter().flat_map(|part| part.rows)
}

/// The row's kind in words, and its value.
fn describe(row: &BackupRow) -> (String, &[u8]) {
    match row {
        BackupRow::Task(_, bytes) => ("a task".to_owned(), bytes),
        BackupRow::State(_, bytes) => ("a task's state".to_owned(), bytes),
        BackupRow::History(_, _, bytes) => ("a page of a history".to_owned(), bytes),
        BackupRow::Directory(bytes) => ("the directory".to_owned(), bytes),
        BackupRow::Auxiliary(key, bytes) => (format!("a row of the kind {:?}", key.kind), bytes),
    }
}

/// A dated task and a crontab import are read with the policies that their release implied, which an encoding then states.
fn encode_task_again(bytes: &[u8]) -> Result<Vec<u8>, RecordError> {
    let task = stored::decode_task(bytes)?;
    let encoded = stored::encode_task(&task);

    let is_crontab_import = task.definition.labels.iter().any(|(name, _)| name == "crontab");
    if is_crontab_import || task.definition.names_its_date() {
        assert_eq!(stored::decode_task(&encoded)?, task);
        return Ok(bytes.to_vec());
    }
    Ok(encoded)
}

fn encode_again(row: &BackupRow) -> Result<Vec<u8>, RecordError> {
    Ok(match row {
        BackupRow::Task(_, bytes) => encode_task_again(bytes)?,
        BackupRow::State(_, bytes) => stored::encode_state(&stored::decode_state(bytes)?),
        BackupRow::History(_, _, bytes) => stored::encode_page(&stored::decode_page(bytes)?),
        BackupRow::Directory(bytes) => stored::encode_directory(&stored::decode_directory(bytes)?),
        BackupRow::Auxiliary(key, bytes) => encode_auxiliary_again(key, bytes)?,
    })
}

fn encode_auxiliary_again(key: &AuxKey, bytes: &[u8]) -> Result<Vec<u8>, RecordError> {
    fn again<Row: AuxRow>(bytes: &[u8]) -> Result<Vec<u8>, RecordError> {
        Ok(Row::decode(bytes)?.encode())
    }

    match key.kind {
        AuxKind::AttemptDetail => again::<AttemptDetail>(bytes),
        AuxKind::Run => again::<RunRow>(bytes),
        AuxKind::RunCounts => again::<HourCounts>(bytes),
        AuxKind::RunUsage => again::<RunUsage>(bytes),
        AuxKind::AlertRules => again::<RuleSet>(bytes),
        AuxKind::AlertEvents => again::<Outbox>(bytes),
        AuxKind::AlertState => again::<Collected>(bytes),
        AuxKind::AlertMessage => again::<Mailbox>(bytes),
        AuxKind::Calendar => again::<CalendarCopy>(bytes),
        AuxKind::FlowTurns => again::<RateLimitSlots>(bytes),
        AuxKind::AlertHistory => again::<SentMessages>(bytes),
        AuxKind::SharedEvents => again::<SharedOutbox>(bytes),
        AuxKind::AlertInbox => again::<EventInbox>(bytes),
        AuxKind::Output => again::<KeptOutput>(bytes),
        AuxKind::OutputUsage => again::<OutputUsage>(bytes),
        AuxKind::ClosedPeriod => again::<ClosedPeriod>(bytes),
        AuxKind::RestoredLedgers => again::<RestoredLedgers>(bytes),
        AuxKind::Freeze => again::<Freeze>(bytes),
        AuxKind::ExpiredFailures => again::<ExpiredFailures>(bytes),
        AuxKind::Revisions => again::<Revisions>(bytes),
        // The page's own type is private.
        AuxKind::FailurePage => {
            let ranges: Vec<FailureRange> = stored::decode("page of failures", VERSION, bytes)?;
            Ok(stored::versioned(VERSION, &ranges))
        }
        AuxKind::Tracking if is_incident_log(key) => again::<IncidentLog>(bytes),
        AuxKind::Tracking if key.order.starts_with(b"parked") => again::<ParkedRow>(bytes),
        AuxKind::Tracking if key.order.is_empty() => again::<GroupTracking>(bytes),
        // The markers of the apply rules have no content.
        AuxKind::Tracking | AuxKind::Recording | AuxKind::LedgersKept => Ok(vec![VERSION]),
    }
}

fn is_incident_log(key: &AuxKey) -> bool {
    key.kind == AuxKind::Tracking && key.order.starts_with(b"incidents/")
}

/// The rows that a release has written into the archive `NAME.tar.gz`. The name begins with the release.
async fn written_rows(name: &str) -> Vec<BackupRow> {
    let root = tempfile::tempdir().expect("a temporary directory");
    unpack(&release_folder(&format!("{name}.tar.gz")), root.path());
    rows_in_folder(root.path()).await.written
}

/// The encoded directories among the [`written_rows`].
async fn directories(name: &str) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    for row in written_rows(name).await {
        if let BackupRow::Directory(bytes) = row {
            values.push(bytes.to_vec());
        }
    }
    values
}

#[track_caller]
fn assert_some_value_contains(values: &[Vec<u8>], text: &str) {
    let has_text = |value: &Vec<u8>| value.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(values.iter().any(has_text), "no row has {text}");
}

#[tokio::test]
async fn the_fixtures_have_every_mark_of_the_directory() {
    // Only a cluster of several nodes has a roster.
    let of_cluster = directories("b9174d4/added-clean").await;
    let directories = [directories("6b0957a/marks").await, of_cluster].concat();

    for mark in [
        "last-backup",
        "followed",
        "restored",
        "frozen",
        "lineage",
        "rehearsal",
        "follower-problem",
        "follower-node",
        "roster",
        "revoked-tokens",
    ] {
        assert_some_value_contains(&directories, &format!("xcron.internal/{mark}"));
    }
}

#[tokio::test]
async fn the_fixtures_have_every_option_that_a_rule_stores_as_a_label() {
    let directories = directories("6b0957a/marks").await;

    // The byte between a label's name and its value is the value's length.
    for label in [
        "=cluster\x04true",
        "=cluster\x05false",
        "=incidents\x04true",
        "=incidents\x05false",
        "=team\x04true",
    ] {
        assert_some_value_contains(&directories, label);
    }
}

#[tokio::test]
async fn the_fixtures_have_every_fact_that_a_trouble_stores_as_a_cause() {
    let mut logs = Vec::new();
    for row in written_rows("6b0957a/marks").await {
        if let BackupRow::Auxiliary(key, bytes) = row
            && is_incident_log(&key)
        {
            logs.push(bytes.to_vec());
        }
    }

    for cause in ["=room ", "=target ", "=cluster"] {
        assert_some_value_contains(&logs, cause);
    }
}

/// The frozen layout of a task's state: its fields, of which the unfinished runs are the seventh, and its sections.
type StoredState = (
    Target,
    u32,
    Life,
    Option<u64>,
    u64,
    Counts,
    Vec<LiveFire>,
    Vec<Outcome>,
    Vec<AttemptRecord>,
    Option<u64>,
    Vec<(u8, Vec<u8>)>,
);
/// The frozen layout of a range of failures. It begins with the first failure, and ends with whether a retry is requested.
type StoredRange = (Outcome, u32, u64, u64, u64, bool);

const RECENT_FAILURES_SECTION: u8 = 9;
const FAILURE_RANGES_SECTION: u8 = 39;

#[tokio::test]
async fn the_fixtures_have_open_failures_in_every_store() {
    let rows = written_rows("6b0957a/paged").await;
    let is_page = |row: &BackupRow| matches!(row, BackupRow::Auxiliary(key, _) if key.kind == AuxKind::FailurePage);
    assert!(rows.iter().any(is_page));

    let state = rows.iter().find_map(|row| match row {
        BackupRow::State(_, bytes) => Some(bytes),
        _ => None,
    });
    let state: StoredState = stored::decode("state", VERSION, state.expect("one task")).expect("a state");
    let (.., live, _, _, _, sections) = state;
    let section = |number: u8| {
        &sections
            .iter()
            .find(|section| section.0 == number)
            .expect("a section")
            .1
    };
    let recent: Vec<Outcome> = postcard::from_bytes(section(RECENT_FAILURES_SECTION)).expect("failures");
    let (ranges, pages, _paged_runs): (Vec<StoredRange>, u32, u64) =
        postcard::from_bytes(section(FAILURE_RANGES_SECTION)).expect("ranges");

    assert!(pages > 0);
    assert!(recent.iter().any(Outcome::is_in_doubt));
    assert!(ranges.iter().any(|(first, ..)| first.is_in_doubt()));
    assert!(ranges.iter().any(|&(.., is_retry_requested)| is_retry_requested));
    assert!(live.iter().any(|run| matches!(run.fire.trigger, Trigger::Redrive(_))));
}
