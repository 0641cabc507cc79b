//! Finds the crontab lines whose exit code is not that of their work, and corrects them. No I/O.
//!
//! Cron mails whatever a line prints, but xcron goes by the exit code. A correction still runs a cleanup after a failure.
//! Only an `&&` or `||` that used to miss the failure now acts on it.
//!
//! | Line | Correction |
//! |---|---|
//! | `dump \| gzip` | `bash -o pipefail -c 'dump \| gzip'` |
//! | `dump; tidy` | `dump \|\| rc=$?; tidy && exit ${rc:-0}` |
//! | `dump \|\| mail ops` | `dump \|\| { rc=$?; mail ops; } && exit ${rc:-0}` |
//! | `dump &` | `dump` |
//! | `[ -x dump ] && dump` | `if [ -x dump ]; then dump; fi` |
//! | `dump &> log` | `bash -c 'dump &> log'` |

use std::collections::BTreeSet;

use crate::import::crontab::exit_code::commands::{
    condition_length, ends_script, exits_on_failure, has_bash_syntax, has_switch, has_unquoted_ampersand, has_work,
    is_grep, is_listed, is_only, is_test, list_has_work, only_succeeds, passes_failure_on, stage_has_work, stages_of,
    stops_reading,
};
use crate::import::crontab::script::{self, Clause, List, ParseError, Part, Pipeline, Stage, file_name};
use xcron_types::text::is_control;

mod commands;
#[cfg(test)]
mod tests;

/// Longest line that is examined. Cron's own limit is 1,000 bytes.
const LINE_BYTES_MAX: usize = 4 << 10;
const POSIX_SHELLS: &str = "ash dash sh";
/// The shells that have bash's syntax, as far as it matters here.
const RICH_SHELLS: &str = "bash ksh zsh";
/// Programs besides shells that run the script after `-c`.
const SCRIPT_RUNNERS: &str = "flock runuser su";

/// A reason why a line's exit code is not that of its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Pipe,
    Filter,
    Sequence,
    Fallback,
    Background,
    UnquotedUrl,
    Condition,
    BashSyntax,
    Unknown,
}

impl Fault {
    fn describe(self) -> &'static str {
        match self {
            Self::Pipe => "a failure before | counts as a success",
            Self::Filter => "grep fails the run if it prints no line",
            Self::Sequence => "a failure before ; counts as a success",
            Self::Fallback => "a failure before || counts as a success",
            Self::Background => "a failure before & counts as a success",
            Self::UnquotedUrl => "the unquoted & cuts the URL short, and hides a failure",
            Self::Condition => "the run fails whenever its condition is false",
            Self::BashSyntax => "it has bash's syntax, which sh may misread",
            Self::Unknown => "it is too complex to tell whether a failure sets its exit code",
        }
    }
}

/// The reasons why a crontab line's exit code is not that of its work, and the line's correction.
pub(in crate::import) struct Finding {
    /// The faults in words.
    pub(in crate::import) description: String,
    /// The corrected command. `None` if no correction is certain to do the same work.
    pub(in crate::import) correction: Option<String>,
}

/// Examines `command` as a script for the program `shell`. Returns `None` if its exit code is that of its work, or if
/// the shell has another language.
pub(in crate::import) fn examine(command: &str, shell: &str) -> Option<Finding> {
    if !is_shell(shell) {
        return None;
    }

    let corrector = Corrector::for_shell(shell);
    let (faults, correction) = corrector.correct(command);
    if faults.is_empty() {
        return None;
    }

    let descriptions: Vec<&str> = faults.into_iter().map(Fault::describe).collect();
    Some(Finding {
        description: descriptions.join(", and "),
        // A control character would be printed as an escape, which the shell reads differently.
        correction: correction.filter(|text| !text.contains(is_control)),
    })
}

/// Returns a corrected command without what the correction has put around it, so that it ends as the original did.
pub(super) fn without_wrapping(command: &str) -> &str {
    let script = command
        .strip_prefix("bash -c ")
        .or(command.strip_prefix("bash -o pipefail -c "));
    let inner = script.map_or(command, |quoted| quoted.trim_matches(['\'', '"']));

    let inner = inner.strip_suffix(" && exit ${rc:-0}").unwrap_or(inner);
    inner.strip_suffix("; fi").unwrap_or(inner)
}

/// Where a sequence of commands stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Line,
    /// Within brackets, braces or `if`.
    Group,
    /// The body of a loop, whose last command is followed by the next round.
    Loop,
}

