//! Runs one background calendar task for each group that this node leads.
//!
//! The task copies new calendar versions into the group, recomputes due times after a change
//! (`calendars/reschedule.rs`), and raises expiry alerts (`calendars/expiry.rs`). Progress is stored in the group's
//! rows, so a new leader continues where the old one stopped.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::features::calendars::reschedule::Progress;
use crate::features::task_page::{FIRST_PAGE, TaskPage};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::KnownDirectory;
use xcron_cluster::router::alerts::alert_rows;
use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::directory::Directory;
use xcron_core::features::calendars::{CalendarCopy, CalendarId};
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, CalendarUpdate, SeenCalendar};
use xcron_core::secondary_index::IndexTerm;
use xcron_runtime::failure::Failure;
use xcron_runtime::searches::Searches;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::StoreError;
use xcron_types::id::TaskKey;

mod expiry;
mod reschedule;

/// How often a leader looks at the calendars that have changed lately.
const TICK: Duration = Duration::from_secs(1);
/// Replaces [`TICK`] when the node uses the test clock. Short, because a request to advance that clock waits for
/// calendar changes to take effect.
const FROZEN_TICK: Duration = Duration::from_millis(10);
/// Polling interval when no calendar has changed recently. Polling cannot stop, because a run that began before a
/// calendar change may store a next due time from the old calendar much later.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const RECENT_CHANGE_MS: u64 = 120_000;
/// Maximum number of tasks read in one step and rescheduled by one log entry.
const STEP_TASKS: usize = 256;

/// The empty key prefix, which selects all rows of a kind.
const ALL_ROWS: &[u8] = &[];

pub struct CalendarParts {
    pub groups: Groups,
    pub directory: KnownDirectory,
    pub searches: Searches,
    pub trusted_clock: TrustedClock,
    /// How long a finished task is kept, in milliseconds.
    pub retention_ms: u64,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
}

struct Leader {
    parts: Arc<CalendarParts>,
    group: LedGroup,
}

/// Runs the calendar loop of every group that this node leads, until the future is dropped.
pub async fn keep_calendars(parts: CalendarParts) {
    let mut directory = parts.directory.clone();
    let has_had_any = |known: &Option<Arc<Directory>>| known.as_ref().is_some_and(|known| known.calendar_version > 0);
    if directory.wait_for(has_had_any).await.is_err() {
        return;
    }
    let parts = Arc::new(parts);
    let start = |group| leader_loop(parts.clone(), group);
    supervise("calendars", &parts.groups, &parts.failure, &start).await;
}

/// Returns the calendar loop of one Raft group. This is a plain function that boxes the future, so that the loop is
/// compiled here, with this crate's optimisation level, and not in the calling crate.
fn leader_loop(parts: Arc<CalendarParts>, group: LedGroup) -> LeaderLoop {
    Box::pin(async move { Leader { parts, group }.work().await })
}

