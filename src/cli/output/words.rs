//! One vocabulary for people. The API calls a successful run `delivered`, but a successful task, job or period `succeeded`.

use std::str::FromStr;

use crate::terminal;

/// The word to print for one of the API. Pipes keep the API's word, because scripts read them.
pub(crate) fn for_people(word: &str) -> &str {
    let replacement = match word {
        "delivered" => "succeeded",
        "redrive" => "retry",
        "verdict" => "status",
        _ => return word,
    };
    terminal::width().map_or(word, |_| replacement)
}

/// Reads how a run has ended, in either vocabulary.
pub(crate) fn api_word<T: FromStr>(word: &str) -> Result<T, T::Err> {
    word.replace("succeeded", "delivered").parse()
}
