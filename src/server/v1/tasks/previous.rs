//! Sends an edit, and finds out what the task was like before it, for the notes on its side effects.

use crate::ApiState;
use xcron_cluster::router::{CallResult, Consistency, Failed};
use xcron_core::intent::{Condition, Intent, Rejection, Request, Written};
use xcron_core::task::TaskView;

/// Sends `request`. If its task exists and can be read, first stores that task in `previous`.
pub(super) async fn read_and_write(
    api: &ApiState,
    mut request: Request,
    previous: &mut Option<TaskView>,
) -> CallResult<Written> {
    if is_create_only(&request.intent) {
        return api.tasks.write(request).await;
    }

    // A `PUT` that creates its task must not pay for a read, so try it as a create first.
    if condition_of_put(&mut request.intent).copied() == Some(Condition::None) {
        match api.tasks.write(create_only(request.clone())).await {
            Err(Failed::Rejected(Rejection::Exists { .. })) => {}
            result => return result,
        }
    }

    match api.tasks.read(request.id.clone(), Consistency::Linearizable).await {
        Ok(view) => *previous = Some(view),
        // The write would wait for a leader all over again.
        Err(failed @ Failed::NotDone(_)) => return Err(failed),
        Err(Failed::Rejected(_) | Failed::Unknown) => {}
    }
    api.tasks.write(request).await
}

/// Whether the write is a `PUT` that must not replace a task.
pub(super) fn is_create_only(intent: &Intent) -> bool {
    let (Intent::Put(_, condition) | Intent::Arm(_, condition, _)) = intent.bare() else {
        return false;
    };
    matches!(condition, Condition::Absent | Condition::Unclaimed)
}

fn create_only(mut put: Request) -> Request {
    if let Some(condition) = condition_of_put(&mut put.intent) {
        *condition = Condition::Unclaimed;
    }
    put
}

fn condition_of_put(intent: &mut Intent) -> Option<&mut Condition> {
    match intent {
        Intent::Put(_, condition) | Intent::Arm(_, condition, _) => Some(condition),
        Intent::WithOpenRuns(intent, _) | Intent::By(intent, _) => condition_of_put(intent),
        _ => None,
    }
}
