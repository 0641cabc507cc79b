//! The worker's persistent record of its runs, keyed by `webhook-id`. The record keeps a duplicate request from running
//! a command twice, even across restarts.
//!
//! | State | Entered by | A request for this run is |
//! |---|---|---|
//! | unknown | `forget`, after a lost claim or on expiry | started |
//! | claiming | `begin` | refused with 503 |
//! | running | `confirm`, when xcron grants the claim | acknowledged with 202 |
//! | succeeded | `end` | acknowledged with 200 |
//! | failed, not yet reported | `end` | acknowledged with 202 |
//! | failed and reported | `try_mark_reported` | started if its timestamp is newer, or else refused with 409 |
//!
//! For example, a request with timestamp 100 starts a command, which fails. Once the failure is reported, xcron's retry
//! with timestamp 130 starts the command again, whereas a replay of the first request does not.
//!
//! Each run is a file in the state directory, which is replaced atomically and synced. One worker at a time holds the
//! directory's lock. Every method may block on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use tracing::warn;

use xcron_types::jobs::ReportRequest;
use xcron_types::limits::{WORKER_REMEMBERED_MAX, WORKER_REMEMBERED_MS, WORKER_REPORT_URLS_MAX, WORKER_RUNS_MAX};

/// Minimum time for which a finished run is remembered. A signature is valid for five minutes either side of its
/// timestamp, so a replayed request could restart a run that was forgotten sooner.
const REPLAYABLE_MS: u64 = 10 * 60_000;

/// The stored state of one run. It is stored as JSON, so a new field needs a serde default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) job: String,
    /// The newest `webhook-timestamp` among this run's requests. The header is signed, so a replay cannot raise it.
    pub(crate) sent_secs: u64,
    /// The URL paths to which this run's heartbeats and result are sent, oldest first. A repeated request can add one.
    pub(crate) reports: Vec<String>,
    /// The time between two heartbeats.
    pub(crate) heartbeat_ms: u64,
    pub(crate) ended: Option<Ending>,
    /// The final report while it still has to be sent. Cleared once a node accepts it or the worker gives up.
    pub(crate) unreported: Option<ReportRequest>,
    /// The random id with which this worker claims the run, that is, asks xcron for the sole right to execute it.
    /// `None` if the stored run was started without a claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) claimant: Option<String>,
    /// True until an xcron node confirms this worker's claim (its request for the sole right to execute the run). The
    /// command does not start before that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unconfirmed: bool,
    /// Location of the command's log file, as `host:path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ending {
    pub(crate) at_ms: u64,
    pub(crate) has_succeeded: bool,
}

/// The state of a run as it applies to a correctly signed request, which decides the worker's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunState {
    /// The command may start: the run is unknown, or xcron knows that it failed and is retrying it.
    Startable,
    /// The worker has asked xcron for the sole right to execute the run, and is waiting for the decision.
    Claiming,
    /// The command is running, or it has failed and the failure is not reported yet.
    Running,
    Succeeded,
    /// The run has failed, and this request is no newer than the earlier ones, so it is a replay and not a retry.
    FailedAndRequestIsStale,
}

#[derive(Debug)]
pub(crate) struct RunStore {
    directory: PathBuf,
    records: BTreeMap<String, Record>,
    /// The ids of the runs that the previous worker process left running, until they end.
    inherited: BTreeSet<String>,
    _lock: File,
}

impl Record {
    /// The URLs to which the run's heartbeats and result are sent, oldest first. Each is stored as its path.
    pub(crate) fn report_urls(&self) -> &[String] {
        &self.reports
    }

    pub(crate) fn into_report_urls(self) -> Vec<String> {
        self.reports
    }

    /// Whether the run has ended, and its result has been reported or the worker has given up on that.
    fn is_reported(&self) -> bool {
        self.ended.is_some() && self.unreported.is_none()
    }
}

