//! Runs a request's searches for due times in a schedule, without blocking the API's threads.

use crate::ApiState;
use crate::http::error::ApiError;
use xcron_core::intent::too_many_steps;
use xcron_runtime::searches::{LIMIT, WAIT_MAX};
use xcron_schedule::steps;
use xcron_types::limits::{REQUEST_STEPS_MAX, SEARCH_WAIT_MS_MAX};
use xcron_types::problem::Code;

/// Runs a schedule search inline if it is short. Otherwise queues for the search thread, and reruns `work` there.
/// `work` must limit its own steps.
pub(crate) async fn run_search<T: Send + 'static>(
    api: &ApiState,
    namespace: &str,
    work: impl Fn() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    if let Some(done) = steps::quickly(&work) {
        return done;
    }
    let turn = api.searches.turn_within(namespace, WAIT_MAX).await;
    let turn = turn.ok_or_else(|| ApiError::limit_reached(LIMIT, SEARCH_WAIT_MS_MAX))?;
    turn.run(work).await
}

/// Runs a schedule search within the step limit of one request. If it exceeds the limit, returns an error that includes
/// `advice`.
pub(crate) fn bounded<T>(advice: &str, work: impl FnOnce() -> T) -> Result<T, ApiError> {
    steps::within(REQUEST_STEPS_MAX, work).ok_or_else(|| ApiError::new(Code::BadSchedule, too_many_steps(advice)))
}
