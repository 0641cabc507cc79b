//! The writes that clients ask for. The accepting node checks the form and sends the intent to the group's leader. The leader
//! turns it into an operation or a [`Rejection`] ([`decide_with`]).

mod budget;
mod decide;
mod period_options;
mod rehearse;
mod reject;

pub use budget::{dues_to_backfill, first_due_of_new, too_many_steps};
pub use decide::{Decision, Moment, Sends, Undecided, decide_unread, decide_with, is_past, may_move_due_timer, passed};
pub use rehearse::rehearse_over;
pub use reject::Rejection;

use serde::{Deserialize, Serialize};

use crate::features::periods::packed::PackedLedger;
use crate::features::periods::rule::PeriodRule;
use crate::stored::as_record;
use crate::task::Definition;
use crate::task::imported::ImportedState;
use crate::task::lifecycle::CheckedDelete;
use crate::task::revisions::Editor;
use xcron_types::failures::OpenRuns;
use xcron_types::id::{FireId, TaskId};
use xcron_types::periods::RunPeriod;
use xcron_types::tasks::Fired;

/// A client's write, as the accepting node sends it to the task's leader: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub id: TaskId,
    /// Identifies the request: a repetition has the same key.
    pub key: u128,
    /// When the request came, by the accepting node's clock, in milliseconds since the Unix epoch.
    pub received_ms: u64,
    pub intent: Intent,
}

/// What a client wants done to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// Create a task. A repetition with the same definition is a success.
    Create(#[serde(with = "as_record")] Definition),
    /// Create the task, or replace its definition.
    Put(#[serde(with = "as_record")] Definition, Condition),
    /// Change some fields of the definition, by a JSON merge patch of its form (`core/form/`).
    Patch(String, Condition),
    /// Delete the task. Deleting it again is a success.
    Delete(Condition),
    /// Stop the schedule for a while.
    Pause {
        /// End of the pause, in milliseconds since the Unix epoch; `None`: until a client resumes the task.
        until_ms: Option<u64>,
        /// The client's note.
        note: String,
    },
    /// End the pause.
    Resume,
    /// Fire now, beside the schedule.
    Run,
    /// Move the next due time.
    Touch(When),
    /// Fire the due times of a span of the past once more. At most `REPLAYS_MAX`.
    Backfill {
        /// In milliseconds since the Unix epoch.
        from_ms: u64,
        /// The end of the span, which is not part of it.
        to_ms: u64,
    },
    /// Send a failed fire again.
    Redrive(FireId),
    /// Leave the next due time out.
    SkipNext,
    /// [`Self::Put`] with further effects.
    Arm(#[serde(with = "as_record")] Definition, Condition, Arming),
    /// Close an open failure, with a note.
    Resolve(FireId, String),
    /// [`Self::Delete`], unless the callback may have been sent.
    DeleteIfUnsent(Condition),
    /// An edit, with the client's choice for all open runs.
    WithOpenRuns(Box<Intent>, OpenRuns),
    /// Go on where an exported task was. Instants are in milliseconds since the Unix epoch.
    Position {
        due_ms: u64,
        restarts_since_ms: Option<u64>,
    },
    RunPeriod(#[serde(with = "period_options")] RunPeriod),
    /// Close the period with this label, with a note.
    ResolvePeriod(String, String),
    /// Fill the unused ledger of the task, or keep this one as a retired ledger.
    ImportLedger(Box<PackedLedger>),
    /// Remove the retired ledger.
    PurgeLedger,
    /// Undo a delete, with the definition from a backup.
    Undelete(#[serde(with = "as_record")] Definition, CheckedDelete),
    /// A patch that may give a new run to a one-shot that has been sent.
    Restarting(Box<Intent>),
    /// A [`Self::Create`] of an exported task, which continues with its state.
    Import(Box<Intent>, Box<ImportTerms>),
    /// An edit, with who has asked for it. It goes inside [`Self::WithOpenRuns`], and around all other options.
    By(Box<Intent>, Box<Editor>),
    /// Fire now with this JSON as the body, and a note.
    RunWithBody(String, Option<String>),
}

impl Intent {
    /// The intent without its options: a choice for open runs, a restart, an imported state and an editor.
    pub fn bare(&self) -> &Self {
        match self {
            Self::WithOpenRuns(intent, _)
            | Self::Restarting(intent)
            | Self::Import(intent, _)
            | Self::By(intent, _) => intent.bare(),
            intent => intent,
        }
    }

    fn editor(&self) -> Option<&Editor> {
        match self {
            Self::WithOpenRuns(intent, _) => intent.editor(),
            Self::By(_, editor) => Some(editor),
            _ => None,
        }
    }

    fn is_restarting(&self) -> bool {
        match self {
            Self::WithOpenRuns(intent, _) | Self::By(intent, _) => intent.is_restarting(),
            intent => matches!(intent, Self::Restarting(_)),
        }
    }

    /// Whether this is a `PUT` of a definition that was not read from the task.
    fn is_fresh_definition(&self) -> bool {
        match self.bare() {
            Self::Put(..) => true,
            Self::Arm(_, _, options) => !options.keeps_run(),
            _ => false,
        }
    }

    /// The `period` of the whole definition that this intent sets.
    pub fn period(&self) -> Option<&PeriodRule> {
        match self.bare() {
            Self::Create(new) | Self::Put(new, _) | Self::Arm(new, ..) | Self::Undelete(new, _) => {
                new.period.as_deref()
            }
            _ => None,
        }
    }
}

/// An exported task's state, and what is known about its overdue runs. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportTerms {
    pub(crate) state: ImportedState,
    /// Whether the run of a one-shot was due and unfinished at the export already.
    pub(crate) was_overdue: bool,
    /// Whether the export lacks the ids of the runs, so that a receiver could not recognise a repeated one.
    pub(crate) has_unknown_ids: bool,
    /// Whether the client wants the runs sent that the old cluster may have sent since the export.
    pub(crate) runs_overdue: bool,
}

/// What a `PUT` does besides setting the definition. Sent between nodes: frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arming {
    /// It may take the id of a deleted task.
    pub revives: bool,
    /// It counts `after` from now, whatever the task is doing.
    pub restarts: bool,
    /// How long after the first restart of a series the task is due at the latest, in milliseconds.
    pub max_wait_ms: Option<u64>,
}

impl Arming {
    /// The options for writing back a definition that was read. If its schedule is unchanged, a countdown continues, and
    /// a finished task stays finished.
    ///
    /// This struct is frozen, so the option is encoded as a `max_wait` without a restart, which no client can request.
    pub fn keeping_run(revives: bool) -> Self {
        Self {
            revives,
            restarts: false,
            max_wait_ms: Some(0),
        }
    }

    fn keeps_run(self) -> bool {
        self == Self::keeping_run(self.revives)
    }
}

/// The condition under which a write is done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    #[default]
    None,
    /// The task has this revision.
    Revision(u32),
    /// There is no such task.
    Absent,
    /// The same for a request with a client's key: only its own repetition succeeds.
    Unclaimed,
}

/// An instant, as a client gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    At(u64),
    /// Milliseconds after the current time of the leader.
    After(u64),
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The revision of the task after the write.
    pub revision: u32,
    /// The write has created the task. For a touch: the run now renders a new date.
    pub is_new: bool,
    /// The verdict of a delete. The bytes of this struct are frozen, so nodes send it beside them.
    #[serde(skip)]
    pub fired: Option<Fired>,
}
