//! Makes the terms on a terminal consistent. For example, the API calls a successful run `delivered`, but a successful
//! task, job or period `succeeded`.

use std::str::FromStr;

use crate::terminal;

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

/// Parses a run's result, accepting `succeeded` for the API's `delivered`.
pub(crate) fn api_word<T: FromStr>(word: &str) -> Result<T, T::Err> {
    word.replace("succeeded", "delivered").parse()
}