/// Rewrites one script, and collects its faults.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about a script")]
struct Corrector {
    is_posix_shell: bool,
    has_pipefail: bool,
    /// Whether the script has `set -e`.
    stops_at_failure: bool,
    /// Whether the script works out its own exit code from `$?`.
    handles_exit_codes: bool,
    /// Whether a command may leave a pipe unread, as `head` does. With `pipefail`, that fails the writer.
    closes_pipe_early: bool,
    is_uncorrectable: bool,
    faults: BTreeSet<Fault>,
    /// The faults of the scripts after `-c`, which are corrected within those.
    nested_faults: BTreeSet<Fault>,
    variable_count: usize,
}

impl Corrector {
    fn for_shell(shell: &str) -> Self {
        Self {
            is_posix_shell: !is_listed(RICH_SHELLS, file_name(shell)),
            ..Self::default()
        }
    }

    /// Returns the faults of `command`, and its correction if there is a certain one.
    fn correct(mut self, command: &str) -> (BTreeSet<Fault>, Option<String>) {
        let parsed = if command.len() > LINE_BYTES_MAX {
            Err(ParseError::Unsupported)
        } else {
            script::parse(command)
        };
        let lists = match parsed {
            Ok(lists) => lists,
            Err(ParseError::Unsupported) if command.contains([';', '&', '|']) => {
                return ([Fault::Unknown].into(), None);
            }
            Err(_) => return (BTreeSet::new(), None),
        };

        let reads_exit_code = command.contains("$?");
        self.handles_exit_codes = reads_exit_code && command.contains("exit $");
        let body = self.sequence(&lists, Scope::Line);

        let needs_pipefail = self.faults.contains(&Fault::Pipe);
        let changes_exit_codes = self.faults.contains(&Fault::Sequence) || self.faults.contains(&Fault::Fallback);
        self.is_uncorrectable |= (needs_pipefail && self.closes_pipe_early) || (reads_exit_code && changes_exit_codes);

        let correction = match (self.is_posix_shell, needs_pipefail) {
            (true, true) => format!("bash -o pipefail -c {}", quoted(&body)),
            (false, true) => format!("set -o pipefail; {body}"),
            _ if self.faults.contains(&Fault::BashSyntax) => format!("bash -c {}", quoted(&body)),
            _ => body,
        };
        self.faults.append(&mut self.nested_faults);
        (self.faults, (!self.is_uncorrectable).then_some(correction))
    }

    fn new_variable(&mut self) -> String {
        self.variable_count += 1;
        match self.variable_count {
            1 => "rc".to_owned(),
            count => format!("rc{count}"),
        }
    }

