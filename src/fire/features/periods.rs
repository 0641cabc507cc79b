//! Background work of Raft group leaders for periods (the days, weeks or months that runs process). A leader polls the
//! parent tasks (listed in `needs`) that periods wait for, and counts unfinished periods. After a restore from a
//! backup, it marks unfinished periods as in doubt, because their work may already be done.
//!
//! Child tasks that wait for the same dates of a parent share one query (`Question`), and are read again only when its
//! result changes.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;

use crate::features::periods::silence::SilentParents;
use crate::metrics::Metrics;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::{Router, answer_as_parent};
use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::features::periods::due::review;
use xcron_core::features::periods::ledger::{RestoredLedgers, Unmet};
use xcron_core::features::periods::needs::{Judged, ParentAnswers, Question, judge};
use xcron_core::secondary_index::{BLOCKED, Facet, UNCHECKED, WITH_OPEN_PERIOD, WITH_PERIOD};
use xcron_core::task::TaskView;
use xcron_runtime::failure::Failure;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{GroupId, TaskKey};

mod silence;

const INTERVAL: Duration = Duration::from_secs(2);
/// Number of polling rounds between two counts of the unfinished periods, which are exported as metrics.
const ROUNDS_PER_COUNT: u64 = 8;
/// Maximum number of tasks checked together. `QUESTIONS_AT_ONCE` limits concurrent queries to parent tasks.
const TASKS_AT_ONCE: usize = 256;
const QUESTIONS_AT_ONCE: usize = 16;
/// Maximum number of parent queries that a node repeats per namespace and round. The rest wait for later rounds.
const QUESTIONS_PER_ROUND: usize = 4_096;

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
    watched: BTreeMap<String, BTreeMap<Question, Watched>>,
    /// Times at which child tasks must be checked again, even if no parent has changed.
    alarms: BTreeSet<(u64, TaskKey)>,
    silent: SilentParents,
}

#[derive(Default)]
struct Watched {
    answer: Option<Unmet>,
    round: u64,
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
        watched: BTreeMap::new(),
        alarms: BTreeSet::new(),
        silent: SilentParents::default(),
    };
    Box::pin(leader.work())
}