impl RunStore {
    /// Creates and locks the worker's state directory, and loads the runs that an earlier worker process stored there.
    pub(crate) fn open(state_directory: &Path, now_ms: u64) -> anyhow::Result<Self> {
        let directory = state_directory.join("runs");
        let lock = create_and_lock(state_directory, &directory)?;
        let records = read_records(&directory)?;

        // Note the runs that the previous worker process left unfinished. Their commands may still be running, so new
        // runs of the same jobs must wait for them.
        let inherited = records
            .iter()
            .filter(|(_, record)| record.ended.is_none())
            .map(|(id, _)| id.clone())
            .collect();

        let mut run_store = Self {
            directory,
            records,
            inherited,
            _lock: lock,
        };
        run_store.forget_expired(now_ms);
        Ok(run_store)
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Record> {
        self.records.get(id)
    }

    /// The path of the run's file with this extension: `json`, `guard`, `pid` or `progress`.
    pub(crate) fn path(&self, id: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{id}.{extension}"))
    }

    /// Counts the runs that have not ended.
    pub(crate) fn running_count(&self) -> usize {
        self.records.values().filter(|record| record.ended.is_none()).count()
    }

    /// Counts the runs of `job` that have not ended.
    pub(crate) fn running_count_of(&self, job: &str) -> usize {
        let running = self.records.values().filter(|record| record.ended.is_none());
        running.filter(|record| record.job == job).count()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running_count() == 0
    }

    /// Whether every run has ended, and no result is left to report.
    pub(crate) fn are_all_reported(&self) -> bool {
        self.unreported_ids().next().is_none()
    }

    /// Whether a command of `job` that the previous worker process started may still be running.
    pub(crate) fn has_run_from_before_restart(&self, job: &str) -> bool {
        self.inherited
            .iter()
            .filter_map(|id| self.get(id))
            .any(|record| record.job == job)
    }

    /// The ids of the runs that are still running, or whose result is not reported yet.
    pub(crate) fn unreported_ids(&self) -> impl Iterator<Item = &str> {
        let unreported = self.records.iter().filter(|(_, record)| !record.is_reported());
        unreported.map(|(id, _)| id.as_str())
    }

    pub(crate) fn run_state(&self, id: &str, sent_secs: u64) -> RunState {
        match self.records.get(id) {
            None => RunState::Startable,
            Some(record) if record.ended.is_some_and(|ended| ended.has_succeeded) => RunState::Succeeded,
            Some(record) if record.is_unconfirmed && record.ended.is_none() => RunState::Claiming,
            Some(record) if !record.is_reported() => RunState::Running,
            Some(record) if sent_secs > record.sent_secs => RunState::Startable,
            Some(_) => RunState::FailedAndRequestIsStale,
        }
    }

    /// Makes room for one more run: deletes expired records and, if the store is still full, the oldest reported run.
    /// If there is no room, the error names the limit that was reached.
    pub(crate) fn make_room_for_record(&mut self, now_ms: u64) -> Result<(), String> {
        // Unreported runs have a limit of their own, because their records cannot be deleted. They pile up if the
        // worker cannot reach the xcron nodes that its setting `origins` lists.
        let unreported_runs = self.unreported_ids().count();
        if unreported_runs >= WORKER_RUNS_MAX {
            return Err(format!(
                "{WORKER_RUNS_MAX} runs are running or not reported yet; check `origins`"
            ));
        }

        self.forget_expired(now_ms);
        if self.records.len() >= WORKER_REMEMBERED_MAX {
            // A request's signature stays valid for up to ten minutes. If its run were forgotten sooner, a replay of
            // the request would start the run again.
            let cutoff_ms = now_ms.saturating_sub(REPLAYABLE_MS);
            let Some((_ended_ms, oldest_id)) = self.reported_runs_ended_before(cutoff_ms).min() else {
                return Err(format!("{WORKER_REMEMBERED_MAX} runs have ended in ten minutes"));
            };
            self.forget(&oldest_id.clone());
        }
        Ok(())
    }

    /// Saves a run before the worker claims it (asks xcron for the sole right to execute it). If saving fails, the
    /// caller must not claim the run.
    pub(crate) fn begin(&mut self, id: &str, record: Record) -> io::Result<()> {
        // A crash may have left the guard and progress files of an earlier attempt.
        self.remove_command_files(id);
        self.save(id, &record)?;
        self.records.insert(id.to_owned(), record);
        Ok(())
    }

    /// Records that xcron has granted this worker the sole right to execute the run. If saving fails, the caller must
    /// not start the command.
    pub(crate) fn confirm(&mut self, id: &str) -> io::Result<()> {
        let mut record = self.records.get(id).cloned().ok_or(io::ErrorKind::NotFound)?;
        record.is_unconfirmed = false;
        self.begin(id, record)
    }

    /// Adds the timestamp and report path of a repeated request to a run in progress. A request that is not newer than
    /// the earlier ones may be a replay, and changes nothing.
    pub(crate) fn record_repeated_request(&mut self, id: &str, sent_secs: u64, report: &str) {
        if self.records.get(id).is_none_or(|record| sent_secs <= record.sent_secs) {
            return;
        }

        self.update(id, |record| {
            record.sent_secs = sent_secs;
            record.reports.retain(|known| known != report);
            record.reports.push(report.to_owned());
            if record.reports.len() > WORKER_REPORT_URLS_MAX {
                record.reports.remove(0);
            }
        });
    }

    pub(crate) fn end(&mut self, id: &str, ending: Ending, report: ReportRequest) {
        self.update(id, |record| {
            record.ended = Some(ending);
            record.unreported = Some(report);
        });
        self.inherited.remove(id);
        self.remove_command_files(id);
    }

    fn remove_command_files(&self, id: &str) {
        for extension in ["guard", "pid", "progress"] {
            // Ignore errors: most commands never create a progress file.
            drop(fs::remove_file(self.path(id, extension)));
        }
    }

    /// Marks the final report as done after it was sent to the paths in `reports`. Returns `false` and changes nothing
    /// if a request has added another path meanwhile; the caller must then send the report again.
    pub(crate) fn try_mark_reported(&mut self, id: &str, reports: &[String]) -> bool {
        if self.records.get(id).is_some_and(|record| record.reports != reports) {
            return false;
        }

        self.update(id, |record| {
            record.reports = Vec::new();
            record.unreported = None;
        });
        true
    }

    /// Changes a record and tries to save it. The change stays in memory even if saving fails, because a full disk must
    /// not keep a result from being reported.
    fn update(&mut self, id: &str, change: impl FnOnce(&mut Record)) {
        let Some(record) = self.records.get_mut(id) else { return };
        change(record);
        if let Err(error) = self.save(id, &self.records[id]) {
            warn!(id, %error, "cannot save a run; a restart would lose its latest state");
        }
    }

    fn save(&self, id: &str, record: &Record) -> io::Result<()> {
        let draft = self.directory.join("draft");
        let mut file = private_file(&draft)?;
        file.write_all(&serde_json::to_vec(record)?)?;
        file.sync_all()?;

        fs::rename(draft, self.path(id, "json"))?;
        File::open(&self.directory)?.sync_all()
    }

    /// Yields the end time and the id of each reported run that ended before `before_ms`.
    fn reported_runs_ended_before(&self, before_ms: u64) -> impl Iterator<Item = (u64, &String)> {
        let reported = self.records.iter().filter(|(_, record)| record.is_reported());
        let ends = reported.filter_map(|(id, record)| Some((record.ended?.at_ms, id)));
        ends.filter(move |(at_ms, _)| *at_ms < before_ms)
    }

    fn forget_expired(&mut self, now_ms: u64) {
        let expired = self.reported_runs_ended_before(now_ms.saturating_sub(WORKER_REMEMBERED_MS));
        for id in expired.map(|(_, id)| id.clone()).collect::<Vec<_>>() {
            self.forget(&id);
        }
    }

    pub(crate) fn forget(&mut self, id: &str) {
        self.records.remove(id);
        if let Err(error) = fs::remove_file(self.path(id, "json")) {
            warn!(id, %error, "cannot delete the file of an old run");
        }
    }
}

/// Creates the worker's state directory with `runs_directory` inside it, and locks it against other workers. The lock
/// lasts until the returned file is dropped.
fn create_and_lock(state_directory: &Path, runs_directory: &Path) -> anyhow::Result<File> {
    let name = state_directory.display();
    let unusable = || format!("cannot use {name} for the worker's state; set `state`");
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(runs_directory)
        .with_context(unusable)?;

    let lock = private_file(&state_directory.join("lock")).with_context(unusable)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => bail!("another worker is using {name}; stop it, or set `state`"),
        Err(TryLockError::Error(cause)) => return Err(cause).context(format!("cannot lock {name}")),
    }

