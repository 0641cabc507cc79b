//! Reads and prunes the runs of one group, on a real store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::prune::{PrunableGroup, RetentionLimits, prune};
use super::requests::{CountRuns, CountStateChanges, ListRuns, ReadStandings};
use super::*;
use crate::router::rpc::GroupRequest;
use crate::router::wire::Codec;
use xcron_core::apply::Batch;
use xcron_core::auxiliary::AuxRow;
use xcron_core::features::runs::testing::{accept, attempt, create, one_shot, recurring};
use xcron_core::features::runs::{HOUR_MS, HourCounts, MINUTE_MS, RunRow, RunUsage};
use xcron_core::op::AttemptResult::{self, Delivered, Failed};
use xcron_core::op::runs::RunsOp;
use xcron_core::op::{Op, Reply};
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::fjall_kv::StoreMemory;
use xcron_storage::store::testing::Failing;
use xcron_storage::store::{GroupMeta, GroupStore};
use xcron_types::id::{GroupCount, GroupId};
use xcron_types::limits::{RUNS_KEPT_MS, RUNS_REMOVED_AT_ONCE};

const NO_BOUND: RetentionLimits = RetentionLimits {
    runs: u64::MAX,
    bytes: u64::MAX,
    since_ms: 0,
};

struct OneGroup {
    store: GroupStore,
    meta: Mutex<GroupMeta>,
    kv: Arc<Failing>,
    /// The number of keys in each proposal.
    proposed: Mutex<Vec<usize>>,
    _directory: tempfile::TempDir,
}

impl PrunableGroup for OneGroup {
    fn store(&self) -> &GroupStore {
        &self.store
    }

    async fn propose(&self, op: RunsOp) -> bool {
        self.proposed.lock().push(match &op {
            RunsOp::DropOutput(attempts) => attempts.len(),
            RunsOp::RemoveRuns(remove) => remove.keys.len(),
            RunsOp::RemoveCounts(remove) => remove.keys.len(),
            RunsOp::Start => 0,
        });
        self.apply([Op::Runs(op)])
    }
}

impl OneGroup {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kv = Failing::new(Arc::new(
            FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900).expect("opens"),
        ));
        let groups = GroupCount::new(1).expect("a divisor");
        let (store, meta) = GroupStore::open(kv.clone(), groups, GroupId(0)).expect("undamaged");
        Self {
            store,
            meta: Mutex::new(meta),
            kv,
            proposed: Mutex::default(),
            _directory: directory,
        }
    }

    fn apply(&self, ops: impl IntoIterator<Item = Op<'static>>) -> bool {
        let mut meta = self.meta.lock();
        let mut batch = Batch::new(&self.store, meta.state);
        let is_done = ops.into_iter().all(|op| batch.apply(&op) == Ok(Reply::Done));
        let (state, mut changes) = batch.finish();
        meta.state = state;
        self.store.commit(&meta, &mut changes).expect("writable");
        is_done
    }

    /// Adds a recurring task with a run that ends at each of these instants.
    fn add(&self, name: &str, result: AttemptResult, ends: impl IntoIterator<Item = u64>) {
        let task = recurring(name);
        let runs = (0..).zip(ends).map(|(run, at_ms)| attempt(&task, run, result, at_ms));
        assert!(self.apply([create(&task)].into_iter().chain(runs)));
    }

    async fn prune(&self, bound: RetentionLimits) -> Vec<usize> {
        prune(self, |_| bound).await.expect("readable");
        std::mem::take(&mut self.proposed.lock())
    }

    fn count<R: AuxRow>(&self) -> usize {
        self.store
            .rows_bounded::<R>(&[], &[], 1 << 20)
            .expect("readable")
            .found
            .len()
    }

    /// All runs, in pages of 7 for which 10 rows of each list may be read, and the instant before which some were removed.
    async fn walk(&self, selection: RunSelection) -> (Vec<ListedRun>, u64) {
        let (from, limit, rows) = (Vec::new(), 7, 10);
        let (mut all, mut asked) = (
            Vec::new(),
            RunsOf {
                selection,
                from,
                limit,
                rows,
            },
        );
        loop {
            let before = self.kv.rows_read.load(Ordering::SeqCst);
            let page = read::runs(&self.store, &asked).await.expect("readable");
            assert!(page.runs.len() <= limit && self.kv.rows_read.load(Ordering::SeqCst) - before < 50);
            all.extend(page.runs);
            let Some(next) = page.next else {
                return (all, page.truncated_ms);
            };
            assert!(next > asked.from);
            asked.from = next;
        }
    }

    async fn ends(&self, selection: RunSelection) -> Vec<u64> {
        let end = |run: &ListedRun| match run.stage {
            RunStage::Finished(outcome) => outcome.at_ms,
            RunStage::InProgress { .. } => panic!("{run:?}"),
        };
        self.walk(selection).await.0.iter().map(end).collect()
    }
}

