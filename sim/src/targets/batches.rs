//! A request with several runs: each is recorded as an attempt of its own, and the response may list some as failed.

use serde_json::json;

use crate::dice::Dice;
use crate::history::Answered;
use crate::targets::plan::{Plan, status};
use xcron_outbound::deliver::{Attempt, Reading};
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::webhook::BatchedRun;

/// The runs in a request, as its body has them.
pub(super) fn runs(request: &Attempt, reading: &Reading) -> Vec<Attempt> {
    let Some(batch) = &reading.batch else {
        return vec![request.clone()];
    };
    let items: Vec<BatchedRun> = serde_json::from_slice(&request.body).expect("a batch is an array of runs");
    assert_eq!(items.len(), batch.runs.len(), "the header counts the runs");
    let namespace = Namespace::parse(request.task_id.namespace()).expect("a name");
    let run = |(item, &(_, trigger, run)): (BatchedRun, _)| Attempt {
        body: item.body.into_string().into(),
        task_id: TaskId::parse(&item.task).expect("an id").within(&namespace),
        fire_id: FireId::parse(&item.id).expect("an id"),
        due_ms: item.due.as_millis(),
        trigger,
        attempt: item.attempt,
        run,
        generation: item.generation,
        ..request.clone()
    };
    items.into_iter().zip(&batch.runs).map(run).collect()
}

/// The reaction to each run. A target that would reject a request by its body lists some runs of a batch instead.
pub(super) fn plans(runs: &[Attempt], whole: &mut Plan, reading: &Reading, dice: &mut Dice) -> Vec<Plan> {
    let Some(batch) = &reading.batch else {
        return vec![*whole];
    };
    let lists = whole.answered == Answered::Rejected;
    if lists {
        *whole = status(whole.after, 200);
    }
    let mut failed = Vec::new();
    let plan = |run: &Attempt| {
        if !lists || dice.chance(500) {
            return *whole;
        }
        failed.push(run.fire_id.to_string());
        Plan {
            answered: Answered::Rejected,
            ..*whole
        }
    };
    let plans = runs.iter().map(plan).collect();
    batch.receive(Ok(json!({ "failed": failed }).to_string().as_bytes()));
    plans
}