    // A new directory survives a power cut only once its parent is synced.
    File::open(state_directory)?.sync_all()?;
    // Ignore errors here, because the worker may not be allowed to read the state directory's parent.
    drop(File::open(state_directory.join("..")).and_then(|parent| parent.sync_all()));
    Ok(lock)
}

/// Loads each `RUN_ID.json` in `directory`, keyed by run id. A damaged file is an error, because ignoring it could
/// execute its run twice.
fn read_records(directory: &Path) -> anyhow::Result<BTreeMap<String, Record>> {
    let mut records = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let file_name = path.file_name().and_then(|name| name.to_str());
        let Some(id) = file_name.and_then(|name| name.strip_suffix(".json")) else {
            continue;
        };

        let record = read_record(&path).with_context(|| {
            format!(
                "cannot read {}; if you delete it, its run may be repeated",
                path.display()
            )
        })?;
        records.insert(id.to_owned(), record);
    }
    Ok(records)
}

fn read_record(path: &Path) -> anyhow::Result<Record> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Creates or empties a file that only this user can read. The worker's state contains report URLs, and anyone who
/// knows such a URL can report a result for its run.
pub(crate) fn private_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::jobs::{ReportRequest, ReportStatus};

    const SENT: u64 = 100;

    fn running() -> Record {
        Record {
            job: "clearing".to_owned(),
            sent_secs: SENT,
            reports: vec!["/1".to_owned()],
            heartbeat_ms: 1_000,
            ended: None,
            unreported: None,
            claimant: None,
            is_unconfirmed: false,
            log: None,
        }
    }

    /// A store in which the run `a` is running.
    fn run_store() -> (RunStore, tempfile::TempDir) {
        let state = tempfile::tempdir().expect("a temporary directory");
        let mut run_store = RunStore::open(state.path(), 0).expect("writable");
        run_store.begin("a", running()).expect("writable");
        (run_store, state)
    }

    fn end(run_store: &mut RunStore, has_succeeded: bool) {
        let ending = Ending {
            at_ms: 0,
            has_succeeded,
        };
        run_store.end("a", ending, ReportRequest::new(ReportStatus::Failed));
    }

    #[test]
    fn a_failed_run_starts_again_only_after_its_report_and_for_a_newer_request() {
        let (mut run_store, _state) = run_store();
        end(&mut run_store, false);
        assert_eq!(run_store.run_state("a", SENT + 1), RunState::Running);
        assert!(run_store.try_mark_reported("a", &running().reports));
        assert_eq!(run_store.run_state("a", SENT), RunState::FailedAndRequestIsStale);
        assert_eq!(run_store.run_state("a", SENT + 1), RunState::Startable);
    }

    #[test]
    fn only_a_newer_request_adds_its_report_url() {
        let (mut run_store, _state) = run_store();
        run_store.record_repeated_request("a", SENT, "/replayed");
        run_store.record_repeated_request("a", SENT + 1, "/2");
        run_store.record_repeated_request("a", SENT + 1, "/replayed");
        assert_eq!(run_store.records["a"].reports, ["/1", "/2"]);
        for later in 2..=WORKER_REPORT_URLS_MAX as u64 {
            run_store.record_repeated_request("a", SENT + later, &format!("/later/{later}"));
        }
        assert_eq!(run_store.records["a"].reports[0], "/2");
    }

    #[test]
    fn a_report_url_that_arrives_during_the_final_report_is_not_missed() {
        let (mut run_store, _state) = run_store();
        end(&mut run_store, false);
        run_store.record_repeated_request("a", SENT + 1, "/2");
        assert!(!run_store.try_mark_reported("a", &running().reports));
        assert_eq!(run_store.unreported_ids().count(), 1);
    }

    #[test]
    fn a_reported_run_is_forgotten_with_age_and_an_unreported_one_is_not() {
        let (mut run_store, _state) = run_store();
        end(&mut run_store, true);
        run_store.forget_expired(WORKER_REMEMBERED_MS + 1);
        run_store.try_mark_reported("a", &running().reports);
        run_store.forget_expired(WORKER_REMEMBERED_MS);
        assert_eq!(run_store.run_state("a", SENT), RunState::Succeeded);
        run_store.forget_expired(WORKER_REMEMBERED_MS + 1);
        assert_eq!(run_store.run_state("a", SENT), RunState::Startable);
        assert!(!run_store.path("a", "json").exists());
    }

    #[test]
    fn a_full_store_forgets_its_oldest_run_once_that_cannot_be_replayed() {
        let (mut run_store, _state) = run_store();
        for at_ms in 1..WORKER_REMEMBERED_MAX as u64 {
            let ended = Some(Ending {
                at_ms,
                has_succeeded: true,
            });
            run_store
                .records
                .insert(at_ms.to_string(), Record { ended, ..running() });
        }
        assert!(run_store.make_room_for_record(REPLAYABLE_MS).is_err());
        assert_eq!(run_store.make_room_for_record(2 * REPLAYABLE_MS), Ok(()));
        assert_eq!(
            ["a", "1", "2"].map(|id| run_store.get(id).is_some()),
            [true, false, true]
        );
    }

    #[test]
    fn a_run_is_stored_in_these_bytes() {
        let (mut run_store, _state) = run_store();
        end(&mut run_store, false);
        let stored = fs::read_to_string(run_store.path("a", "json")).expect("saved");
        let golden = r#"{"job":"clearing","sent_secs":100,"reports":["/1"],"heartbeat_ms":1000,"ended":{"at_ms":0,"has_succeeded":false},"unreported":{"status":"failed"}}"#;
        assert_eq!(stored, golden);
    }

    #[test]
    fn a_damaged_file_is_named() {
        let state = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(state.path().join("runs")).expect("writable");
        fs::write(state.path().join("runs/a.json"), "{").expect("writable");
        let error = RunStore::open(state.path(), 0).expect_err("damaged").to_string();
        assert!(error.contains("runs/a.json"), "{error}");
    }
}
