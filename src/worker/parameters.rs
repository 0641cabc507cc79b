//! Job parameters: fields of the request's JSON body that are checked against a pattern and passed to the command as
//! environment variables.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, MatchKind};
use serde_json::value::RawValue;

pub(crate) const PARAMETERS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Memory limit for each stage of compiling a regular expression.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// A regular expression that must match a parameter's whole value. Matching takes linear time.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    text: String,
    automaton: Arc<dense::DFA<Vec<u32>>>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Pattern {
    /// Compiles a regular expression to an automaton of bounded size. The error says why `text` cannot be used.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let size_limit = Some(PATTERN_BYTES_MAX);
        // `MatchKind::All` finds the longest match, which shows whether the whole value matches.
        let dfa = dense::Config::new()
            .start_kind(StartKind::Anchored)
            .match_kind(MatchKind::All)
            .dfa_size_limit(size_limit)
            .determinize_size_limit(size_limit);
        let nfa = thompson::Config::new().utf8(false).nfa_size_limit(size_limit);
        // Default to ASCII classes, because users do not expect `\d` to match the digits of other scripts.
        // `.` then matches one byte, which can be part of a character. That requires `utf8(false)`.
        let syntax = syntax::Config::new().unicode(false).utf8(false);

        let automaton = dense::Builder::new()
            .configure(dfa)
            .thompson(nfa)
            .syntax(syntax)
            .build(text)
            .map_err(|error| describe_build_error(&error))?;

        Ok(Self {
            text: text.to_owned(),
            automaton: Arc::new(automaton),
        })
    }

    /// Returns the value of a field of the request's JSON body as text, if the whole value matches this pattern. The
    /// error says what is wrong with the field, such as "is missing from the body".
    fn validate(&self, field: Option<&RawValue>) -> Result<String, String> {
        let json = field.ok_or("is missing from the body")?.get();
        let value = scalar_as_text(json).ok_or("must be a string, a number or a boolean")?;
        if value.len() > VALUE_BYTES_MAX || value.contains('\0') {
            return Err(format!("must have at most {VALUE_BYTES_MAX} bytes, and no zero byte"));
        }

        let input = Input::new(&value).anchored(Anchored::Yes);
        match self.automaton.try_search_fwd(&input) {
            Ok(Some(end)) if end.offset() == value.len() => Ok(value),
            _ => Err(format!("must match {}", self.text)),
        }
    }
}

/// Converts a JSON string, number or boolean to plain text. `None` for an array, an object or `null`.
fn scalar_as_text(json: &str) -> Option<String> {
    // Strings, arrays, objects and `null` can be recognised by their first character.
    let is_number_or_boolean = !json.starts_with(['"', '[', '{', 'n']);
    if is_number_or_boolean {
        // Keep the value as written, so that no digit is lost to rounding.
        return Some(json.to_owned());
    }
    serde_json::from_str::<String>(json).ok()
}

/// Extracts the declared parameters from a request body, as names and values of environment variables. Errors never
/// quote a value, which may be a secret.
pub(crate) fn variables(parameters: &BTreeMap<String, Pattern>, body: &[u8]) -> Result<Vec<(String, String)>, String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(body).unwrap_or_default();

    let mut variables = Vec::new();
    for (name, pattern) in parameters {
        match pattern.validate(members.get(name).copied()) {
            Ok(value) => variables.push((name.clone(), value)),
            Err(reason) => return Err(format!("the parameter `{name}` {reason}")),
        }
    }
    Ok(variables)
}

/// Shortens the library's error to one line. The lines before the last one only repeat the pattern.
fn describe_build_error(error: &dyn Error) -> String {
    let mut root_cause = error;
    while let Some(source) = root_cause.source() {
        root_cause = source;
    }

    let text = root_cause.to_string();
    let last_line = text.lines().next_back().unwrap_or_default();
    last_line
        .replace("error: ", "")
        .replace("Unicode not allowed here", "start it with (?u) to use Unicode classes")
}
