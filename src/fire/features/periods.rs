//! Background work of Raft group leaders for periods (the days, weeks or months that runs process). A leader polls the
//! parent tasks (listed in `needs`) that periods wait for, and counts failed and missed periods. After a restore from
//! a backup, it marks unfinished periods as in doubt, because their work may already be done.
//!
//! Child tasks that wait for the same dates of a parent share one query (`ParentQuery`), and are read again only when
//! its result changes.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;

use crate::features::earliest;
use crate::features::periods::silence::SilentParents;
use crate::features::task_page::{FIRST_PAGE, TaskPage};
use crate::metrics::Metrics;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::{Router, answer_as_parent};
use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::directory::Directory;
use xcron_core::features::periods::due::review;
use xcron_core::features::periods::ledger::{RestoredLedgers, Unmet};
use xcron_core::features::periods::needs::{DependencyCheck, ParentAnswers, ParentQuery, judge};
use xcron_core::op::Op;
use xcron_core::secondary_index::{BLOCKED, IndexTerm, UNCHECKED, WITH_OPEN_PERIOD, WITH_PERIOD};
use xcron_core::task::TaskView;
use xcron_runtime::failure::Failure;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{GroupId, TaskKey};

mod silence;

const INTERVAL: Duration = Duration::from_secs(2);
/// Number of polling rounds between two counts of the failed and missed periods, which are exported as metrics.
const ROUNDS_PER_COUNT: u64 = 8;
/// Number of polling rounds between two checks of all waiting tasks: about an hour.
const ROUNDS_PER_FULL_CHECK: u64 = 1_800;
/// Maximum number of tasks checked together. `QUESTIONS_AT_ONCE` limits concurrent queries to parent tasks.
const TASKS_AT_ONCE: usize = 256;
const QUESTIONS_AT_ONCE: usize = 16;
/// Maximum number of parent queries that a node repeats per namespace and round. The rest wait for later rounds.
const QUESTIONS_PER_NAMESPACE: usize = 4_096;

/// A time in the past, which schedules a task's recheck for the next polling round.
const AT_ONCE_MS: u64 = 0;

/// The result of [`check_now`].
pub(crate) struct PeriodCheck {
    /// Whether the check has committed a change to any task.
    pub(crate) has_changed: bool,
    /// The next time at which a waiting period raises an alert.
    pub(crate) next_alert_ms: Option<u64>,
}

pub struct PeriodParts {
    pub groups: Groups,
    pub router: Arc<Router>,
    pub trusted_clock: TrustedClock,
    pub metrics: Arc<Metrics>,
    pub failure: Failure,
}

struct Shared {
    parts: PeriodParts,
    /// For each Raft group, the number of periods that have come due but are not finished, and the end time of the
    /// oldest.
    open: Mutex<BTreeMap<GroupId, (u64, Option<u64>)>>,
}

struct Leader {
    shared: Arc<Shared>,
    group: LedGroup,
    /// The parent queries being polled and the child tasks waiting on each, by namespace.
    watched_questions: BTreeMap<String, BTreeMap<ParentQuery, WatchedQuestion>>,
    /// Times at which child tasks must be checked again, even if no parent has changed.
    rechecks: BTreeSet<(u64, TaskKey)>,
    silent_parents: SilentParents,
    /// The applied log index at the last search for periods that no leader has checked.
    searched_at_index: Option<u64>,
    /// The applied log index at the last count of failed and missed periods.
    counted_at_index: Option<u64>,
}

#[derive(Default)]
struct WatchedQuestion {
    answer: Option<Unmet>,
    last_asked_round: u64,
    children: BTreeSet<TaskKey>,
}

/// Runs the period loop of every group that this node leads, until the future is dropped.
pub async fn keep_periods(parts: PeriodParts) {
    let shared = Arc::new(Shared {
        parts,
        open: Mutex::default(),
    });
    let start = |group| leader_loop(shared.clone(), group);
    supervise("periods", &shared.parts.groups, &shared.parts.failure, &start).await;
}