impl Leader {
    async fn work(mut self) -> Result<Infallible, StoreError> {
        let (store, mut round, mut scanned, mut counted) = (self.group.store().clone(), 0, None, None);
        let is_restored = RestoredLedgers::read(store.as_ref())?.epoch > 0;
        self.alarms.extend(
            labelled(&store, if is_restored { WITH_PERIOD } else { BLOCKED })
                .await?
                .into_iter()
                .map(|key| (0, key)),
        );
        loop {
            let position = Some(self.group.applied_index());
            // With the test clock, skip the checks here. The code that advances the clock calls `check_now` instead, so
            // that it notices every period that starts.
            let clock = &self.shared.parts.trusted_clock;
            if let Some(now_ms) = clock.wall_ms().filter(|_| !clock.is_frozen()) {
                let (mut answers, mut keys) = self.ask_again(round).await;
                keys.extend(
                    self.alarms
                        .extract_if(..(now_ms + 1, TaskKey([0; 16])), |_| true)
                        .map(|(_, key)| key),
                );
                if std::mem::replace(&mut scanned, position) != position {
                    keys.extend(labelled(&store, UNCHECKED).await?);
                }
                for keys in Vec::from_iter(keys).chunks(TASKS_AT_ONCE) {
                    self.check(keys, &mut answers, now_ms).await?;
                }
            }
            if round % ROUNDS_PER_COUNT == 0 {
                self.count(std::mem::replace(&mut counted, position) != position)
                    .await?;
            }
            round += 1;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Queries parent tasks about their periods. A parent that does not respond is omitted from the result, until it
    /// has been silent long enough to count as an unmet dependency.
    async fn ask(&mut self, questions: Vec<Question>) -> ParentAnswers {
        let router = &self.shared.parts.router;
        let ask = |question: Question| async move { (router.ask_parent(question.clone()).await, question) };
        let now_ms = self.shared.parts.trusted_clock.best_ms();
        self.silent.forget_unasked(now_ms);
        let replies: Vec<_> = stream::iter(questions)
            .map(ask)
            .buffer_unordered(QUESTIONS_AT_ONCE)
            .collect()
            .await;
        let (now_ms, mut answers) = (self.shared.parts.trusted_clock.best_ms(), ParentAnswers::new());
        for (reply, question) in replies {
            let is_unreachable = self.silent.record(question.parent, reply.is_some(), now_ms);
            let unreachable = is_unreachable.then(|| Some(Unmet::default()));
            answers.extend(reply.or(unreachable).map(|answer| (question, answer)));
        }
        answers
    }

    /// Repeats the least recently polled parent queries. Returns the results, and the child tasks whose result has
    /// changed.
    async fn ask_again(&mut self, round: u64) -> (ParentAnswers, BTreeSet<TaskKey>) {
        let mut questions = Vec::new();
        for own in self.watched.values_mut() {
            let mut oldest = Vec::from_iter(own);
            oldest.sort_by_key(|(_, watched)| watched.round);
            for (question, watched) in oldest.into_iter().take(self.group.part_of(QUESTIONS_PER_ROUND)) {
                watched.round = round;
                questions.push(question.clone());
            }
        }
        let (answers, mut children) = (self.ask(questions).await, BTreeSet::new());
        // Occasionally recheck every waiting child task, even if its parent's response is unchanged. This ends the
        // polling for children that were deleted, or whose periods a user has marked as resolved.
        let has_changed = |question: &Question, watched: &mut Watched| {
            round.is_multiple_of(1_800) || answers.get(question).is_some_and(|answer| *answer != watched.answer)
        };
        self.watched.retain(|_, own| {
            children.extend(
                own.extract_if(.., has_changed)
                    .flat_map(|(_, watched)| watched.children),
            );
            !own.is_empty()
        });
        (answers, children)
    }

    async fn check(&mut self, keys: &[TaskKey], answers: &mut ParentAnswers, now_ms: u64) -> Result<(), StoreError> {
        let (mut views, mut questions, mut ops) = (Vec::new(), BTreeSet::new(), Vec::new());
        for key in keys {
            let Some(view) = read(&self.group, *key)? else { continue };
            let _turn = self.group.turn(view.task.id.namespace()).await;
            questions.extend(judge(&view.task, &view.state, answers, now_ms).unanswered);
            views.push(view);
            tokio::task::yield_now().await;
        }
        answers.extend(self.ask(Vec::from_iter(questions)).await);
        for view in views {
            let (key, judged) = (view.task.id.key(), judged(&self.group, &view, answers, now_ms)?);
            for question in judged.blocked_by {
                let own = self.watched.entry(view.task.id.namespace().to_owned()).or_default();
                let answer = answers[&question].clone();
                own.entry(question)
                    .or_insert(Watched {
                        answer,
                        ..Watched::default()
                    })
                    .children
                    .insert(key);
            }
            self.alarms.extend((!judged.unanswered.is_empty()).then_some((0, key)));
            self.alarms.extend(judged.alert_ms.map(|at_ms| (at_ms, key)));
            ops.extend(judged.op.map(|op| (key, op)));
        }
        let (keys, commits): (Vec<_>, Vec<_>) = ops.into_iter().map(|(key, op)| (key, self.group.commit(op))).unzip();
        let failed = keys
            .into_iter()
            .zip(join_all(commits).await)
            .filter(|(_, is_done)| !is_done);
        self.alarms.extend(failed.map(|(key, _)| (0, key)));
        Ok(())
    }

    async fn count(&self, has_changed: bool) -> Result<(), StoreError> {
        if has_changed {
            let (mut count, mut oldest_ms) = (0, None);
            for key in labelled(self.group.store(), WITH_OPEN_PERIOD).await? {
                let Some(state) = self.group.store().state(key)? else {
                    continue;
                };
                count += state.ledger.as_ref().map_or(0, |ledger| ledger.open().count() as u64);
                oldest_ms = oldest_ms
                    .into_iter()
                    .chain(state.ledger.and_then(|ledger| ledger.oldest_open_ms()))
                    .min();
                tokio::task::yield_now().await;
            }
            self.shared.open.lock().insert(self.group.id(), (count, oldest_ms));
        }
        self.shared.publish();
        Ok(())
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.shared.open.lock().remove(&self.group.id());
        self.shared.publish();
    }
}

impl Shared {
    fn publish(&self) {
        let (mut open, metrics) = (self.open.lock(), &self.parts.metrics);
        open.retain(|_, (count, _)| *count > 0);
        let oldest_ms = open.values().filter_map(|(_, oldest_ms)| *oldest_ms).min();
        metrics
            .periods_open
            .set(open.values().map(|(count, _)| count).sum::<u64>());
        metrics.periods_oldest.set(oldest_ms.map_or(0, |at_ms| {
            self.parts.trusted_clock.best_ms().saturating_sub(at_ms) / 1_000
        }));
    }
}

fn read(group: &Group, key: TaskKey) -> Result<Option<TaskView>, StoreError> {
    let task = group.store().task(key)?;
    Ok(task
        .zip(group.store().state(key)?)
        .map(|(task, state)| TaskView { task, state }))
}

/// Decides from the parent tasks' responses which of the task's waiting periods may start. If the task's ledger (its
/// record of which periods are done) must be updated first, for example to mark periods as in doubt after a restore,
/// the result has that update as its operation instead.
fn judged(
    group: &Group,
    TaskView { task, state }: &TaskView,
    answers: &ParentAnswers,
    now_ms: u64,
) -> Result<Judged, StoreError> {
    let mut judged = judge(task, state, answers, now_ms);
    judged.op = review(task, state, RestoredLedgers::read(group.store().as_ref())?, now_ms).or(judged.op);
    Ok(judged)
}

async fn labelled(store: &GroupStore, label: u64) -> Result<Vec<TaskKey>, StoreError> {
    let (mut keys, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = next.take()
        && let Some(rows) = store.with_facet_bounded(Facet::Label(label), &from, TASKS_AT_ONCE + 1)?
    {
        keys.extend(rows.found.iter().take(TASKS_AT_ONCE).map(|(_, key)| *key));
        next = rows
            .found
            .get(TASKS_AT_ONCE)
            .map(|(row, _)| row.clone())
            .or(rows.stopped_at);
        if next.is_some() {
            tokio::task::yield_now().await;
        }
    }
    Ok(keys)
}

/// Checks every period that waits for a parent task, for use while advancing the test clock. Parents are read locally,
/// because a node with the test clock holds every Raft group. Returns whether anything changed, and the next time at
/// which a waiting period raises an alert.
pub(crate) async fn check_now(groups: &Groups, now_ms: u64) -> Result<(bool, Option<u64>), StoreError> {
    let (mut commits, mut alert_ms, mut answers) = (Vec::new(), None, ParentAnswers::new());
    for group in groups.with_tasks().collect::<Vec<_>>() {
        for key in BTreeSet::from_iter(
            [
                labelled(group.store(), BLOCKED).await?,
                labelled(group.store(), UNCHECKED).await?,
            ]
            .concat(),
        ) {
            let Some(view) = read(&group, key)? else { continue };
            for question in judge(&view.task, &view.state, &answers, now_ms).unanswered {
                let Some(home) = groups.get(groups.group_of(question.parent)) else {
                    continue;
                };
                let answer = answer_as_parent(home.store(), &question)?;
                answers.insert(question, answer);
            }
            let (judged, group) = (judged(&group, &view, &answers, now_ms)?, group.clone());
            alert_ms = alert_ms.into_iter().chain(judged.alert_ms).min();
            commits.extend(
                judged
                    .op
                    .map(|op| async move { group.propose_waiting(&op).await.is_ok() }),
            );
        }
    }
    Ok((join_all(commits).await.contains(&true), alert_ms))
}
