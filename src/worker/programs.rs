//! Finds out, without running a job, whether its programs are missing.
//!
//! A shell script is read only as far as it consists of plain commands, because a false warning would teach users to
//! ignore the true ones.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Access, access};

use crate::config::{DEFAULT_SHELL, Job};

/// Characters from which on a script cannot be split without a real shell parser.
const QUOTES_AND_COMPLEX_SYNTAX: [char; 11] = ['\'', '"', '`', '$', '\\', '(', '{', '<', '#', '*', '?'];
/// Shell builtins that affect neither whether later commands run, nor how they are found.
const HARMLESS_BUILTINS: [&str; 6] = ["echo", "exec", "printf", "set", "true", "umask"];
/// Programs that run the command in their arguments.
const WRAPPERS: [&str; 7] = ["env", "exec", "flock", "ionice", "nice", "nohup", "timeout"];
const SHELLS: [&str; 5] = ["ash", "bash", "dash", "sh", "zsh"];
/// Linux reads no more than this of a script's `#!` line.
const INTERPRETER_LINE_BYTES_MAX: u64 = 256;
/// Where glibc looks for a program if the job has no `PATH`.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

/// Describes each of the job's programs that cannot be started.
pub(crate) fn problems(job: &Job) -> Vec<String> {
    let mut checker = ProgramChecker {
        job,
        directory: job.directory.clone(),
        shell: DEFAULT_SHELL.into(),
        may_have_new_files: false,
        problems: Vec::new(),
    };
    checker.check_command(&job.argv.iter().map(String::as_str).collect::<Vec<_>>());
    checker.problems
}

/// Whether the commands that follow a checked command can be checked too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextStep {
    Continue,
    /// The command may change how later programs are found, or whether they run at all.
    StopChecking,
}

struct ProgramChecker<'j> {
    job: &'j Job,
    /// The working directory, which a script's `cd` changes.
    directory: PathBuf,
    /// The shell that is asked for programs, as each shell has other builtins.
    shell: PathBuf,
    /// Whether an earlier command of the job has run a program, which may create directories.
    may_have_new_files: bool,
    problems: Vec<String>,
}