/// Returns the period loop of one Raft group. This is a plain function that boxes the future, so that the loop is
/// compiled here, with this crate's optimisation level, and not in the calling crate.
fn leader_loop(shared: Arc<Shared>, group: LedGroup) -> LeaderLoop {
    let leader = Leader {
        shared,
        group,
        watched_questions: BTreeMap::new(),
        rechecks: BTreeSet::new(),
        silent_parents: SilentParents::default(),
        searched_at_index: None,
        counted_at_index: None,
    };
    Box::pin(leader.work())
}

impl Leader {
    /// Starts the group's waiting periods as they become ready, and updates the period metrics, until the store fails.
    ///
    /// A period is the day, week or month that a run processes. It waits until the task's parents, those in its
    /// `needs`, have finished the dates that it depends on.
    async fn work(mut self) -> Result<Infallible, StoreError> {
        self.schedule_initial_checks().await?;

        let mut round = 0;
        loop {
            // The period check and the metrics skip their searches of the store while this log index stays the same.
            let applied_index = self.group.applied_index();

            // There is no wall time while the clock is distrusted. A frozen clock is the test clock, and the code that
            // advances it checks the periods itself.
            let clock = &self.shared.parts.trusted_clock;
            if let Some(now_ms) = clock.wall_ms()
                && !clock.is_frozen()
            {
                // The check uses `round` to track which parents it has asked longest ago, and polls those first.
                self.check_waiting_periods(round, applied_index, now_ms).await?;
            }

            if round % ROUNDS_PER_COUNT == 0 {
                self.update_metrics(applied_index).await?;
            }

            round += 1;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Schedules an immediate check of every task that waits for a parent, because a new leader watches none yet. After
    /// a restore from a backup, schedules all tasks that have periods, because any of them may need an update.
    async fn schedule_initial_checks(&mut self) -> Result<(), StoreError> {
        let store = self.group.store();
        let is_restored = RestoredLedgers::read(store.as_ref())?.epoch > 0;
        let label = if is_restored { WITH_PERIOD } else { BLOCKED };

        for key in tasks_in_index(store, label).await? {
            self.rechecks.insert((AT_ONCE_MS, key));
        }
        Ok(())
    }

    /// Performs one polling round, which starts the periods that no longer have to wait for a parent task. For example,
    /// a report can process 2 March once its parent, the export, has finished 2 March.
    async fn check_waiting_periods(&mut self, round: u64, applied_index: u64, now_ms: u64) -> Result<(), StoreError> {
        // Caches which dates the parents have finished. The checks below add any that they need and do not find.
        let mut parent_progress = self.poll_watched_parents(round).await;

        let mut tasks_to_check = self.take_children_to_check(&parent_progress, round);
        tasks_to_check.extend(self.take_due_rechecks(now_ms));
        tasks_to_check.extend(self.find_tasks_with_new_periods(applied_index).await?);

        for chunk in Vec::from_iter(tasks_to_check).chunks(TASKS_AT_ONCE) {
            self.start_ready_periods(chunk, &mut parent_progress, now_ms).await?;
        }
        Ok(())
    }

    /// Asks the parent tasks that have blocked a period so far whether they have now finished the dates that it needs.
    async fn poll_watched_parents(&mut self, round: u64) -> ParentAnswers {
        let questions = self.select_questions_to_repeat(round);
        self.ask_parents(questions).await
    }

    /// Returns the tasks that have waiting periods which no leader has checked yet. Only a new log entry can add such
    /// periods, so this finds none if `applied_index` is the same as in the last call.
    async fn find_tasks_with_new_periods(&mut self, applied_index: u64) -> Result<Vec<TaskKey>, StoreError> {
        if self.searched_at_index == Some(applied_index) {
            return Ok(Vec::new());
        }
        self.searched_at_index = Some(applied_index);
        tasks_in_index(self.group.store(), UNCHECKED).await
    }

    /// Publishes the metrics of failed and missed periods. Counts them again only if a log entry has been applied since
    /// the last count.
    async fn update_metrics(&mut self, applied_index: u64) -> Result<(), StoreError> {
        if self.counted_at_index != Some(applied_index) {
            self.counted_at_index = Some(applied_index);
            self.count_open_periods().await?;
        }
        self.shared.publish_metrics();
        Ok(())
    }

    /// Removes the scheduled rechecks whose time has come, and yields their tasks.
    fn take_due_rechecks(&mut self, now_ms: u64) -> impl Iterator<Item = TaskKey> {
        let first_future_recheck = (now_ms + 1, TaskKey([0; 16]));
        self.rechecks
            .extract_if(..first_future_recheck, |_| true)
            .map(|(_, key)| key)
    }

    /// Asks parent tasks whether they have finished the periods that their children wait for.
    ///
    /// Maps each question to the dependency that is still unmet, or to `None` if nothing is unmet. A question without a
    /// response is left out, until its parent has been silent for so long that it counts as unreachable.
    async fn ask_parents(&mut self, questions: Vec<ParentQuery>) -> ParentAnswers {
        let parts = &self.shared.parts;
        // Stop tracking the silence of parents that have not been asked for a while.
        self.silent_parents.forget_unasked(parts.trusted_clock.best_ms());

        let ask_parent = |question: ParentQuery| async move {
            let reply = parts.router.ask_parent(question.clone()).await;
            (question, reply)
        };
        let replies: Vec<_> = stream::iter(questions)
            .map(ask_parent)
            .buffer_unordered(QUESTIONS_AT_ONCE)
            .collect()
            .await;

        let now_ms = parts.trusted_clock.best_ms();
        let mut answers = ParentAnswers::new();
        for (question, reply) in replies {
            // `None` is no response, and `Some(None)` is the response that nothing is unmet.
            let has_responded = reply.is_some();
            let is_unreachable = self.silent_parents.record(question.parent, has_responded, now_ms);
            if let Some(unmet_dependency) = reply {
                answers.insert(question, unmet_dependency);
            } else if is_unreachable {
                // An unreachable parent is an unmet dependency about which no details are known.
                answers.insert(question, Some(Unmet::default()));
            }
        }
        answers
    }

    /// Selects the questions to ask parent tasks again in this polling round, and marks them as asked. The least
    /// recently asked go first.
    ///
    /// A task asks its parent questions such as "have you finished 2 March?". A question is watched, and so repeated,
    /// while its answer keeps a task waiting.
    fn select_questions_to_repeat(&mut self, round: u64) -> Vec<ParentQuery> {
        let mut questions = Vec::new();
        for namespace_questions in self.watched_questions.values_mut() {
            let mut oldest_first = Vec::from_iter(namespace_questions);
            oldest_first.sort_by_key(|(_, polling)| polling.last_asked_round);
            // Each namespace has a budget per round on this node, which is divided among the groups that the node
            // leads.
            let questions_max = self.group.part_of(QUESTIONS_PER_NAMESPACE);
            oldest_first.truncate(questions_max);

            for (question, polling) in oldest_first {
                polling.last_asked_round = round;
                questions.push(question.clone());
            }
        }
        questions
    }

    /// Returns the waiting child tasks whose parent task has given a different answer than before, and stops polling
    /// for them. Checking a child resumes the polling if it still has to wait.
    ///
    /// A question asks whether a parent has finished certain dates, as in "has the export finished 2 March?".
    fn take_children_to_check(&mut self, answers: &ParentAnswers, round: u64) -> BTreeSet<TaskKey> {
        // Occasionally check every waiting child, even if its parent's answer is unchanged. This ends the polling for
        // children that were deleted, or whose periods a user has marked as resolved.
        let checks_all = round.is_multiple_of(ROUNDS_PER_FULL_CHECK);

        self.stop_watching(|question, watched| {
            checks_all || answers.get(question).is_some_and(|answer| *answer != watched.answer)
        })
    }

    /// Removes the questions to parent tasks for which `should_stop` holds from those that are polled. Returns the
    /// child tasks that were waiting for their answers.
    fn stop_watching(&mut self, should_stop: impl Fn(&ParentQuery, &WatchedQuestion) -> bool) -> BTreeSet<TaskKey> {
        let mut children = BTreeSet::new();
        for namespace_questions in self.watched_questions.values_mut() {
            let removed = namespace_questions.extract_if(.., |question, watched| should_stop(question, watched));
            for (_, watched) in removed {
                children.extend(watched.children);
            }
        }

        // Forget the namespaces that have no question left.
        self.watched_questions.retain(|_, questions| !questions.is_empty());
        children
    }

    /// Checks the waiting periods of the tasks `keys`. A period starts if the task's parents (the tasks in its `needs`)
    /// have finished the dates that it depends on. Otherwise this arranges for the task to be checked again.
    ///
    /// `parent_progress` caches which dates the parents have finished, and gains the entries that these tasks need.
    async fn start_ready_periods(
        &mut self,
        keys: &[TaskKey],
        parent_progress: &mut ParentAnswers,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let views = self.read_tasks_and_ask_parents(keys, parent_progress, now_ms).await?;

        let context = self.shared.parts.router.surveys().overdue_context(now_ms);
        let directory = context.unwrap_or_default().directory;

        let mut changed_keys = Vec::new();
        let mut ops = Vec::new();
        for view in views {
            let key = view.task.id.key();
            let decision = decide_periods(&self.group, &view, parent_progress, &directory, now_ms)?;

            // A task that keeps waiting is checked again at a set time, or when the answer of a parent changes.
            self.schedule_rechecks(key, &decision);
            let namespace = view.task.id.namespace();
            self.watch_blocking_parents(namespace, key, decision.blocked_by, parent_progress);

            // This is the log operation that updates the task's periods, for example by starting the ready ones.
            if let Some(op) = decision.op {
                changed_keys.push(key);
                ops.push(op);
            }
        }

        // If the write fails, these tasks are checked again.
        self.commit_or_recheck(changed_keys, ops).await;
        Ok(())
    }

    /// Schedules the further checks that a task needs after the `decision` about its waiting periods, even if none of
    /// its parent tasks makes progress.
    fn schedule_rechecks(&mut self, key: TaskKey, decision: &DependencyCheck) {
        let has_silent_parent = !decision.unanswered.is_empty();
        if has_silent_parent {
            // Try again in the next round.
            self.rechecks.insert((AT_ONCE_MS, key));
        }

        // A period that still waits at this time raises an alert.
        if let Some(alert_ms) = decision.alert_ms {
            self.rechecks.insert((alert_ms, key));
        }
    }

    /// Keeps asking the `child`'s parent tasks the `questions` that they have answered with "not finished yet", so that
    /// the child is checked again when an answer changes.
    fn watch_blocking_parents(
        &mut self,
        namespace: &str,
        child: TaskKey,
        questions: BTreeSet<ParentQuery>,
        answers: &ParentAnswers,
    ) {
        for question in questions {
            let answer = answers[&question].clone();
            self.watch_question(namespace, child, question, answer);
        }
    }

    /// Reads those of the tasks `keys` that exist. Also asks their parents (the tasks in their `needs`) about the dates
    /// that they wait for, as in "has the export finished 2 March?", and adds the replies to `answers`.
    async fn read_tasks_and_ask_parents(
        &mut self,
        keys: &[TaskKey],
        answers: &mut ParentAnswers,
        now_ms: u64,
    ) -> Result<Vec<TaskView>, StoreError> {
        // Collect the questions of all tasks first, so that each is asked only once.
        let mut views = Vec::new();
        let mut questions = BTreeSet::new();
        for key in keys {
            let Some(view) = read_task(&self.group, *key)? else {
                continue;
            };

            // Namespaces take turns at background work, so that a large one cannot hold up the others. Each task takes
            // one turn. The task has to be read first, because its key does not tell its namespace.
            let _turn = self.group.turn(view.task.id.namespace()).await;
            questions.extend(unanswered_questions(&view, answers, now_ms));
            views.push(view);

            // Yield while still holding the turn, so that other groups can queue for theirs.
            tokio::task::yield_now().await;
        }

        answers.extend(self.ask_parents(Vec::from_iter(questions)).await);
        Ok(views)
    }

    /// Keeps asking a parent task the `question`, so that `child` is checked again when the `answer` changes.
    fn watch_question(&mut self, namespace: &str, child: TaskKey, question: ParentQuery, answer: Option<Unmet>) {
        let namespace_questions = self.watched_questions.entry(namespace.to_owned()).or_default();
        let watched = namespace_questions.entry(question).or_insert(WatchedQuestion {
            answer,
            ..WatchedQuestion::default()
        });
        watched.children.insert(child);
    }

    /// Commits `ops` concurrently, one for each task in `keys`. A task whose commit fails is checked again next round.
    async fn commit_or_recheck(&mut self, keys: Vec<TaskKey>, ops: Vec<Op<'static>>) {
        let mut commits = Vec::with_capacity(ops.len());
        for op in ops {
            commits.push(self.group.commit(op));
        }
        let results = join_all(commits).await;

        for (key, is_committed) in keys.into_iter().zip(results) {
            if !is_committed {
                self.rechecks.insert((AT_ONCE_MS, key));
            }
        }
    }

    /// Counts the group's open periods, which are those that have failed or were missed, and finds when the oldest
    /// ended. Stores both in `shared.open`, for the metrics.
    async fn count_open_periods(&self) -> Result<(), StoreError> {
        let store = self.group.store();
        let mut count = 0;
        let mut oldest_ms = None;

        for key in tasks_in_index(store, WITH_OPEN_PERIOD).await? {
            let Some(state) = store.state(key)? else { continue };
            // The ledger is the task's record of which periods (days, weeks or months) it has processed.
            if let Some(ledger) = state.ledger {
                count += ledger.open().count() as u64;
                oldest_ms = earliest(oldest_ms, ledger.oldest_open_ms());
            }
            tokio::task::yield_now().await;
        }

        self.shared.open.lock().insert(self.group.id(), (count, oldest_ms));
        Ok(())
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.shared.open.lock().remove(&self.group.id());
        self.shared.publish_metrics();
    }
}

impl Shared {
    /// Sets the metrics of failed and missed periods from the counts of all groups that this node leads.
    fn publish_metrics(&self) {
        let mut open = self.open.lock();
        open.retain(|_, (count, _)| *count > 0);

        let total: u64 = open.values().map(|(count, _)| count).sum();
        self.parts.metrics.periods_open.set(total);

        let oldest_ms = open.values().filter_map(|(_, oldest_ms)| *oldest_ms).min();
        let age_ms = oldest_ms.map_or(0, |at_ms| self.parts.trusted_clock.best_ms().saturating_sub(at_ms));
        self.parts.metrics.periods_oldest.set(age_ms / 1_000);
    }
}

fn read_task(group: &Group, key: TaskKey) -> Result<Option<TaskView>, StoreError> {
    let task = group.store().task(key)?;
    Ok(task
        .zip(group.store().state(key)?)
        .map(|(task, state)| TaskView { task, state }))
}

/// Returns the questions that the task's parents must still answer before its waiting periods can be decided.
fn unanswered_questions(view: &TaskView, answers: &ParentAnswers, now_ms: u64) -> BTreeSet<ParentQuery> {
    // A pause changes when a wait raises an alert, but not what the parents are asked.
    let paused_until_ms = 0;
    judge(&view.task, &view.state, answers, paused_until_ms, now_ms).unanswered
}

/// Decides from the parent tasks' responses which of the task's waiting periods may start. If the task's ledger (its
/// record of which periods are done) must be updated first, for example to mark periods as in doubt after a restore,
/// the result has that update as its operation instead.
fn decide_periods(
    group: &Group,
    TaskView { task, state }: &TaskView,
    answers: &ParentAnswers,
    directory: &Directory,
    now_ms: u64,
) -> Result<DependencyCheck, StoreError> {
    let mut judged = judge(task, state, answers, directory.paused_until_ms(task), now_ms);
    judged.op = review(task, state, RestoredLedgers::read(group.store().as_ref())?, now_ms).or(judged.op);
    Ok(judged)
}

/// Returns all tasks that the group's index of labels lists under `internal_label`. Yields between pages.
///
/// xcron attaches such labels itself. For example, [`BLOCKED`] marks the tasks that wait for a parent task.
async fn tasks_in_index(store: &GroupStore, internal_label: u64) -> Result<Vec<TaskKey>, StoreError> {
    let mut keys = Vec::new();
    let mut from = FIRST_PAGE.to_vec();

    loop {
        let page = TaskPage::of_index_term(store, IndexTerm::Label(internal_label), &from, TASKS_AT_ONCE)?;
        keys.extend(page.keys());

        let Some(next_start) = page.next_start else {
            return Ok(keys);
        };
        from = next_start;
        tokio::task::yield_now().await;
    }
}

/// Checks every period that waits for a parent task, and starts those that are ready. Used while advancing the test
/// clock, in place of the leaders' polling.
///
/// Returns whether any task has changed, and when a period that still waits will next raise an alert. The clock has to
/// stop at that time.
pub(crate) async fn check_now(groups: &Groups, directory: &Directory, now_ms: u64) -> Result<PeriodCheck, StoreError> {
    let mut commits = Vec::new();
    let mut next_alert_ms = None;
    // Caches which dates the parents have finished, because many tasks may wait for the same ones.
    let mut parent_progress = ParentAnswers::new();

    for group in groups.with_tasks().collect::<Vec<_>>() {
        for key in tasks_to_check(group.store()).await? {
            let Some(view) = read_task(&group, key)? else { continue };
            // A node with the test clock holds every Raft group, so all parents are local.
            answer_from_local_parents(groups, &view, &mut parent_progress, now_ms)?;

            let decision = decide_periods(&group, &view, &parent_progress, directory, now_ms)?;
            next_alert_ms = earliest(next_alert_ms, decision.alert_ms);
            if let Some(op) = decision.op {
                commits.push(try_commit(group.clone(), op));
            }
        }
    }

    let has_changed = join_all(commits).await.contains(&true);
    Ok(PeriodCheck {
        has_changed,
        next_alert_ms,
    })
}

/// Returns the tasks that are known to wait for a parent task, and those whose periods no leader has checked yet.
/// After a restore, that is all tasks with periods: until they are checked, every period that comes due is in doubt.
async fn tasks_to_check(store: &GroupStore) -> Result<BTreeSet<TaskKey>, StoreError> {
    let mut keys = BTreeSet::new();
    if RestoredLedgers::read(store)?.is_unhandled() {
        keys.extend(tasks_in_index(store, WITH_PERIOD).await?);
    }
    keys.extend(tasks_in_index(store, BLOCKED).await?);
    keys.extend(tasks_in_index(store, UNCHECKED).await?);
    Ok(keys)
}

/// Proposes `op` to the group's Raft log, and returns whether it was committed.
async fn try_commit(group: Group, op: Op<'static>) -> bool {
    group.propose_waiting(&op).await.is_ok()
}

/// Adds to `answers` what the task still needs to know from its parents, by reading them from this node's stores. A
/// node with the test clock holds every Raft group.
fn answer_from_local_parents(
    groups: &Groups,
    view: &TaskView,
    answers: &mut ParentAnswers,
    now_ms: u64,
) -> Result<(), StoreError> {
    for question in unanswered_questions(view, answers, now_ms) {
        if let Some(parent_group) = groups.get(groups.group_of(question.parent)) {
            let answer = answer_as_parent(parent_group.store(), &question)?;
            answers.insert(question, answer);
        }
    }
    Ok(())
}