fn of_kind(kind: RunKind) -> RunSelection {
    RunSelection {
        namespace: "default".to_owned(),
        kind,
        task: None,
        labels: Vec::new(),
        target: None,
        since_ms: 0,
        until_ms: u64::MAX,
    }
}

fn failed() -> RunSelection {
    of_kind(RunKind::Finished(Some(Verdict::Failed)))
}

#[tokio::test]
async fn pages_merge_the_verdicts_newest_first_and_keep_to_their_period() {
    let group = OneGroup::new();
    group.add("a", Failed, (10..100).step_by(2));
    group.add("b", Delivered, (11..100).step_by(2));
    group.add("other/a", Failed, 10..100);
    let mut all = of_kind(RunKind::Finished(None));
    assert_eq!(group.ends(all.clone()).await, (10..100).rev().collect::<Vec<_>>());
    (all.since_ms, all.until_ms) = (20, 50);
    assert_eq!(group.ends(all).await, (20..50).rev().collect::<Vec<_>>());
}

#[tokio::test]
async fn a_rare_run_is_found_with_bounded_work_for_each_page() {
    let group = OneGroup::new();
    group.add("frequent", Failed, 10..500);
    group.add("rare", Failed, [20, 400]);
    let task = Some(recurring("rare").id);
    assert_eq!(group.ends(RunSelection { task, ..failed() }).await, [400, 20]);
}

#[tokio::test]
async fn each_retrying_run_of_the_namespace_is_on_one_page() {
    let (group, retry) = (OneGroup::new(), AttemptResult::Retry { at_ms: 99 });
    for number in 0..20 {
        group.add(&format!("t{number}"), retry, [10, 11, 12]);
        group.add(&format!("other/t{number}"), retry, [10]);
    }
    assert!(group.apply([create(&one_shot("idle"))]));
    let (runs, _) = group.walk(of_kind(RunKind::Retrying)).await;
    assert!(runs.is_sorted_by(|one, next| one.position < next.position));
    assert_eq!(runs.len(), 60);
    assert_eq!(group.walk(of_kind(RunKind::Running)).await.0, []);
}

#[tokio::test]
async fn a_running_job_is_listed_with_its_start() {
    let (group, task) = (OneGroup::new(), one_shot("job"));
    assert!(group.apply([create(&task), accept(&task, 1_000)]));
    let (runs, _) = group.walk(of_kind(RunKind::Running)).await;
    let found = runs.iter().map(|run| (run.summary.task.id(), run.summary.started_ms));
    assert_eq!(found.collect::<Vec<_>>(), [("job", Some(995))]);
    assert_eq!(group.walk(of_kind(RunKind::Retrying)).await.0, []);
}

#[tokio::test]
async fn counts_are_summed_by_step_within_their_period() {
    let group = OneGroup::new();
    group.add("a", Failed, (0..600).map(|number| number * 20 * MINUTE_MS));
    group.add("other/a", Failed, [2 * HOUR_MS]);
    let period = Period {
        namespace: "default".to_owned(),
        since_ms: 80 * MINUTE_MS,
        until_ms: 150 * HOUR_MS + 20 * MINUTE_MS,
        step_ms: 100 * HOUR_MS,
    };
    let expected = Buckets::from([(0, [0, 296, 0, 0]), (100 * HOUR_MS, [0, 151, 0, 0])]);
    assert_eq!(read::counts(&group.store, &period).await, Ok(expected));
}

#[tokio::test]
async fn a_list_over_its_count_loses_its_oldest_runs_in_bounded_entries() {
    let group = OneGroup::new();
    // A trickle, a burst within one millisecond, and a burst a day later.
    let ends = (0..300).map(|number| number * MINUTE_MS).chain([6 * HOUR_MS; 1_200]);
    let ends = ends
        .chain((0..6_000).map(|number| 30 * HOUR_MS + number / 2))
        .collect::<Vec<_>>();
    group.add("a", Failed, ends.clone());
    group.add("b", Delivered, [1]);
    let entries = group.prune(RetentionLimits { runs: 100, ..NO_BOUND }).await;
    assert!(
        entries.len() < 40 && entries.iter().all(|keys| *keys <= RUNS_REMOVED_AT_ONCE),
        "{entries:?}"
    );
    assert_eq!(
        group.ends(failed()).await,
        ends.iter().rev().take(100).copied().collect::<Vec<_>>()
    );
    assert_eq!(group.walk(failed()).await.1, ends[ends.len() - 101] + 1);
    let (others, truncated_ms) = group.walk(of_kind(RunKind::Finished(Some(Verdict::Delivered)))).await;
    assert_eq!((others.len(), truncated_ms), (1, 0));
    // It ends at the oldest run, and not in the 7,400 tombstones behind it.
    let (selection, from, limit, rows) = (failed(), Vec::new(), 1_000, 1_000);
    let whole = read::runs(
        &group.store,
        &RunsOf {
            selection,
            from,
            limit,
            rows,
        },
    )
    .await;
    assert_eq!(whole.expect("readable").next, None);
}

