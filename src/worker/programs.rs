//! Finds out, without running a job, whether its programs are missing.
//!
//! A shell script is read only as far as it consists of plain commands, because a false warning would teach users to
//! ignore the true ones.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Access, access};

use crate::config::{DEFAULT_SHELL, Job};

/// Characters from which on a script cannot be split without a real shell parser.
const QUOTES_AND_COMPLEX_SYNTAX: [char; 11] = ['\'', '"', '`', '$', '\\', '(', '{', '<', '#', '*', '?'];
/// Shell builtins that affect neither whether later commands run, nor how they are found.
const PLAIN_BUILTINS: [&str; 6] = ["echo", "exec", "printf", "set", "true", "umask"];
/// Programs that run the command in their arguments.
const WRAPPERS: [&str; 7] = ["env", "exec", "flock", "ionice", "nice", "nohup", "timeout"];
const SHELLS: [&str; 5] = ["ash", "bash", "dash", "sh", "zsh"];
/// Linux reads no more than this of a script's `#!` line.
const INTERPRETER_LINE_BYTES_MAX: u64 = 256;

/// Describes each of the job's programs that cannot be started.
pub(crate) fn problems(job: &Job) -> Vec<String> {
    let mut checker = ProgramChecker {
        job,
        directory: job.directory.clone(),
        shell: DEFAULT_SHELL.into(),
        problems: Vec::new(),
    };
    checker.check_command(&job.argv.iter().map(String::as_str).collect::<Vec<_>>());
    checker.problems
}

struct ProgramChecker<'j> {
    job: &'j Job,
    /// The working directory, which a script's `cd` changes.
    directory: PathBuf,
    /// The shell that is asked for programs, as each shell has other builtins.
    shell: PathBuf,
    problems: Vec<String>,
}