    /// Rewrites commands that follow each other, so that a failure of any of them sets the exit code.
    fn sequence(&mut self, lists: &[List<'_>], scope: Scope) -> String {
        let lists = self.without_final_success(lists);
        // The variable that keeps the exit code of a failure, once one is needed.
        let mut variable = None;
        let mut background_waits = Vec::new();
        let mut commands = Vec::new();

        for (index, list) in lists.iter().enumerate() {
            let is_last = index + 1 == lists.len();
            if is_only(list, &["wait"]) && !background_waits.is_empty() {
                commands.append(&mut background_waits);
                continue;
            }

            let mut text = if list.is_background && !is_last {
                self.background_list(list)
            } else {
                self.list(list, &mut variable)
            };
            let can_hide_failure = list_has_work(list) && !self.handles_exit_codes;
            if list.is_background && can_hide_failure {
                self.faults.insert(Fault::Background);
                // Waiting in each round would run the rounds of a loop one after another.
                self.is_uncorrectable |= scope == Scope::Loop;
                if !is_last {
                    let name = variable.get_or_insert_with(|| self.new_variable());
                    let job = format!("job{}", index + 1);
                    text = format!("{text} & {job}=$!");
                    background_waits.push(format!("wait ${job} || {name}=$?"));
                } else if !background_waits.is_empty() {
                    text = self.keep_failure(&text, &mut variable);
                }
            } else if list.is_background {
                text.push_str(" &");
            } else if can_hide_failure && self.is_followed(is_last, scope) && !exits_on_failure(list) {
                self.faults.insert(Fault::Sequence);
                text = self.keep_failure(&text, &mut variable);
            } else if is_last && !background_waits.is_empty() {
                text = self.keep_failure(&text, &mut variable);
            }
            commands.push(text);
        }
        commands.append(&mut background_waits);

        let text = joined(&commands);
        let Some(name) = variable else { return text };
        let exit = match scope {
            Scope::Line => format!("exit ${{{name}:-0}}"),
            Scope::Group | Scope::Loop => format!("(exit ${{{name}:-0}})"),
        };
        if text.ends_with("=$?") || text.ends_with('&') {
            joined(&[text, exit])
        } else {
            format!("{text} && {exit}")
        }
    }

    /// Whether the shell goes on after a failure of a list, and so loses its exit code.
    fn is_followed(&self, is_last: bool, scope: Scope) -> bool {
        (!is_last || scope == Scope::Loop) && !self.stops_at_failure
    }

    fn keep_failure(&mut self, command: &str, variable: &mut Option<String>) -> String {
        let name = variable.get_or_insert_with(|| self.new_variable());
        format!("{command} || {name}=$?")
    }

    /// Drops a final `; true` or `; exit 0` after work, whose only effect is to hide a failure.
    fn without_final_success<'l, 'a>(&mut self, lists: &'l [List<'a>]) -> &'l [List<'a>] {
        if let [others @ .., last] = lists
            && let [pipeline] = &last.pipelines[..]
            && only_succeeds(pipeline)
            && others
                .last()
                .is_some_and(|list| list_has_work(list) && !exits_on_failure(list))
            && !self.stops_at_failure
        {
            self.faults.insert(Fault::Sequence);
            return others;
        }
        lists
    }

    /// Rewrites a list that runs in a subshell, where it cannot set the variables of its sequence.
    fn background_list(&mut self, list: &List<'_>) -> String {
        let mut variable = None;
        let text = self.list(list, &mut variable);
        match variable {
            Some(name) => format!("{text} && exit ${{{name}:-0}}"),
            None => text,
        }
    }

    /// Rewrites the pipelines of a list. A failure that `||` would hide is kept in `variable`.
    fn list(&mut self, list: &List<'_>, variable: &mut Option<String>) -> String {
        let pipelines = &list.pipelines;
        let condition_length = condition_length(list);
        let mut text = String::new();

        for (index, pipeline) in pipelines.iter().enumerate() {
            let is_last = index + 1 == pipelines.len();
            let command = self.pipeline(pipeline, is_test(pipeline) && !is_last);
            // In `pay | grep ERROR && mail ops`, the filter also decides what runs next.
            let has_filter = !is_test(pipeline) && pipeline.stages.iter().any(is_grep);
            self.is_uncorrectable |= has_filter && !is_last;

            let follows_work = pipelines[..index]
                .iter()
                .any(|earlier| has_work(earlier) && !is_test(earlier));
            let hides_failure = follows_work && !passes_failure_on(pipeline) && !self.handles_exit_codes;
            if index == 0 {
                text = command;
            } else if index == condition_length {
                text = format!("if {text}; then {command}");
            } else if pipeline.operator == "&&" || !hides_failure {
                text = format!("{text} {} {command}", pipeline.operator);
            } else {
                self.faults.insert(Fault::Fallback);
                // After a test, it is unclear whether the test or the work has led to the `||`.
                self.is_uncorrectable |= pipelines[..index].iter().any(is_test) || ends_script(pipeline);
                if !is_last || !only_succeeds(pipeline) {
                    let name = variable.get_or_insert_with(|| self.new_variable());
                    text = format!("{text} || {{ {name}=$?; {command}; }}");
                }
            }
        }

        if condition_length > 0 {
            self.faults.insert(Fault::Condition);
            text.push_str("; fi");
        }
        text
    }

    /// Rewrites a pipeline. With `is_condition`, its exit code only decides what runs next.
    fn pipeline(&mut self, pipeline: &Pipeline<'_>, is_condition: bool) -> String {
        let stages = &pipeline.stages;
        let mut text = String::new();

        for (index, stage) in stages.iter().enumerate() {
            let mut command = self.stage(stage);
            if index == 0 {
                self.closes_pipe_early |= stage.program() == "yes";
                text = command;
                continue;
            }

            self.closes_pipe_early |= stops_reading(stage);
            if self.is_posix_shell && stage.operator == "|&" {
                self.faults.insert(Fault::BashSyntax);
            }
            let follows_work = !is_condition && stages[..index].iter().any(stage_has_work);
            if follows_work && !self.has_pipefail {
                self.faults.insert(Fault::Pipe);
            }
            // A `grep -q` is meant to decide the exit code. Any other only filters the output.
            if follows_work && is_grep(stage) && !stops_reading(stage) {
                if index + 1 == stages.len() || self.has_pipefail {
                    self.faults.insert(Fault::Filter);
                }
                command = format!("{{ {command} || true; }}");
            }
            text = format!("{text} {} {command}", stage.operator);
        }
        text
    }

    fn stage(&mut self, stage: &Stage<'_>) -> String {
        let command = stage.command();
        if let ["set", options @ ..] = &command[..] {
            self.apply_options(options);
        }
        if self.is_posix_shell && has_bash_syntax(stage) {
            self.faults.insert(Fault::BashSyntax);
        }

        let mut texts: Vec<String> = stage.clauses.iter().map(|clause| self.clause(clause)).collect();
        for (index, part) in stage.parts.iter().enumerate() {
            if let Some(nested) = Self::for_script_after(&stage.parts[..index]) {
                texts.push(self.nested_script(part, nested));
            } else if has_unquoted_ampersand(part) {
                self.faults.insert(Fault::UnquotedUrl);
                texts.push(format!("\"{}\"", part.text));
            } else {
                texts.push(part.text.to_owned());
            }
        }
        texts.join(" ")
    }

    fn clause(&mut self, clause: &Clause<'_>) -> String {
        let keyword = clause.keyword;
        let scope = match keyword {
            "(" | "{" | "then" | "else" => Scope::Group,
            "do" => Scope::Loop,
            // The other keywords begin a condition or the words of a `for`, which stay as they are.
            _ => {
                let mut stages = clause.lists.iter().flat_map(stages_of);
                self.closes_pipe_early |= stages.clone().any(stops_reading);
                if self.is_posix_shell && stages.any(has_bash_syntax) {
                    self.faults.insert(Fault::BashSyntax);
                }
                return format!("{keyword} {}", clause.text);
            }
        };

        let body = self.sequence(&clause.lists, scope);
        if keyword == "(" || body.ends_with('&') {
            format!("{keyword} {body}")
        } else {
            format!("{keyword} {body};")
        }
    }

    /// Takes note of a shell's options, such as `-eo pipefail`.
    fn apply_options(&mut self, options: &[&str]) {
        self.has_pipefail |= options.contains(&"pipefail");
        self.stops_at_failure |= options.iter().any(|option| has_switch(option, 'e'));
    }

    /// Returns the corrector for the next word, if the `parts` before it make it a script, as `sh -c` does.
    fn for_script_after(parts: &[Part<'_>]) -> Option<Self> {
        if !has_switch(parts.last()?.word.as_deref()?, 'c') {
            return None;
        }

        let words: Vec<&str> = parts.iter().filter_map(|part| part.word.as_deref()).collect();
        if let Some(index) = words.iter().rposition(|word| is_shell(word)) {
            // In `bash deploy.sh -c prod`, the option belongs to the script.
            let options = &words[index + 1..];
            if options.iter().all(|word| word.starts_with('-') || *word == "pipefail") {
                let mut nested = Self::for_shell(words[index]);
                nested.apply_options(options);
                return Some(nested);
            }
        }

        // A runner has one operand, a lock file or a user. In `flock lock psql -c …`, the option is that of `psql`.
        let runner = words
            .iter()
            .rposition(|word| is_listed(SCRIPT_RUNNERS, file_name(word)))?;
        let is_operand = |word: &&&str| !word.starts_with(|c: char| c == '-' || c.is_ascii_digit()) && !is_shell(word);
        let operand_count = words[runner + 1..].iter().filter(is_operand).count();
        (operand_count <= 1 && words.last() == Some(&"-c")).then(|| Self::for_shell("sh"))
    }

    /// Rewrites a word that is the script of another shell.
    fn nested_script(&mut self, part: &Part<'_>, nested: Self) -> String {
        // Each level of nesting multiplies the escapes, so the limit on a line's length bounds this recursion.
        let script = part.word.as_deref().unwrap_or_default();
        let (mut faults, correction) = nested.correct(script);
        if faults.is_empty() {
            return part.text.to_owned();
        }
        self.nested_faults.append(&mut faults);

        // New quotes would change what the outer shell expands.
        let is_literal = !part.text.contains(['$', '`']) || part.text == quoted(script);
        self.is_uncorrectable |= !is_literal || correction.is_none();
        quoted(&correction.unwrap_or_default())
    }
}

fn is_shell(path: &str) -> bool {
    is_listed(POSIX_SHELLS, file_name(path)) || is_listed(RICH_SHELLS, file_name(path))
}

/// Quotes a script as one word.
fn quoted(script: &str) -> String {
    if script.contains('\'') && !script.contains(['"', '$', '`', '\\', '!']) {
        format!("\"{script}\"")
    } else {
        format!("'{}'", script.replace('\'', r"'\''"))
    }
}

/// Joins commands with `;`, which must not follow an `&`.
fn joined(commands: &[String]) -> String {
    let mut text = String::new();
    for command in commands {
        let separator = match text.chars().next_back() {
            None => "",
            Some('&') => " ",
            Some(_) => "; ",
        };
        text.extend([separator, command]);
    }
    text
}