/// Whether any task of the group still needs its next due time recomputed after a calendar change.
pub(crate) async fn has_pending_moves(group: &Group) -> Result<bool, StoreError> {
    for (_, copy) in alert_rows::<CalendarCopy>(group.store(), ALL_ROWS).await? {
        if reschedule::has_outdated_tasks(group.store(), version_of(&copy))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the calendars that a Raft group stores, by their keys. `alert_rows` reads auxiliary rows of any kind.
async fn stored_calendars(group: &Group) -> Result<BTreeMap<String, CalendarCopy>, StoreError> {
    let rows = alert_rows::<CalendarCopy>(group.store(), ALL_ROWS).await?;
    Ok(rows.into_iter().map(|(_, copy)| (copy.key.clone(), copy)).collect())
}

impl CalendarParts {
    /// The pause between two checks of the calendars. Shorter on the test clock, whose advances wait for these checks.
    fn poll_interval(&self, expects_work: bool) -> Duration {
        let uses_test_clock = self.trusted_clock.is_frozen();
        match (expects_work, uses_test_clock) {
            (true, true) => FROZEN_TICK,
            (true, false) | (false, true) => TICK,
            (false, false) => IDLE_INTERVAL,
        }
    }
}

impl Leader {
    /// Keeps the group's calendars, and the due times that depend on them, up to date until the store fails.
    async fn work(&self) -> Result<Infallible, StoreError> {
        // The directory holds the cluster-wide settings, including the calendars. Each group stores copies of those.
        let mut directory_updates = self.parts.directory.clone();
        let mut rescheduler = reschedule::Rescheduler::default();
        let mut warnings = expiry::ExpiryWarnings::default();

        loop {
            let directory = directory_updates.borrow_and_update().clone().unwrap_or_default();
            let copies = stored_calendars(&self.group).await?;

            let has_proposed_updates = self.sync_calendars(&directory, &copies).await?;

            let now_ms = self.parts.trusted_clock.best_ms();
            for copy in copies.values() {
                warnings.warn_if_expiring(self, copy, now_ms).await?;
            }

            // Reschedule the tasks of changed calendars one page at a time, without a pause between pages.
            let progress = rescheduler.reschedule_next_pages(self, &copies).await?;
            if progress == Progress::MorePages {
                continue;
            }

            // Poll more often after a change, because runs in progress may still store due times from the old calendar.
            let has_recent_change = copies
                .values()
                .any(|copy| now_ms < copy.calendar.since_ms + RECENT_CHANGE_MS);
            let expects_work = has_proposed_updates || has_recent_change || progress == Progress::NeedsAnotherScan;
            let interval = self.parts.poll_interval(expects_work);
            wait_for_change(&mut directory_updates, &directory, interval).await;
        }
    }

    /// Brings this Raft group's `copies` of the calendars in line with the cluster-wide `directory`. Returns whether it
    /// has proposed to add or change a copy, or to mark one as deleted.
    ///
    /// A deleted calendar is first only marked as deleted, and is removed once no task uses it.
    async fn sync_calendars(
        &self,
        directory: &Directory,
        copies: &BTreeMap<String, CalendarCopy>,
    ) -> Result<bool, StoreError> {
        let mut updates = updates_for_outdated_copies(directory, copies);

        for (key, copy) in copies {
            if directory.calendars.contains_key(key) {
                continue;
            }

            if copy.is_deleted {
                self.remove_calendar_if_unused(key, copy).await?;
            } else if is_directory_newer_than(directory, copy) {
                // The directory is newer than the copy, so the calendar was deleted. An older directory might just not
                // have heard of its creation yet.
                updates.push(update_marking_deleted(key, directory));
            }
        }

        let has_updates = !updates.is_empty();
        for update in updates {
            // Ignore a failed calendar update, because a later round of the loop tries it again.
            let _ = self.group.set_calendar(update, &self.parts.trusted_clock).await;
        }
        Ok(has_updates)
    }

    /// Removes the group's copy of a deleted calendar, unless a task may still use it.
    async fn remove_calendar_if_unused(&self, key: &str, copy: &CalendarCopy) -> Result<(), StoreError> {
        let id = CalendarId::of_key(key);
        let (tasks, next_page) = self.tasks_of(id, FIRST_PAGE)?;
        if tasks.is_empty() && next_page.is_none() {
            let version = copy.calendar.version;
            self.propose(CalendarOp::Remove { id, version }).await;
        }
        Ok(())
    }

    /// Returns one page of the tasks that use a calendar, and the position of the next page, if any.
    fn tasks_of(&self, id: CalendarId, from: &[u8]) -> Result<(Vec<TaskKey>, Option<Vec<u8>>), StoreError> {
        let uses_calendar = IndexTerm::Label(id.label());
        let page = TaskPage::of_index_term(self.group.store(), uses_calendar, from, STEP_TASKS)?;
        let keys = page.keys().collect();
        Ok((keys, page.next_start))
    }

    /// Commits a calendar operation. A failure is ignored, because a later round finds the same work.
    async fn propose(&self, op: CalendarOp) {
        self.group.commit(Op::Calendar(Box::new(op))).await;
    }
}

/// Returns an update for each calendar in `directory` whose copy is missing or has an older version.
fn updates_for_outdated_copies(directory: &Directory, copies: &BTreeMap<String, CalendarCopy>) -> Vec<CalendarUpdate> {
    let mut updates = Vec::new();
    for (key, calendar) in &directory.calendars {
        let stored_version = copies.get(key).map_or(0, |copy| copy.calendar.version);
        if stored_version < calendar.version {
            updates.push(CalendarUpdate {
                key: key.clone(),
                version: calendar.version,
                days: Some(calendar.days.clone()),
            });
        }
    }
    updates
}

/// Whether the `directory` includes a later change than the one that produced `copy`. All calendars share one rising
/// version number: the directory stores its latest value, and a calendar the value at its own last change.
fn is_directory_newer_than(directory: &Directory, copy: &CalendarCopy) -> bool {
    directory.calendar_version > copy.calendar.version
}

/// Returns the update that marks a group's copy of the calendar `key` as deleted.
fn update_marking_deleted(key: &str, directory: &Directory) -> CalendarUpdate {
    CalendarUpdate {
        key: key.to_owned(),
        version: directory.calendar_version,
        // An update without days means a deletion.
        days: None,
    }
}

/// Waits until the calendars or alert rules differ from those in `known`, or `interval` has passed.
async fn wait_for_change(directory: &mut KnownDirectory, known: &Directory, interval: Duration) {
    let has_changed = |latest: &Option<Arc<Directory>>| match latest {
        Some(latest) => latest.calendar_version != known.calendar_version || latest.rules != known.rules,
        None => false,
    };
    let is_closed = async { directory.wait_for(has_changed).await.is_err() };

    if let Ok(true) = tokio::time::timeout(interval, is_closed).await {
        // The channel of cluster settings has closed, so the node is stopping. Wait until this future is dropped.
        std::future::pending::<()>().await;
    }
}

/// Identifies a calendar version by the calendar's id and the time at which the version took effect in the group.
fn version_of(copy: &CalendarCopy) -> SeenCalendar {
    SeenCalendar {
        id: CalendarId::of_key(&copy.key),
        since_ms: copy.calendar.since_ms,
    }
}
