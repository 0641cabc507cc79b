//! Tells from a command's words what its exit code means: the result of work, the answer to a question, or nothing.

use crate::import::crontab::script::{Clause, List, Part, Pipeline, Stage};

/// Commands that only prepare or announce the work, so that their exit code does not matter.
const CHORES: &str = ". : break cd continue date echo exit export false logger popd printf pushd read set sleep source \
                      trap true ulimit umask unset wait yes";
/// Commands whose exit code answers a question.
const TESTS: &str = "[ [[ command egrep fgrep grep mountpoint pgrep pidof ping ps test type which";

pub(super) fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

/// Whether `word` is a group of one-letter switches, such as `-lc`, with `letter` among them.
pub(super) fn has_switch(word: &str, letter: char) -> bool {
    word.starts_with('-') && !word.starts_with("--") && word.contains(letter)
}

pub(super) fn stages_of<'l, 'a>(list: &'l List<'a>) -> impl Iterator<Item = &'l Stage<'a>> + Clone {
    list.pipelines.iter().flat_map(|pipeline| &pipeline.stages)
}

pub(super) fn stage_has_work(stage: &Stage<'_>) -> bool {
    if !stage.clauses.is_empty() {
        let is_body = |clause: &&Clause<'_>| ["(", "{", "then", "else", "do"].contains(&clause.keyword);
        let mut lists = stage.clauses.iter().filter(is_body).flat_map(|clause| &clause.lists);
        return lists.any(list_has_work);
    }

    let program = stage.program();
    !program.is_empty() && !is_listed(CHORES, program) && !is_listed(TESTS, program)
}

pub(super) fn has_work(pipeline: &Pipeline<'_>) -> bool {
    pipeline.stages.iter().any(stage_has_work)
}

pub(super) fn list_has_work(list: &List<'_>) -> bool {
    list.pipelines.iter().any(has_work)
}

/// Whether the pipeline asks a question, as `ps ax | grep pay`, `pay status | grep -q idle` and `! pay status` do.
pub(super) fn is_test(pipeline: &Pipeline<'_>) -> bool {
    let is_negated = pipeline.stages[0].parts[0].text == "!";
    let is_question =
        |last: &Stage<'_>| is_listed(TESTS, last.program()) && (stops_reading(last) || !has_work(pipeline));
    is_negated || pipeline.stages.last().is_some_and(is_question)
}

/// How many pipelines at the start of a list are the condition for its work, as in `cd /srv && [ -e pay ] && ./pay`.
/// 0 if the list has no such condition, or says with `||` what happens if it is false.
pub(super) fn condition_length(list: &List<'_>) -> usize {
    let pipelines = &list.pipelines;
    if pipelines.iter().any(|pipeline| pipeline.operator == "||") {
        return 0;
    }

    let first_work = pipelines
        .iter()
        .position(|pipeline| has_work(pipeline) && !is_test(pipeline));
    let last_test = pipelines[..first_work.unwrap_or(0)].iter().rposition(is_test);
    last_test.map_or(0, |index| index + 1)
}

/// Whether the list is exactly the simple command `words`.
pub(super) fn is_only(list: &List<'_>, words: &[&str]) -> bool {
    let mut stages = stages_of(list);
    stages.next().is_some_and(|stage| stage.command() == words) && stages.next().is_none()
}

/// Whether the pipeline does nothing but succeed.
pub(super) fn only_succeeds(pipeline: &Pipeline<'_>) -> bool {
    let [stage] = &pipeline.stages[..] else { return false };
    matches!(stage.command()[..], [":"] | ["exit", "0"]) || stage.program() == "true"
}

/// The command that runs last in a pipeline, which may be within a group such as `{ echo failed; exit 1; }`.
fn last_command<'p>(pipeline: &'p Pipeline<'_>) -> Vec<&'p str> {
    let Some(stage) = pipeline.stages.last() else {
        return Vec::new();
    };
    let last_list = stage.clauses.last().and_then(|clause| clause.lists.last());
    match last_list.and_then(|list| list.pipelines.last()) {
        Some(inner) => last_command(inner),
        None => stage.command(),
    }
}

pub(super) fn ends_script(pipeline: &Pipeline<'_>) -> bool {
    last_command(pipeline).first() == Some(&"exit")
}

/// Whether a pipeline after `||` fails too, as `exit 1` does.
pub(super) fn passes_failure_on(pipeline: &Pipeline<'_>) -> bool {
    match last_command(pipeline)[..] {
        ["exit", "0"] => false,
        // Without a number, the exit code is that of the command before.
        ["exit"] => pipeline.stages[0].clauses.is_empty(),
        ["exit" | "false", ..] => true,
        _ => false,
    }
}

/// Whether the list ends like `|| exit 1`, so that nothing runs after its failure.
pub(super) fn exits_on_failure(list: &List<'_>) -> bool {
    let last = list.pipelines.last();
    last.is_some_and(|last| last.operator == "||" && ends_script(last))
}

pub(super) fn is_grep(stage: &Stage<'_>) -> bool {
    ["egrep", "fgrep", "grep"].contains(&stage.program())
}

/// Whether the command may end before it has read all its input.
pub(super) fn stops_reading(stage: &Stage<'_>) -> bool {
    let is_quick = |word: &&str| has_switch(word, 'q') || has_switch(word, 'm') || *word == "--quiet";
    stage.program() == "head" || (is_grep(stage) && stage.command().iter().any(is_quick))
}

/// Whether the command has syntax that makes dash fail, or do something else than bash.
pub(super) fn has_bash_syntax(stage: &Stage<'_>) -> bool {
    let is_bash_command = match &stage.command()[..] {
        ["[[" | "source" | "pushd" | "popd", ..] => true,
        ["[" | "test", operands @ ..] => operands.contains(&"=="),
        ["set", options @ ..] => options.contains(&"pipefail"),
        _ => false,
    };

    let mut redirections = stage.parts.iter().filter(|part| part.word.is_none());
    is_bash_command || redirections.any(|part| is_bash_redirection(part.text))
}

/// Whether a redirection is like `&> log`, `>& log`, `<<< text` or `> >(tee log)`.
fn is_bash_redirection(text: &str) -> bool {
    let target = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || "<>&| ".contains(letter));
    let sends_both_to_file = text.starts_with("&>") || (text.starts_with(">&") && !["", "-"].contains(&target));
    sends_both_to_file || text.starts_with("<<<") || target.starts_with('(')
}

/// Whether the word is a URL such as `https://host/?a=1&b=2`, whose `&` ends the command for the shell.
pub(super) fn has_unquoted_ampersand(part: &Part<'_>) -> bool {
    let is_unquoted = part.word.as_deref() == Some(part.text) && !part.text.contains(['(', '`', '{']);
    is_unquoted && part.text.contains('&')
}