impl ProgramChecker<'_> {
    /// Records a problem for each program in a shell script that cannot be started. Only the simple commands at the
    /// start of the script are checked: in `backup && upload "$FILE"; tidy`, those are `backup` and `upload`.
    fn check_script(&mut self, script: &str) {
        // Keep only the whole words before the first character that needs a shell parser, such as `"` or `$`.
        // Separators and output redirections are simple enough to be handled below.
        let mut plain = script;
        if let Some((start, _)) = script.split_once(QUOTES_AND_COMPLEX_SYNTAX) {
            plain = start.trim_end_matches(|c: char| !c.is_whitespace());
        }
        if script[plain.len()..].starts_with("()") {
            // The last word names a function that the script defines.
            return;
        }

        // Make each redirection start a word with `>`, so that its `&` or `|` does not end the command.
        let plain = plain
            .replace(">&", ">")
            .replace("&>", " >")
            .replace(">|", ">")
            .replace('>', " >");

        for command in plain.split([';', '&', '|', '\n']) {
            let mut words: Vec<_> = command.split_whitespace().collect();
            if let Some(redirection) = words.iter().position(|word| word.starts_with('>')) {
                words.truncate(redirection);
            }

            // After a command such as `export` or `PATH=…`, it is unknown how the shell finds the later programs.
            let can_continue = self.check_command(&words);
            if !can_continue {
                return;
            }
        }
    }

    /// Checks one command, and returns whether the commands after it can be checked too.
    fn check_command(&mut self, words: &[&str]) -> bool {
        match words {
            [] => true,
            ["cd", directory] => {
                self.directory = self.resolve_path(directory);
                self.directory.is_dir()
            }
            [first, ..] if first.starts_with("PATH=") => false,
            [first, rest @ ..] if first.contains('=') => self.check_command(rest),
            [program, arguments @ ..] => self.check_program(program, arguments),
        }
    }

    /// Records a problem if `program` cannot be started, and also checks the command inside a wrapper such as `nice` or
    /// `sh -c`. Returns whether later commands can be checked too, regardless of any problem with this one.
    fn check_program(&mut self, program: &str, arguments: &[&str]) -> bool {
        let Some(location) = self.look_up(program) else {
            self.problems.push(format!("{program} is not in the job's PATH"));
            return true;
        };

        let path = self.resolve_path(&location);
        let is_builtin = !location.contains('/');
        // A builtin such as `export` or `exit` may change how later commands are found, or whether they run.
        if is_builtin && !PLAIN_BUILTINS.contains(&program) {
            return false;
        }
        if !is_builtin && let Some(problem) = file_problem(&path) {
            self.problems.push(format!("{program} {problem}"));
            return true;
        }

        let name = program.rsplit('/').next().unwrap_or(program);
        if WRAPPERS.contains(&name) {
            return self.check_command(wrapped_command(name, arguments));
        }
        if SHELLS.contains(&name)
            && let ["-c", script, ..] = arguments
        {
            // Each shell has its own builtins, so ask this one in all further lookups.
            self.shell = path;
            self.check_script(script);
        }
        true
    }

    /// Asks the shell where `program` is in the job's `PATH`. Returns its path, or the bare name of a shell builtin.
    /// `None` if it is not found, or the shell cannot be started.
    fn look_up(&self, program: &str) -> Option<String> {
        if program.contains('/') {
            return Some(program.to_owned());
        }

        // The two arguments after the script become its `$0` and `$1`.
        let output = Command::new(&self.shell)
            .args(["-c", r#"command -v -- "$1""#, "xcron", program])
            .current_dir(&self.directory)
            .env_clear()
            .envs(self.job.environment.get_key_value("PATH"))
            .output()
            .ok()?;

        String::from_utf8_lossy(&output.stdout)
            .lines()
            .next_back()
            .map(str::to_owned)
    }

    fn resolve_path(&self, path: &str) -> PathBuf {
        match (Path::new(path).strip_prefix("~"), self.job.environment.get("HOME")) {
            (Ok(rest), Some(home)) => Path::new(home).join(rest),
            _ => self.directory.join(path),
        }
    }
}

/// Returns the command that a wrapper program runs, such as `backup --all` for `nice -n 10 backup --all`. Skips the
/// wrapper's options, numbers, and the lock file of `flock`.
///
/// The result is empty after an option that may take a word as its value, because that word could be mistaken for the
/// command.
fn wrapped_command<'a>(wrapper: &str, mut arguments: &'a [&'a str]) -> &'a [&'a str] {
    let is_number = |word: &str| word.starts_with(|c: char| c.is_ascii_digit());
    let mut expects_lock_file = wrapper == "flock";

    while let [first, rest @ ..] = arguments {
        if first.starts_with('-') {
            let takes_number = rest.first().is_some_and(|next| is_number(next));
            let includes_number = first.ends_with(|c: char| c.is_ascii_digit());
            // The options of `flock` come before its lock file, and take either no value or a number.
            let can_be_skipped = expects_lock_file || takes_number || includes_number;
            if !can_be_skipped {
                return &[];
            }
        } else if !is_number(first) {
            if !expects_lock_file {
                break;
            }
            // This word is the lock file.
            expects_lock_file = false;
        }
        arguments = rest;
    }
    arguments
}

/// Says why the file cannot be executed, as the rest of a sentence that starts with its name. `None` if no problem is
/// found.
fn file_problem(path: &Path) -> Option<String> {
    if let Err(cause) = path.metadata() {
        return Some(format!("cannot be found: {cause}"));
    }
    if !path.is_file() || access(path, Access::EXEC_OK).is_err() {
        return Some("is not an executable file".to_owned());
    }

    // A script also needs the interpreter that its `#!` line names.
    let mut start = Vec::new();
    File::open(path)
        .ok()?
        .take(INTERPRETER_LINE_BYTES_MAX)
        .read_to_end(&mut start)
        .ok()?;

    let start = String::from_utf8_lossy(&start);
    let interpreter = start.strip_prefix("#!")?.trim_start().split([' ', '\t', '\n']).next()?;
    if Path::new(interpreter).exists() {
        return None;
    }
    Some(format!("needs the interpreter {interpreter:?}, which does not exist"))
}
