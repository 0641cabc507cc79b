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

pub(super) const PARAMETERS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Memory limit for each stage of compiling a regular expression.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// A regular expression that must match a parameter's whole value. Matching takes linear time.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    text: String,
    automaton: Arc<dense::DFA<Vec<u32>>>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Pattern {
    pub(super) fn new(text: &str) -> Result<Self, String> {
        let limit = Some(PATTERN_BYTES_MAX);
        let longest = dense::Config::new()
            .start_kind(StartKind::Anchored)
            .match_kind(MatchKind::All);
        let built = dense::Builder::new()
            .configure(longest.dfa_size_limit(limit).determinize_size_limit(limit))
            .thompson(thompson::Config::new().utf8(false).nfa_size_limit(limit))
            // Default to ASCII classes, because users do not expect `\d` to match the digits of other scripts.
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .build(text);
        let automaton = built.map_err(|error| {
            let causes = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
            let cause = causes.last().map(ToString::to_string).unwrap_or_default();
            let cause = cause.lines().next_back().unwrap_or_default().replace("error: ", "");
            cause.replace("Unicode not allowed here", "start it with (?u) to use Unicode classes")
        })?;
        Ok(Self {
            text: text.to_owned(),
            automaton: Arc::new(automaton),
        })
    }

    fn check(&self, member: Option<&RawValue>) -> Result<String, String> {
        let json = member.ok_or("is missing from the body")?.get();
        // Pass numbers and booleans on as written, so that no digit is lost to rounding.
        let is_bare = !json.starts_with(['"', '[', '{', 'n']);
        let value = if is_bare {
            Ok(json.to_owned())
        } else {
            serde_json::from_str(json)
        };
        let value = value.map_err(|_| "must be a string, a number or a boolean")?;
        if value.len() > VALUE_BYTES_MAX || value.contains('\0') {
            return Err(format!("must have at most {VALUE_BYTES_MAX} bytes, and no zero byte"));
        }
        match self
            .automaton
            .try_search_fwd(&Input::new(&value).anchored(Anchored::Yes))
        {
            Ok(Some(end)) if end.offset() == value.len() => Ok(value),
            _ => Err(format!("must match {}", self.text)),
        }
    }
}

/// Extracts the declared parameters from a request body, as names and values of environment variables. Errors never
/// quote a value, which may be a secret.
pub(super) fn variables(parameters: &BTreeMap<String, Pattern>, body: &[u8]) -> Result<Vec<(String, String)>, String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(body).unwrap_or_default();
    let variable = |(name, pattern): (&String, &Pattern)| match pattern.check(members.get(name).copied()) {
        Ok(value) => Ok((name.clone(), value)),
        Err(why) => Err(format!("the parameter `{name}` {why}")),
    };
    parameters.iter().map(variable).collect()
}