#[tokio::test]
async fn a_list_over_its_bytes_loses_its_oldest_runs() {
    let group = OneGroup::new();
    group.add("a", Failed, 1_000..1_100);
    let (key, row) = group
        .store
        .rows_bounded::<RunRow>(&[], &[], 1)
        .expect("readable")
        .found
        .remove(0);
    let bytes = 10 * row.bytes(&key);
    group.prune(RetentionLimits { bytes, ..NO_BOUND }).await;
    assert_eq!(group.ends(failed()).await, (1_090..1_100).rev().collect::<Vec<_>>());
}

#[tokio::test]
async fn runs_and_counts_go_after_a_week_and_leave_nothing() {
    let group = OneGroup::new();
    group.add("a", Failed, [HOUR_MS, 2 * HOUR_MS - 1, 2 * HOUR_MS]);
    group.add("other/a", Delivered, [HOUR_MS]);
    let at = |hours| RetentionLimits::per_group(group.store.groups(), RUNS_KEPT_MS + hours * HOUR_MS);
    assert_eq!(group.prune(at(1)).await, [0; 0]);
    group.prune(at(2)).await;
    assert_eq!(
        (group.ends(failed()).await, group.count::<HourCounts>()),
        (vec![2 * HOUR_MS], 1)
    );
    assert_eq!(group.prune(at(2)).await, [0; 0]);
    group.prune(at(3)).await;
    assert_eq!(
        [
            group.count::<RunRow>(),
            group.count::<HourCounts>(),
            group.count::<RunUsage>()
        ],
        [0; 3]
    );
}

#[tokio::test]
async fn a_look_at_lists_within_their_bounds_reads_one_row_for_each_namespace() {
    let group = OneGroup::new();
    group.add("a", Failed, 10..500);
    let before = group.kv.rows_read.load(Ordering::SeqCst);
    assert_eq!(group.prune(NO_BOUND).await, [0; 0]);
    assert_eq!(group.kv.rows_read.load(Ordering::SeqCst) - before, 1);
}

#[tokio::test]
async fn the_bytes_of_calls_and_replies_are_frozen() {
    let group = OneGroup::new();
    group.add("a", Failed, [10]);
    group.add("b", AttemptResult::Retry { at_ms: 99 }, [10]);
    let (selection, from, limit, rows) = (failed(), vec![9], 7, 10);
    let period = Period {
        namespace: "n".to_owned(),
        since_ms: 1,
        until_ms: 2,
        step_ms: 3,
    };
    let list = ListRuns(
        GroupId(5),
        RunsOf {
            selection,
            from,
            limit,
            rows,
        },
    );
    let calls = [list.encode(), CountRuns(GroupId(5), period).encode()].map(Vec::from);
    let found = FoundRuns {
        runs: [
            group.walk(failed()).await.0,
            group.walk(of_kind(RunKind::Retrying)).await.0,
        ]
        .concat(),
        next: Some(vec![8]),
        truncated_ms: 6,
    };
    let replies = [
        ListRuns::codec().encode(&found),
        CountRuns::codec().encode(&[(1, [2, 3, 4, 5])].into()),
    ];
    let replies = replies.map(|reply| [&[1], reply.strip_prefix(&[1, 17]).expect("the tag of runs")].concat());
    let sums = [calls, replies]
        .concat()
        .into_iter()
        .map(|bytes| (bytes.len(), crc32fast::hash(&bytes)));
    assert_eq!(
        sums.collect::<Vec<_>>(),
        [
            (33, 1_819_695_356),
            (9, 1_786_595_096),
            (212, 346_931_497),
            (8, 1_166_698_767)
        ]
    );
}

#[test]
fn the_bytes_of_states_are_frozen() {
    let standing = RunStanding::from(RunState::Repaired);
    let change = StateChange {
        bucket_start_ms: 9,
        verdict: Verdict::Failed,
        state: Some(RunState::Resolved),
        runs: 2,
    };
    let changes = StateChanges {
        changes: vec![change],
        is_partial: true,
    };

    assert_eq!(ReadStandings(GroupId(5), Vec::new()).encode()[..], [1, 27, 2, 5, 0]);
    assert_eq!(
        ReadStandings::codec().encode(&vec![(3, standing)])[..],
        [1, 17, 2, 1, 3, 4, 0, 0]
    );
    assert_eq!(
        CountStateChanges::codec().encode(&changes)[..],
        [1, 17, 3, 1, 9, 1, 1, 7, 2, 1]
    );
}

#[tokio::test]
async fn a_count_says_when_it_has_not_looked_at_every_failure() {
    let group = OneGroup::new();
    group.add("a", Failed, 1..=200);
    let period = Period {
        namespace: "default".to_owned(),
        since_ms: 0,
        until_ms: HOUR_MS,
        step_ms: MINUTE_MS,
    };

    for (rows_max, is_partial) in [(100, true), (1_000, false)] {
        let found = states::changes(&group.store, &period, rows_max)
            .await
            .expect("readable");
        assert_eq!(found.is_partial, is_partial, "{rows_max}");
    }
}
