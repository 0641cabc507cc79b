//! Runs a line of shell so that it fails if any of its commands fails, for a job with `strict`. No I/O.
//!
//! The job's own shell runs the line, and each command keeps its exit code, so the same commands run as under cron.
//! Each one only reports a code other than 0 on descriptor 7: `dump | gzip` runs much like
//! `{ dump || report; } | { gzip || report; }`. The first code that is not *excused* becomes the line's. The 1 of a
//! leading test is excused, for example.
//!
//! A shell's options cannot do this: dash has no `pipefail`, and that option changes what runs after `&&`.

use xcron_types::text::shell_word;

use crate::strict::commands::{Command, SHELLS, file_name, is_listed};

mod commands;
#[cfg(test)]
mod tests;

/// Longest line that is examined. Cron's own limit is 1,000 bytes.
const LINE_BYTES_MAX: usize = 4 << 10;
const NESTING_MAX: usize = 2;
/// Commands that prepare the work or report on it. A test after them still leads the line.
const CHORES: &str = ". : break cat cd continue date echo exit export false for hostname logger mail mailx printf \
                      sendmail set sleep source tee trap true ulimit umask unset wait";
/// Commands whose exit code 1 means "no".
const TESTS: &str = "[ [[ cmp diff egrep expr fgrep grep nc on_ac_power pgrep pidof ping ps read test which";
/// Commands that only compute a value, such as a file name, within `$( )`.
const VALUES: &str = "basename dirname id mktemp nproc pwd readlink realpath seq shuf uname whoami";
/// The code of a command whose reader has had enough, as before `| head`.
const BROKEN_PIPE: &str = "141";

const HIDDEN_WORK: &str = "it does work within $( ) or <( ), whose exit code the shell drops";
const BACKGROUND: &str = "& may start work that the run should wait for, or a daemon";
const WORK_OR_TEST: &str = "a command before || or in a condition may be work that has failed, or only a test";
const LATE_TEST: &str = "a test after the work may check its result, or only say \"not today\"";

/// Whether a line of shell needs `strict` to fail with its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// The line's own exit code is that of its work, as in `cd /srv && dump`.
    Needless,
    Needed,
    /// `strict` may report a line that has worked, for this reason.
    Doubtful(&'static str),
    /// `strict` cannot see all failures of the line, for this reason.
    Impossible(&'static str),
}

impl Strictness {
    /// Examines `line` as a script for the program `shell`.
    pub fn of(line: &str, shell: &str) -> Self {
        match rewrite(line, shell, "", 0) {
            Ok((_, strictness)) => strictness,
            Err(reason) => Self::Impossible(reason),
        }
    }
}

/// Returns the program and the arguments that run `argv`, a shell with its line, strictly.
pub(crate) fn argv(argv: &[String], harmless_exit_codes: &[i32]) -> Result<Vec<String>, &'static str> {
    let (shell, line) = match argv {
        [shell, option, line] if option == "-c" => (shell, line),
        _ => return Err("it has no `shell`"),
    };

    let harmless: Vec<String> = harmless_exit_codes.iter().map(i32::to_string).collect();
    let (script, _) = rewrite(line, shell, &harmless.join(" "), 0)?;
    Ok(vec![shell.clone(), "-c".to_owned(), script])
}

