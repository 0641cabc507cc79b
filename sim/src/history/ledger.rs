//! What people have seen of the ledger's tasks: the work of their receivers, and the lists that their operator has read.

use std::collections::BTreeSet;
use std::ops::Range;

/// The start of their ids. Only I44 judges them, because the other invariants allow for no restore or import.
pub const PREFIX: &str = "ledger-";
/// The task whose runs are plain requests.
pub const PRICES: &str = "ledger-prices";
/// The long job with `rerun`.
pub const RERUN: &str = "ledger-rerun";
/// All of them.
pub const TASKS: [&str; 3] = [PRICES, "ledger-clearing", RERUN];
/// The name of their alert rule and its channel.
pub const RULE: &str = "ledger";
/// Each schedule that they get is due at the multiples of this, in milliseconds.
pub const PERIOD_MS: u64 = 20_000;

/// The work of a job that has won its claim.
#[derive(Clone, Debug, Default)]
pub struct Execution {
    /// The index of the attempt at whose URL it has won.
    pub attempt: usize,
    /// Time at which it first sent its claim.
    pub claimed_us: u64,
    /// Whether it has done the work.
    pub is_done: bool,
    /// Time at which a node acknowledged its success.
    pub confirmed_us: Option<u64>,
}

/// An entry of a task's history.
#[derive(Clone, Debug, Default)]
pub struct LedgerEntry {
    /// The task.
    pub task: String,
    /// Its first due time.
    pub due_ms: u64,
    /// How many due times it covers.
    pub dues: u64,
    /// Empty while the run is in progress.
    pub verdict: String,
    /// Likewise.
    pub reason: String,
    /// Whether it had ended long before it was read, so that its alert has been sent.
    pub is_old: bool,
    /// Whether it is among the open failures, or the operator has asked to resolve it.
    pub is_open_or_resolved: bool,
}

/// All of it.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// The due times that must be accounted for.
    pub owed_ms: Range<u64>,
    /// Tasks, and when a change of their schedule was on its way.
    pub rescheduled: Vec<(String, Range<u64>)>,
    /// The times that a restore has undone.
    pub undone_us: Vec<Range<u64>>,
    /// The ids that the operator has asked to resolve.
    pub resolved: BTreeSet<String>,
    /// In the order of their starts.
    pub executions: Vec<Execution>,
    /// The histories at the end, and before each import.
    pub entries: Vec<LedgerEntry>,
    /// With their times, by task and label.
    pub periods: std::collections::BTreeMap<(String, String), Vec<(PeriodFact, u64)>>,
}

/// The tasks with `period`. Each needs the one before it; the second is `in_order`, and the last is monthly.
pub const PIPELINE: [&str; 3] = ["ledger-file", "ledger-day", "ledger-month"];

/// The labels of the periods that one of them owes. The run begins on 1 March 2026.
pub fn owed_periods(task: &str) -> Vec<String> {
    if task == PIPELINE[2] {
        vec!["2026-02".to_owned()]
    } else {
        (1..=28).map(|day| format!("2026-02-{day:02}")).collect()
    }
}

/// What the operator has done or seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodFact {
    /// A request to run it was sent.
    Named,
    /// A request to resolve it was sent.
    Resolved,
    /// A list has shown it as succeeded or resolved.
    Closed,
    /// It was unfinished in the backup or the export that the cluster now comes from.
    Moved,
    /// Faults have ended long ago, and whatever was listed as open has been retried.
    Owed,
}
