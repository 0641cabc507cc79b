//! I7: the answers of all clients about a task fit an order in which the calls happened one after the other.
//!
//! The search is in the testkit, which also checks real processes. This file translates calls and answers for it: a content
//! becomes its number among all contents that clients have sent.

use xcron_testkit::linear::{self, Content, Dues, Operation, Outcome};

use crate::history::{Call, CallResult, Op, ShownTask, Task, Violation, When};
use crate::invariants::facts::{Run, broken};

#[cfg(test)]
mod tests;

/// The invariant.
pub const NAME: &str = "I7 linearizable";

/// Refusals that depend on the state of the task.
const TELLING: [u64; 5] = [
    linear::NOT_FOUND,
    linear::PAST,
    linear::TAKEN,
    linear::OUTDATED,
    linear::DELETED,
];
/// A content that no client has sent.
const INVENTED: Content = Content::MAX;

/// Checks the calls of every task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let judged = run.tasks.values().map(|facts| (facts.id, judge(&facts.ops)));
    let wrong = judged.filter_map(|(id, verdict)| Some(broken(NAME, id, verdict.err()?)));
    wrong.collect()
}

/// Checks the calls of one task. The error names the calls that cannot be explained.
fn judge(ops: &[&Op]) -> Result<(), String> {
    let contents = Contents::of(ops);
    let says = ops.iter().filter_map(|op| Some((*op, contents.operation(op)?)));
    let (ops, history): (Vec<&Op>, Vec<Operation>) = says.unzip();
    linear::check(&history, Dues::Pass).map_err(|unexplained| unexplained.tell(|place| describe(ops[place])))
}

/// Every content that clients have sent.
struct Contents<'a>(Vec<&'a Task>);

impl<'a> Contents<'a> {
    fn of(ops: &[&'a Op]) -> Self {
        let mut contents: Vec<&Task> = Vec::new();
        for op in ops {
            if let Call::Create(task) | Call::Update { task, .. } | Call::Patch { task, .. } | Call::Rearm { task, .. } =
                &op.call
                && !contents.contains(&task)
            {
                contents.push(task);
            }
        }
        Self(contents)
    }

    /// `None` for a refusal that does not depend on the state of the task.
    fn operation(&self, op: &Op) -> Option<Operation> {
        let call = match &op.call {
            Call::Create(task) => linear::Call::Create(self.number(|content| content == task)),
            Call::Update { task, replaces } => {
                linear::Call::Update(self.number(|content| content == task), replaces.map(u64::from))
            }
            Call::Patch { task, replaces } => {
                linear::Call::Patch(self.number(|content| content == task), replaces.map(u64::from))
            }
            Call::Rearm { task, revives: true } => linear::Call::Revive(self.number(|content| content == task)),
            // It also raises the revision of an unchanged task, but no client reads that of a restarted one.
            Call::Rearm { task, revives: false } => linear::Call::Update(self.number(|content| content == task), None),
            Call::Pause(_) => linear::Call::Pause,
            Call::Resume(_) => linear::Call::Resume,
            Call::Run(_) => linear::Call::Run,
            Call::Touch { later, .. } => linear::Call::Touch(*later),
            // They change nothing that a query shows.
            Call::Backfill { .. } | Call::Redrive { .. } | Call::SkipNext(_) | Call::CancelRun(_) => return None,
            Call::Delete(_) => linear::Call::Delete,
            Call::Query(_) => linear::Call::Query,
            Call::Show(_) => linear::Call::Show,
        };
        let outcome = match &op.result {
            CallResult::Done => Outcome::Done,
            CallResult::Unknown => Outcome::Unknown,
            CallResult::Refused(code) if TELLING.contains(code) => Outcome::Refused(*code),
            CallResult::Refused(_) => return None,
            CallResult::Shown(shown) => {
                let content = self.number(|content| shows(shown, content));
                shown.revision.map_or(Outcome::Shown(content), |revision| {
                    Outcome::Seen(linear::Task {
                        content,
                        revision: revision.into(),
                        is_paused: shown.is_paused,
                        later: self.later(content, shown.next_due_ms),
                    })
                })
            }
        };
        Some(Operation {
            client: u64::try_from(op.client).expect("few clients"),
            call,
            outcome,
            // If an answer arrived at the moment when a call was sent, it counts as earlier than the call.
            from: 2 * op.from_us + 1,
            to: 2 * op.to_us,
        })
    }

    /// By how many seconds the due time of a one-shot was moved.
    fn later(&self, content: Content, next_due_ms: Option<u64>) -> linear::Later {
        let place = usize::try_from(content).unwrap_or(usize::MAX);
        match (self.0.get(place).map(|task| &task.when), next_due_ms) {
            (Some(When::Once(second)), Some(due_ms)) => (due_ms / 1_000).saturating_sub(*second),
            _ => 0,
        }
    }

    fn number(&self, is_meant: impl Fn(&Task) -> bool) -> Content {
        let mut meant = self.0.iter().enumerate().filter(|(_, content)| is_meant(content));
        let number = meant
            .next()
            .map_or(INVENTED, |(place, _)| Content::try_from(place).expect("few contents"));
        assert!(
            meant.next().is_none(),
            "two contents of a task look alike, so that no query tells which it is: {:?}",
            self.0
        );
        number
    }
}

/// Whether a query shows this content. The answer has no time zone, and bodies are compared as JSON.
fn shows(shown: &ShownTask, content: &Task) -> bool {
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    let format = match &content.when {
        When::Once(second) => second.to_string(),
        // `restarts.rs` checks its due times.
        When::After { .. } => shown.format.clone(),
        When::Cron { line, .. } => line.clone(),
        When::Every { secs } => format!("@every {secs}s"),
        // No shared task has such a schedule.
        When::Mixed { .. } => String::new(),
    };
    shown.format == format && shown.url == content.url && json(&shown.body) == json(&content.body)
}

fn describe(op: &Op) -> String {
    let ms = |us: u64| format!("{}.{:03}", us / 1_000, us % 1_000);
    let (from, to) = (ms(op.from_us), ms(op.to_us));
    format!(
        "client {} at {from}..{to} ms of node {}: {:?} -> {:?}",
        op.client, op.node, op.call, op.result
    )
}
