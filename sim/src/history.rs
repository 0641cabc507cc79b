//! The history of a run: calls of clients, attempts at targets, and faults. It contains no checks.
//!
//! Written by the clients, the targets and the nemesis; read by the invariants. Times are true time in microseconds since the
//! start of the run, whatever the clocks of the nodes show. Wall times are in milliseconds since the Unix epoch.

pub mod calendars;
pub mod chains;
mod job_outcomes;
pub mod ledger;
pub mod reached;
pub mod runs;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use xcron_core::task::{MisfirePolicy, Overlap};
use xcron_testkit::schedule::{Exclusion, Schedule};
use xcron_types::id::{Namespace, TaskId};

use crate::history::runs::{Completion, Runs};
use crate::position::Voters;

/// The wall time of a correct clock at the start of the run, in milliseconds since the Unix epoch.
pub const START_WALL_MS: u64 = 1_772_323_200_000;

/// True time of a wall time, in microseconds since the start of the run. 0 for earlier instants.
pub fn true_us(wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(START_WALL_MS) * 1_000
}

/// The schedule of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    /// Once, at this Unix second.
    Once(u64),
    /// Once, some time after the latest restart.
    After {
        /// That time, in seconds.
        secs: u64,
        /// `max_wait` of each restart, in seconds.
        max_wait_secs: Option<u64>,
    },
    /// By a crontab line in a time zone.
    Cron {
        /// The line.
        line: String,
        /// The zone's IANA name.
        zone: String,
    },
    /// Again and again, so many seconds apart. One of the due times is the start of the run.
    Every {
        /// The interval.
        secs: u64,
    },
    /// Whenever one of the above two is due, except in a span of time.
    Mixed {
        /// The crontab line, in UTC.
        line: String,
        /// The interval.
        secs: u64,
        /// The first Unix second of the span.
        from: u64,
        /// Its end, which is not part of it.
        to: u64,
    },
}

impl When {
    /// Its due times, computed without code of the product. `None` for a line or a time zone that the testkit does not
    /// support, and if they depend on the time of a call.
    pub fn schedule(&self) -> Option<Schedule> {
        match self {
            Self::Once(second) => Some(Schedule::Once(second * 1_000)),
            Self::After { .. } => None,
            Self::Cron { line, zone } => Schedule::cron(line, zone),
            Self::Every { secs } => Some(Schedule::Every(secs * 1_000, START_WALL_MS)),
            Self::Mixed { line, secs, from, to } => {
                let parts = vec![
                    Schedule::cron(line, "UTC")?,
                    Schedule::Every(secs * 1_000, START_WALL_MS),
                ];
                Some(Schedule::Any(parts, vec![Exclusion::Span(from * 1_000, to * 1_000)]))
            }
        }
    }
}

/// What happens to due times that cannot be fired in time, when fires start, and how they end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// `overlap`.
    pub overlap: Overlap,
    /// `misfire.policy`.
    pub misfire: MisfirePolicy,
    /// `schedule.jitter`, in seconds.
    pub jitter_secs: u64,
    /// `callback.completion`.
    pub completion: Option<Completion>,
    /// `callback.success_if` wants the code 0, and `callback.capture` is `always`.
    pub checks_body: bool,
    /// `callback.batch.max`.
    pub batch_max: Option<u16>,
    /// It has the label that the alert rules match.
    pub is_watched: bool,
    /// `retry` is `persistent`.
    pub is_persistent: bool,
}

/// A task as a client wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// Its id.
    pub id: String,
    /// Its schedule.
    pub when: When,
    /// The callback URL.
    pub url: String,
    /// The callback body, a JSON object.
    pub body: String,
    /// Whether it is an at-most-once task.
    pub at_most_once: bool,
    /// Its further rules.
    pub rules: Rules,
}

impl Task {
    /// Whether the original API can create it.
    pub fn is_plain(&self) -> bool {
        matches!(self.when, When::Once(_) | When::Cron { .. }) && self.rules == Rules::default()
    }

