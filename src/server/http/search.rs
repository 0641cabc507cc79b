//! Runs a request's searches for due times in a schedule, without blocking the API's threads.

use crate::ApiState;
use crate::http::error::ApiError;
use xcron_core::intent::too_many_steps;
use xcron_runtime::searches::{LIMIT, WAIT_MAX};
use xcron_schedule::steps;
use xcron_types::limits::{REQUEST_STEPS_MAX, SEARCH_WAIT_MS_MAX};
use xcron_types::problem::Code;

/// The advice for a client whose task's schedule takes too many steps to evaluate.
pub(crate) const COMPLEX_SCHEDULE_ADVICE: &str = "use fewer exclusions";

/// Runs `work`, a search for due times in a schedule, on the current thread if it needs only a few steps. Otherwise
/// waits for the thread that runs long searches, and starts `work` again there. `work` must limit its own steps, for
/// example with `with_step_limit`.
pub(crate) async fn offload_if_slow<T: Send + 'static>(
    api: &ApiState,
    namespace: &str,
    work: impl Fn() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    if let Some(result) = steps::quickly(&work) {
        return result;
    }

    let turn = api.searches.turn_within(namespace, WAIT_MAX).await;
    let turn = turn.ok_or_else(|| ApiError::limit_reached(LIMIT, SEARCH_WAIT_MS_MAX))?;
    turn.run(work).await
}

/// Runs `work`, a search for due times in a schedule, with the number of search steps that one request may use. If it
/// needs more, returns an error that includes `advice`.
pub(crate) fn with_step_limit<T>(advice: &str, work: impl FnOnce() -> T) -> Result<T, ApiError> {
    steps::within(REQUEST_STEPS_MAX, work).ok_or_else(|| ApiError::new(Code::BadSchedule, too_many_steps(advice)))
}
