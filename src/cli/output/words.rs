//! Makes the terms on a terminal consistent. For example, the API calls a successful run `delivered`, but a successful
//! task, job or period `succeeded`.

use std::str::FromStr;

use crate::terminal;
use xcron_types::v1::{RunState, Verdict};

/// Translates an API term into the one shown on a terminal. Piped output keeps the API term, because scripts rely on
/// it.
pub(crate) fn for_people(word: &str) -> &str {
    let replacement = match word {
        "delivered" => "succeeded",
        "redrive" => "retry",
        "verdict" => "status",
        "connect limit per node" => "adaptive limit per node",
        _ => return word,
    };
    terminal::width().map_or(word, |_| replacement)
}

/// Names what has become of a finished run. `state` is the API's field, which is absent if the verdict says it all.
/// Piped output begins with the verdict, as in `failed (repaired)`, because scripts rely on it.
pub(crate) fn run_state(verdict: Verdict, state: Option<RunState>) -> String {
    match state {
        None => for_people(verdict.name()).to_owned(),
        Some(state) if terminal::width().is_some() => state_name(state),
        Some(_) if verdict == Verdict::Delivered => verdict.to_string(),
        Some(state) => format!("{verdict} ({})", state_name(state)),
    }
}

pub(crate) fn state_name(state: RunState) -> String {
    state.name().replace('_', " ")
}

/// Parses a run's result, accepting `succeeded` for the API's `delivered`.
pub(crate) fn api_word<T: FromStr>(word: &str) -> Result<T, T::Err> {
    word.replace("succeeded", "delivered").parse()
}