    /// Whether an update from one to the other leaves the schedule as it is.
    pub fn has_schedule_of(&self, other: &Self) -> bool {
        (&self.when, self.rules.jitter_secs) == (&other.when, other.rules.jitter_secs)
    }
}

/// One API call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// `createTask`.
    Create(Task),
    /// `PUT /v1/tasks/{id}`.
    Update {
        /// The new task.
        task: Task,
        /// The revision in `If-Match`, if any.
        replaces: Option<u32>,
    },
    /// `PATCH /v1/tasks/{id}` of the callback's body. The task then has this content.
    Patch {
        /// The new task. It differs from the old one in the values of its body only.
        task: Task,
        /// The revision in `If-Match`, if any.
        replaces: Option<u32>,
    },
    /// `PUT /v1/tasks/{id}` with `revive`, `restart` or both. It restarts if the task is due [`When::After`].
    Rearm {
        /// The new task.
        task: Task,
        /// `revive`.
        revives: bool,
    },
    /// `POST /v1/tasks/{id}/cancel-run`.
    CancelRun(String),
    /// `POST /v1/tasks/{id}/pause`.
    Pause(String),
    /// `POST /v1/tasks/{id}/resume`.
    Resume(String),
    /// `POST /v1/tasks/{id}/run`.
    Run(String),
    /// `POST /v1/tasks/{id}/touch`: moves the due time of a one-shot.
    Touch {
        /// The task.
        id: String,
        /// The second at which the task is due by its schedule.
        second: u64,
        /// By how many seconds it is moved.
        later: u64,
    },
    /// `POST /v1/tasks/{id}/backfill`.
    Backfill {
        /// The task.
        id: String,
        /// The first Unix second of the span.
        from: u64,
        /// Its end, which is not part of it.
        to: u64,
    },
    /// `POST /v1/fires:redrive` of one failed fire.
    Redrive {
        /// The task.
        id: String,
        /// Its `webhook-id`.
        fire_id: String,
    },
    /// `POST /v1/tasks/{id}/skip-next`.
    SkipNext(String),
    /// `deleteTask`.
    Delete(String),
    /// `queryTask`.
    Query(String),
    /// `GET /v1/tasks/{id}`.
    Show(String),
}

impl Call {
    /// The id of the task.
    pub fn task(&self) -> &str {
        match self {
            Self::Create(task) | Self::Update { task, .. } | Self::Patch { task, .. } | Self::Rearm { task, .. } => {
                &task.id
            }
            Self::Pause(id)
            | Self::CancelRun(id)
            | Self::Resume(id)
            | Self::Run(id)
            | Self::Touch { id, .. }
            | Self::Backfill { id, .. }
            | Self::Redrive { id, .. }
            | Self::SkipNext(id)
            | Self::Delete(id)
            | Self::Query(id)
            | Self::Show(id) => id,
        }
    }
}

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownTask {
    /// `format`, as text.
    pub format: String,
    /// The callback's URL.
    pub url: String,
    /// The callback's body.
    pub body: String,
    /// `run_count`: successful deliveries.
    pub run_count: u64,
    /// The revision. Absent in answers under `/xcron/`.
    pub revision: Option<u32>,
    /// Whether it is paused. `false` in answers under `/xcron/`.
    pub is_paused: bool,
    /// The next due time, in milliseconds since the Unix epoch. Absent in answers under `/xcron/`.
    pub next_due_ms: Option<u64>,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    /// A create, update or delete succeeded.
    Done,
    /// A query succeeded.
    Shown(ShownTask),
    /// Refused with this code: nothing was done. Errors of `/v1` have the code that they have under `/xcron/`.
    Refused(u64),
    /// No answer, or an unclear one: the call may have been done, or may be done later.
    Unknown,
}