/// Returns the strict form of `line`. `harmless` lists the codes that are excused for every command, and `depth`
/// counts the shells around the line.
fn rewrite(line: &str, shell: &str, harmless: &str, depth: usize) -> Result<(String, Strictness), &'static str> {
    if line.len() > LINE_BYTES_MAX || line.contains('\n') {
        return Err("it is more than one short line");
    }
    let (commands, end) = commands::parse(line)?;
    let (excuses, mut doubt) = find_excuses(&commands);

    let mut is_needed = false;
    let mut body = String::new();
    let mut position = 0;
    for (index, (command, excused)) in commands.iter().zip(&excuses).enumerate() {
        let is_last = index + 1 == commands.len();
        let mut text = line[command.span.clone()].to_owned();
        refuse_hidden_work(command)?;

        if let Some((word, nested_shell)) = command.nested_script() {
            // Each level multiplies the quotes.
            if depth == NESTING_MAX {
                return Err("its scripts after -c are nested too deeply");
            }
            let (script, strictness) = rewrite(&word.value, nested_shell, harmless, depth + 1)?;
            if let Strictness::Doubtful(reason) = strictness {
                doubt = Some(reason);
            }

            if strictness != Strictness::Needless {
                // A new exit code must not change what runs next, and new quotes must not change what is expanded.
                if command.decides_next() || !word.is_literal() || command.program() == "xargs" {
                    return Err("a script after -c decides what runs next, or has parts that are filled in");
                }
                let start = word.start - command.span.start;
                text.replace_range(start..start + word.text.len(), &shell_word(&script));
            }
        }

        // Dash reads `dump &> log` as `dump & > log`. In any other `sh`, this has nothing to wait for.
        if command.redirects_like_bash && !is_listed("bash ksh zsh", file_name(shell)) {
            if !is_last || (index > 0 && commands[index - 1].next == "|") {
                return Err("sh may read &> as &: write > FILE 2>&1");
            }
            text.push_str(" && wait $!");
        }

        let hides_failure = command.next == "&" || (!is_last && command.next != "&&");
        is_needed |= hides_failure || !excused.is_empty() || doubt.is_some() || text != line[command.span.clone()];
        body.push_str(&line[position..command.span.start]);
        body.push_str(&reporting(command, &text, &format!("{harmless} {excused}")));
        position = command.span.end;
    }
    body.push_str(&line[position..end]);

    // `! pgrep pay && pay` ends with 1 although no command has.
    let has_negation = commands.iter().any(|command| command.is_negated);
    if !is_needed && !has_negation {
        return Ok((line.to_owned(), Strictness::Needless));
    }
    if !is_listed(SHELLS, file_name(shell)) {
        return Err("its shell has another language");
    }
    // Each subshell shows the whole line as its own command line, and a strict line has more subshells.
    let has_any = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
    let lists_processes = line
        .split([' ', '(', '`', '/'])
        .any(|word| word == "ps" || word == "pgrep");
    if lists_processes && has_any(&["wc ", "grep -c", "grep -fc", "grep -f -c", "$$"]) {
        return Err("it counts processes, which include its own shells");
    }

    let strictness = doubt.map_or(Strictness::Needed, Strictness::Doubtful);
    Ok((collecting_reports(&body, has_negation), strictness))
}