impl ProgramChecker<'_> {
    /// Records a problem for each program in a shell script that cannot be started. Checking stops at the first
    /// character that needs a real shell parser, such as a quote. In `backup && upload "$FILE"; tidy`, only `backup`
    /// and `upload` are checked.
    fn check_script(&mut self, script: &str) {
        let Some(simple_part) = simple_prefix(script) else {
            // The script defines a function, whose name would be mistaken for a missing program.
            return;
        };

        for command in normalise_redirections(simple_part).split([';', '&', '|', '\n']) {
            let mut words: Vec<_> = command.split_whitespace().collect();
            if let Some(redirection) = words.iter().position(|word| word.starts_with('>')) {
                words.truncate(redirection);
            }

            // After a command such as `export` or `PATH=…`, it is unknown how the shell finds the later programs.
            let next_step = self.check_command(&words);
            if next_step == NextStep::StopChecking {
                return;
            }
        }
    }

    /// Records a problem if a shell command's program cannot be started. Returns whether the commands after it can be
    /// checked too.
    fn check_command(&mut self, words: &[&str]) -> NextStep {
        match words {
            [] => NextStep::Continue,
            ["cd", directory] => self.change_directory(directory),
            // Lookups use the job's own `PATH`, so they could now report a program as missing although it is there.
            [assignment, ..] if assignment.starts_with("PATH=") => NextStep::StopChecking,
            // Skip any other variable, as in `LANG=C sort`.
            [assignment, command @ ..] if assignment.contains('=') => self.check_command(command),
            [program, arguments @ ..] => self.check_program(program, arguments),
        }
    }

    /// Follows a script's `cd`, so that later relative paths are resolved as the shell would.
    fn change_directory(&mut self, directory: &str) -> NextStep {
        self.directory = self.resolve_path(directory);
        if self.directory.is_dir() {
            return NextStep::Continue;
        }

        // Only the shell knows where a path such as `~billing/bin` leads.
        let is_path_certain = !directory.starts_with('~');
        if is_path_certain && !self.may_have_new_files {
            self.problems.push(format!("the directory {directory} does not exist"));
        }
        // The directory does not exist yet, so the programs that later commands start from it cannot be checked.
        NextStep::StopChecking
    }

    /// Records a problem if `program` cannot be started, and also checks any command in its `arguments`. Returns
    /// whether the script's later commands can be checked too.
    fn check_program(&mut self, program: &str, arguments: &[&str]) -> NextStep {
        let Some(path_or_builtin) = self.look_up(program) else {
            self.problems.push(format!("{program} is not in the job's PATH"));
            return NextStep::Continue;
        };

        let is_builtin = !path_or_builtin.contains('/');
        // A shell builtin such as `export` or `exit` may change how later commands are found, or whether they run.
        if is_builtin && !HARMLESS_BUILTINS.contains(&program) {
            return NextStep::StopChecking;
        }

        let file = self.resolve_path(&path_or_builtin);
        if !is_builtin && let Some(problem) = why_not_executable(&file) {
            self.problems.push(format!("{program} {problem}"));
            return NextStep::Continue;
        }

        if !is_builtin && let Some(problem) = self.missing_interpreter_problem(&file) {
            self.problems.push(format!("{program} {problem}"));
            return NextStep::Continue;
        }

        let next_step = self.check_nested_command(program, file, arguments);
        // The program may create directories, so a later `cd` to a missing one is no longer a certain problem.
        self.may_have_new_files |= !is_builtin;
        next_step
    }

    /// Checks the command that a wrapper or a shell runs, such as `backup` in `nice backup` or `sh -c backup`.
    /// Returns whether the script's later commands can be checked too.
    fn check_nested_command(&mut self, program: &str, program_path: PathBuf, arguments: &[&str]) -> NextStep {
        let name = program.rsplit('/').next().unwrap_or(program);
        if WRAPPERS.contains(&name) {
            return self.check_command(wrapped_command(name, arguments));
        }

        if SHELLS.contains(&name)
            && let ["-c", script, ..] = arguments
        {
            // The nested script runs in its own process, so its shell and its `cd` do not apply to later commands.
            let outer_shell = std::mem::replace(&mut self.shell, program_path);
            let outer_directory = self.directory.clone();
            self.check_script(script);
            self.shell = outer_shell;
            self.directory = outer_directory;
        }
        NextStep::Continue
    }

    /// Asks the shell where `program` is in the job's `PATH`. Returns its path, or the bare name of a shell builtin.
    /// `None` if it is not found, or the shell cannot be started.
    fn look_up(&self, program: &str) -> Option<String> {
        if program.contains('/') {
            return Some(program.to_owned());
        }
        if !self.shell.exists() {
            return self.search_path(program);
        }

        // The two arguments after the script become its `$0` and `$1`.
        let output = Command::new(&self.shell)
            .args(["-c", r#"command -v -- "$1""#, "xcron", program])
            .current_dir(&self.directory)
            .env_clear()
            .envs(self.job.environment.get_key_value("PATH"))
            .output()
            .ok()?;

        // Take the last line, in case the shell's startup files print something first.
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .next_back()
            .map(str::to_owned)
    }

    /// Finds `program` in the job's `PATH` without a shell.
    fn search_path(&self, program: &str) -> Option<String> {
        let path = self.job.environment.get("PATH").map_or(DEFAULT_PATH, String::as_str);
        let mut candidates = path.split(':').map(|entry| self.directory.join(entry).join(program));
        let file = candidates.find(|file| why_not_executable(file).is_none())?;
        Some(file.display().to_string())
    }

    /// Describes the problem if the program that would run the file is missing: the interpreter of a script, or the
    /// loader of a binary. `None` otherwise, and also if the file cannot be read.
    fn missing_interpreter_problem(&self, path: &Path) -> Option<String> {
        let file = File::open(path).ok()?;
        let mut start = Vec::new();
        (&file).take(INTERPRETER_LINE_BYTES_MAX).read_to_end(&mut start).ok()?;

        if start.starts_with(b"\x7fELF") {
            let loader = elf_loader(&file)?;
            let is_missing = !Path::new(&loader).exists();
            return is_missing.then(|| format!("needs the loader {loader}, which does not exist"));
        }

        let start = String::from_utf8_lossy(&start);
        // The shell runs a script without `#!` itself.
        let line = start.strip_prefix("#!").unwrap_or(DEFAULT_SHELL).split('\n').next()?;
        let mut words = line.split([' ', '\t']).filter(|word| !word.is_empty());
        let interpreter = words.next()?;
        if !Path::new(interpreter).exists() {
            return Some(format!("needs the interpreter {interpreter:?}, which does not exist"));
        }

        // In `#!/usr/bin/env bash`, the real interpreter is the second word.
        if !interpreter.ends_with("/env") {
            return None;
        }
        let real = words.next()?;
        let is_missing = !real.starts_with('-') && self.look_up(real).is_none();
        is_missing.then(|| format!("needs the interpreter {real:?}, which is not in the job's PATH"))
    }

    fn resolve_path(&self, path: &str) -> PathBuf {
        match (Path::new(path).strip_prefix("~"), self.job.environment.get("HOME")) {
            (Ok(rest), Some(home)) => Path::new(home).join(rest),
            _ => self.directory.join(path),
        }
    }
}

/// Returns the whole words of a script before the first character that needs a real shell parser, such as `"` or `$`.
/// `None` if the last of those words names a function that is being defined, as in `tidy () { … }`.
fn simple_prefix(script: &str) -> Option<&str> {
    let prefix = match script.split_once(QUOTES_AND_COMPLEX_SYNTAX) {
        // The character may be in the middle of a word, so drop the start of that word too.
        Some((start, _)) => start.trim_end_matches(|c: char| !c.is_whitespace()),
        None => script,
    };

    let defines_function = script[prefix.len()..].starts_with("()");
    if defines_function { None } else { Some(prefix) }
}

/// Rewrites each output redirection as a word that starts with a plain `>`, so that its `&` or `|` is not mistaken for
/// the end of a command. For example, `backup 2>&1` becomes `backup 2 >1`.
fn normalise_redirections(script: &str) -> String {
    script
        .replace(">&", ">")
        .replace("&>", " >")
        .replace(">|", ">")
        .replace('>', " >")
}

/// Returns the command that a wrapper program runs, such as `backup --all` for `nice -n 10 backup --all`. The result is
/// empty if the command cannot be identified.
fn wrapped_command<'a>(wrapper: &str, arguments: &'a [&'a str]) -> &'a [&'a str] {
    if wrapper == "flock" {
        skip_wrapper_options(skip_past_lock_file(arguments))
    } else {
        skip_wrapper_options(arguments)
    }
}

/// Returns the arguments of `flock` that follow its lock file, such as `backup` for `-w 5 /run/lock backup`.
fn skip_past_lock_file<'a>(arguments: &'a [&'a str]) -> &'a [&'a str] {
    // The options of `flock` take only numbers, so the lock file is the first word that is neither.
    let is_option_or_number = |word: &str| word.starts_with('-') || starts_with_digit(word);
    match arguments.iter().position(|word| !is_option_or_number(word)) {
        Some(lock_file_index) => &arguments[lock_file_index + 1..],
        None => &[],
    }
}

/// Skips a wrapper's leading options and numbers, such as `-n 10` or `30s`, and returns the command after them. The
/// result is empty if it is unclear where the command starts.
fn skip_wrapper_options<'a>(arguments: &'a [&'a str]) -> &'a [&'a str] {
    match arguments {
        [number, rest @ ..] if starts_with_digit(number) => skip_wrapper_options(rest),
        [option, rest @ ..] if option.starts_with('-') => {
            if has_numeric_value(option, rest) {
                skip_wrapper_options(rest)
            } else {
                // The next word could be the option's value, as in `-s KILL`, or the command, as in `-v backup`.
                &[]
            }
        }
        command => command,
    }
}

/// Whether a command-line option has a number as its value, as in `-n 10` or `-n10`.
fn has_numeric_value(option: &str, following: &[&str]) -> bool {
    let is_followed_by_number = following.first().is_some_and(|next| starts_with_digit(next));
    is_followed_by_number || option.ends_with(|c: char| c.is_ascii_digit())
}

fn starts_with_digit(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_digit())
}

/// Says why the file cannot be executed, such as "is not an executable file". `None` if no problem is found.
fn why_not_executable(path: &Path) -> Option<String> {
    if let Err(cause) = path.metadata() {
        return Some(format!("cannot be found: {cause}"));
    }
    if !path.is_file() || access(path, Access::EXEC_OK).is_err() {
        return Some("is not an executable file".to_owned());
    }
    None
}

/// The dynamic loader that a 64-bit little-endian ELF file names. `None` for a static program or another format.
fn elf_loader(file: &File) -> Option<String> {
    // The offsets are those of `Elf64_Ehdr` and `Elf64_Phdr` in elf(5).
    const ELF64_LITTLE_ENDIAN: u64 = 0x0102;
    const PT_INTERP: u64 = 3;
    const PROGRAM_HEADER_BYTES: u64 = 56;

    let number_at = |offset: u64, width: usize| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes[..width], offset).ok()?;
        Some(u64::from_le_bytes(bytes))
    };
    if number_at(4, 2)? != ELF64_LITTLE_ENDIAN {
        return None;
    }

    let first_header = number_at(32, 8)?;
    let header_count = number_at(56, 2)?;
    let mut headers = (0..header_count).map(|index| first_header.saturating_add(index * PROGRAM_HEADER_BYTES));
    let header = headers.find(|header| number_at(*header, 4) == Some(PT_INTERP))?;

    let mut name = [0; 256];
    file.read_at(&mut name, number_at(header + 8, 8)?).ok()?;
    let name = name.split(|byte| *byte == 0).next()?;
    Some(String::from_utf8_lossy(name).into_owned())
}