/// A call and its result.
#[derive(Clone, Debug)]
pub struct Op {
    /// Number of the client.
    pub client: usize,
    /// Number of the node.
    pub node: usize,
    /// The call.
    pub call: Call,
    /// Time at which it was sent.
    pub from_us: u64,
    /// Time of the answer, or of the timeout.
    pub to_us: u64,
    /// The result.
    pub result: CallResult,
}

/// The reaction of a target to an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    /// This status was sent and received.
    Status(u16),
    /// The task's runs are long jobs, and 202 was sent and received.
    Accepted,
    /// 200 was sent and received, with a body that the task's `success_if` does not accept, or that lists this run of a batch as failed.
    Rejected,
    /// This status was sent, but the node did not receive it: reset, timeout or partition.
    Unheard(u16),
    /// The request did not reach the target.
    Lost,
    /// The target did nothing, or the node crashed before the answer.
    Nothing,
}

impl Answered {
    /// Whether the node has received a response.
    pub fn is_heard(self) -> bool {
        matches!(self, Self::Status(_) | Self::Accepted | Self::Rejected)
    }
}

/// One attempt, as the target saw it.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// Time at which the node decided to make it, and began to connect.
    pub decided_us: u64,
    /// Time of its first byte. Equal to `decided_us` if none was sent.
    pub at_us: u64,
    /// Time of the answer or the timeout. `None` before that.
    pub ended_us: Option<u64>,
    /// Number of the node.
    pub node: usize,
    /// Which run of the node's process, from 1.
    pub run_of_node: u64,
    /// The wall time of the node.
    pub node_wall_ms: u64,
    /// The Raft group of its task.
    pub group: u16,
    /// The task.
    pub task: String,
    /// `webhook-id`.
    pub fire_id: String,
    /// `xcron-trigger`.
    pub trigger: &'static str,
    /// The due time.
    pub due_ms: u64,
    /// Number of the attempt in its fire, from 1.
    pub attempt: u16,
    /// Number of the due time in the task, from 1.
    pub run: u64,
    /// The generation of the leadership, which is the fencing token.
    pub generation: u64,
    /// The URL.
    pub url: String,
    /// The body.
    pub body: String,
    /// Whether its first byte was sent. If not, the attempt has not begun.
    pub is_sent: bool,
    /// The reaction of the target.
    pub answered: Answered,
}

impl Attempt {
    /// Whether the schedule has started its fire, and not a client.
    pub fn is_scheduled(&self) -> bool {
        self.trigger == "schedule"
    }

    /// Whether a client has sent its failed fire again.
    pub fn is_redrive(&self) -> bool {
        self.trigger == "redrive"
    }
}

/// The time of a fault.
#[derive(Clone, Debug)]
pub struct Fault {
    /// Its start.
    pub from_us: u64,
    /// Its end.
    pub to_us: u64,
    /// What was broken.
    pub what: String,
    /// The broken node. `None` for the network or for all nodes.
    pub node: Option<usize>,
}

/// The voters of a group, when a node committed them first, and the state of the nodes at that time.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// Time of the commit.
    pub at_us: u64,
    /// The group.
    pub group: u16,
    /// The voters.
    pub voters: Voters,
    /// The configured number of replicas.
    pub replicas: u8,
    /// Nodes that are draining, or that other nodes may still consider as draining.
    pub draining: BTreeMap<u64, Draining>,
    /// Nodes that are down, and since when.
    pub down_since_us: BTreeMap<u64, u64>,
}

/// A process that started with a restored backup, which lacks later writes to the log.
#[derive(Clone, Debug, Default)]
pub struct RestoredNode {
    /// Number of the machine.
    pub node: usize,
    /// Time of its start.
    pub began_us: u64,
    /// Number of serving nodes that it could reach then.
    pub reached: usize,
    /// Time of its first write to the log.
    pub wrote_us: Option<u64>,
    /// Time at which it was ready first.
    pub served_us: Option<u64>,
}