/// Returns the excused exit codes of each command, and any reason why they may be wrong.
fn find_excuses(commands: &[Command<'_>]) -> (Vec<String>, Option<&'static str>) {
    let mut excuses = Vec::new();
    let mut doubt = None;
    // Whether work precedes the command in its list, which is a chain of `&&` and `||`.
    let mut follows_work = false;
    let mut pipeline_has_work = false;
    // Whether the command may run because work before `||` has failed.
    let mut follows_fallback = false;

    for (index, command) in commands.iter().enumerate() {
        let words = command.arguments();
        let program = command.program();
        let answers = answers_of(command);
        let is_work = answers.is_none() && !program.is_empty() && !is_listed(CHORES, program);
        follows_work &= !command.starts_list;

        let mut excused = if finds_nothing_with_1(command) { "1" } else { "" };
        if let Some(codes) = answers {
            let reads_exit_code = words.iter().any(|word| word.contains("$?"));
            if command.decides_next() && follows_work && !reads_exit_code {
                doubt = Some(LATE_TEST);
                excused = "";
            } else if command.decides_next() || command.next == "|" {
                excused = codes;
            }
        }

        if is_work && (follows_fallback || command.is_condition || (command.is_negated && command.next != "|")) {
            doubt = Some(WORK_OR_TEST);
        }
        if command.is_background && !commands[index..].iter().any(|later| later.program() == "wait") {
            doubt = Some(BACKGROUND);
        }

        // A pipeline that ends with a test is a test.
        pipeline_has_work |= is_work;
        follows_work |= pipeline_has_work && command.next != "|" && answers.is_none();
        pipeline_has_work &= command.next == "|";
        follows_fallback |= follows_work && command.next == "||";
        follows_fallback &= !matches!(words[..], ["exit", code] if code != "0");

        let broken_pipe = if command.next == "|" { BROKEN_PIPE } else { "" };
        excuses.push(format!("{excused} {broken_pipe}").trim().to_owned());
    }
    (excuses, doubt)
}

/// The exit codes with which a test says "no". `None` if the command is no test.
fn answers_of(command: &Command<'_>) -> Option<&'static str> {
    let words = command.arguments();
    match command.program() {
        "mountpoint" => Some("1 32"),
        "type" => Some("1 127"),
        "command" if words.contains(&"-v") => Some("1 127"),
        "systemctl" if words.iter().any(|word| word.starts_with("is-")) => Some("1 3 4"),
        program => is_listed(TESTS, program).then_some("1"),
    }
}

/// Whether the command's exit code 1 is no failure wherever it stands, as that of a filter that lets no line pass.
fn finds_nothing_with_1(command: &Command<'_>) -> bool {
    let is_quiet = |word: &&str| *word == "--quiet" || commands::has_switch(word, 'q');
    match command.program() {
        "grep" | "egrep" | "fgrep" => !command.arguments().iter().any(is_quiet),
        "pkill" => true,
        // A profile often ends with a test, and `count=$(grep -c …)` is one.
        "." | "source" | "" => command.next == ";",
        _ => false,
    }
}

/// Fails for a command such as `dump $(list-databases)`, which succeeds even if the work within it has failed. In a
/// test, such a failure only says "no".
fn refuse_hidden_work(command: &Command<'_>) -> Result<(), &'static str> {
    if answers_of(command).is_some() {
        return Ok(());
    }

    for word in command.words.iter().filter(|word| !word.is_literal()) {
        let substitutions = word
            .text
            .split("$(")
            .skip(1)
            .chain(word.text.split('`').skip(1).step_by(2));
        for substitution in substitutions {
            let program = file_name(substitution.trim_start().split([' ', ')']).next().unwrap_or_default());
            let is_work = ![CHORES, TESTS, VALUES].iter().any(|list| is_listed(list, program));
            if is_work && !substitution.starts_with('(') {
                return Err(HIDDEN_WORK);
            }
        }
    }
    Ok(())
}

/// Makes the command with this `text` report its exit code. The command itself does not get descriptor 7, or the line
/// would wait for any daemon that it starts.
fn reporting(command: &Command<'_>, text: &str, excused: &str) -> String {
    let report = format!("xcron_report '{}'", excused.trim());
    match command.arguments()[..] {
        ["exit" | "exec", _, ..] => format!("{{ ({text}) 7>&- || {report}; exit; }}"),
        ["break" | "continue" | "exit" | "for" | "wait", ..] => text.to_owned(),
        // Before `||`, a script's own `set -e` would have no effect.
        ["." | "source" | "eval", ..] => format!("{{ {{ {text}; }} 7>&-; {report}; }}"),
        _ => format!("{{ {{ {text}; }} 7>&- || {report}; }}"),
    }
}

/// Builds the script that runs `body`, and exits with the first failure that it reports. Without one, the exit code is
/// that of `body`, unless a command has reported that code as excused.
fn collecting_reports(body: &str, excuses_1: bool) -> String {
    let first_reports = if excuses_1 { "excused:1," } else { "" };
    [
        r#"xcron_report() { set -- $? "$1"; case " 0 $2 " in *" $1 "*) echo "excused:$1,";; *) echo "failed:$1,";; esac >&7; return $1; }"#,
        // Bash drops the option -e within `$( )`.
        "case $- in *e*) xcron_e=-e;; *) xcron_e=+e;; esac; set +e; exec 8>&1",
        &format!("xcron_reports={first_reports}$(exec 7>&1 >&8 8>&-; set $xcron_e; {body} )"),
        r#"set -- $? "${xcron_reports#*failed:}""#,
        r#"case $xcron_reports in *failed:*) exit ${2%%,*};; *"excused:$1,"*) exit 0;; esac; exit $1"#,
    ]
    .join("; ")
}