/// The time in which a node is draining, or other nodes may believe it. That lasts for a while after its restart.
#[derive(Clone, Copy, Debug)]
pub struct Draining {
    /// Start of the drain.
    pub from_us: u64,
    /// From this time on, all nodes know that it is no longer draining.
    pub until_us: u64,
}

/// The current state of the nodes.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// True time in microseconds.
    pub now_us: u64,
    /// The largest number of replicas that a node was started with.
    pub replicas: u8,
    /// Draining nodes.
    pub draining: BTreeMap<u64, Draining>,
    /// Nodes that are down, and since when.
    pub down_since_us: BTreeMap<u64, u64>,
}

/// The history of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Every membership of every group, in the order in which they were committed.
    pub memberships: Vec<Membership>,
    /// Processes that started with a restored backup.
    pub restored_nodes: Vec<RestoredNode>,
    /// The current state of the nodes.
    pub roster: Roster,
    /// Calls, in the order of their ends.
    pub ops: Vec<Op>,
    /// Attempts, in the order of their starts.
    pub attempts: Vec<Attempt>,
    /// What was seen of their runs.
    pub runs: Runs,
    /// When the outcomes of job reports were stored.
    pub(crate) job_outcomes: job_outcomes::JobOutcomes,
    /// What was seen of the ledger.
    pub ledger: ledger::Ledger,
    /// The times at which all data was lost, and a new cluster began.
    pub clusters_us: Vec<u64>,
    /// The writes of the calendar, one after the other.
    pub calendar: Vec<calendars::Write>,
    /// Task and time of the attempts that were withdrawn after they had connected.
    pub withdrawn: Vec<(String, u64)>,
    /// Group and time at which a leader stopped starting attempts, in order to transfer its leadership.
    pub(crate) transfer_pauses: Vec<(u16, u64)>,
    /// Client and beginning of the bulk actions that had a certain answer for every task. They tell only how many they have changed,
    /// so the result for one task may still be unknown.
    pub answered_bulks: Vec<(usize, u64)>,
    /// Faults, in the order of their starts.
    pub faults: Vec<Fault>,
    /// Time at which the last fault had ended.
    pub healed_us: u64,
    /// End of the run.
    pub ended_us: u64,
    /// Most attempts of a fire, by the retry policy of the nodes.
    pub attempts_max: u16,
    /// Largest error of a node's wall clock during the run, in milliseconds.
    pub skew_ms_max: u64,
}

impl History {
    /// A new cluster begins, whose logs have nothing to do with the earlier ones.
    pub fn begin_cluster(&mut self) {
        self.clusters_us.push(self.roster.now_us);
        self.memberships.clear();
    }

    /// Records that a node has committed these voters of a group.
    pub fn vote_in(&mut self, group: u16, voters: Voters) {
        let mut known = self.memberships.iter().rev();
        if known.any(|one| one.group == group && one.voters.index == voters.index) {
            return;
        }
        let roster = &self.roster;
        let draining = roster.draining.iter();
        self.memberships.push(Membership {
            at_us: roster.now_us,
            group,
            voters,
            replicas: roster.replicas,
            draining: draining
                .filter(|(_, draining)| draining.until_us > roster.now_us)
                .map(|(node, draining)| (*node, *draining))
                .collect(),
            down_since_us: roster.down_since_us.clone(),
        });
    }
}

/// The history while it is written.
pub type Recorder = Arc<Mutex<History>>;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// Number and name of the invariant, such as `I2 never early`.
    pub invariant: &'static str,
    /// The task, if the violation concerns one.
    pub task: Option<String>,
    /// What was seen, and what was expected.
    pub what: String,
}

/// The id of a task. That of another namespace than `default` is written `namespace/id`.
pub fn task_id(text: &str) -> Option<TaskId> {
    let (namespace, id) = text.split_once('/').unwrap_or(("default", text));
    Some(TaskId::parse(id).ok()?.within(&Namespace::parse(namespace).ok()?))
}
