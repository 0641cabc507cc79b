//! Names a crontab line after the script that does its work: `cd /srv && flock -n x.lock sh payout.sh` is `payout.sh`.
//!
//! Names reach chats and read-only users, and a password can look like any other word. So a word enters a name only if
//! its role is known: a program, a script, a known program's subcommand, or a URL's host. Variables are not expanded.

use std::cell::Cell;

use url::Url;

use crate::import::crontab::words::split;
use xcron_core::task::secret::is_secret;
use xcron_types::limits::NAME_CHARS_MAX;

mod launchers;
#[cfg(test)]
mod tests;

use launchers::{Launcher, Operands};

/// The name of a line in which no program is recognised.
const UNNAMED: &str = "cron";
/// Longest readable part of an id. A digest follows it.
const ID_PREFIX_CHARS_MAX: usize = 40;
/// Most commands of a line that are examined, including nested ones. It bounds both time and recursion.
const COMMANDS_MAX: usize = 128;

const SETUP: &str = ". : [ [[ cd pushd popd source export set unset umask ulimit trap eval test true false exit sleep \
                     wait for read done fi command which type hash conda workon nvm";
const UTILITIES: &str = "echo printf date cat tee logger ts mail mailx sendmail mkdir touch chmod chown grep egrep awk \
                         sed jq head tail cut tr sort wc ps pgrep pidof ping mountpoint env printenv ls xargs yes";
const SUPPORTING: &str = "git rm mv cp gzip";
const SCRIPT_EXTENSIONS: &str = "sh bash py php rb pl js mjs cjs ts jar R lua cgi aspx ashx";
/// File names that say little without their directory.
const GENERIC_SCRIPTS: &str = "main index run start app cron job script cli";
const GENERIC_DIRECTORIES: &str = ". .. usr local bin sbin src dist build scripts current public public_html html";

/// How likely a command is to be the purpose of its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    Setup,
    Utility,
    /// Work that often only accompanies a script, such as `git pull` or a request to a monitor.
    Supporting,
    Main,
}

/// A possible name for the task of a crontab line. The line's most relevant command provides the name.
#[derive(Debug)]
struct NameCandidate {
    name: String,
    relevance: Relevance,
}

/// Where in a line a command stands.
#[derive(Clone, Copy, Debug)]
struct LineContext<'a> {
    /// The argument of the latest `cd`.
    working_directory: &'a str,
    /// How many more commands of the line may be examined.
    commands_left: &'a Cell<usize>,
}

impl LineContext<'_> {
    /// Counts one more command against the line's limit. Returns `false` if the limit was already reached.
    fn try_count_command(self) -> bool {
        let Some(commands_left) = self.commands_left.get().checked_sub(1) else {
            return false;
        };
        self.commands_left.set(commands_left);
        true
    }
}

/// The display name for a line of shell.
pub(in crate::import) fn of(line: &str) -> String {
    let context = LineContext {
        working_directory: "",
        commands_left: &Cell::new(COMMANDS_MAX),
    };
    match name_line(line, context) {
        Some(candidate) => candidate.name.chars().take(NAME_CHARS_MAX).collect(),
        None => UNNAMED.to_owned(),
    }
}

/// As much of `name` as an id can hold. Alerts show only the id.
pub(super) fn id_prefix(name: &str) -> String {
    let parts = name.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter));
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    let mut prefix = parts.join("-");
    if !prefix.starts_with(|letter: char| letter.is_ascii_alphanumeric() || letter == '_') {
        prefix.insert_str(0, UNNAMED);
    }

    prefix.truncate(ID_PREFIX_CHARS_MAX);
    prefix
}

/// Proposes a task name for a line of shell, such as `payout.sh` for `cd /srv && ./payout.sh`.
///
/// The command with the highest [`Relevance`] provides the name, and the earlier one wins a tie. Returns `None` if no
/// command is recognised.
fn name_line(line: &str, context: LineContext<'_>) -> Option<NameCandidate> {
    let commands = split(line);
    let mut working_directory = context.working_directory;
    let mut best: Option<NameCandidate> = None;

    for command in &commands {
        let best_relevance = best.as_ref().map(|best| best.relevance);
        // Once real work has been found, the commands after `||` only handle its failure.
        let has_found_work = best_relevance.is_some_and(|relevance| relevance >= Relevance::Supporting);
        if command.is_fallback && has_found_work {
            break;
        }
        if let [program, path] = &command.words[..]
            && program == "cd"
        {
            working_directory = path;
        }

        let command_context = LineContext {
            working_directory,
            ..context
        };
        if let Some(candidate) = name_command(&command.words, command_context)
            && best_relevance.is_none_or(|relevance| candidate.relevance > relevance)
        {
            best = Some(candidate);
        }
    }
    best
}

/// Proposes a task name for one command of a crontab line, such as `report.py` for `nice python3 report.py`.
///
/// Returns `None` if the command has no recognisable program, or if the line has too many commands.
fn name_command(words: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    if !context.try_count_command() {
        return None;
    }

    // Skip variable assignments before the program, such as `LANG=C`.
    let start = words.iter().position(|word| !word.contains('='))?;
    let (path, arguments) = words[start..].split_first()?;
    if path.starts_with('-') {
        return None;
    }

    let program = file_name(path);
    if let Some(launched) = name_launched_command(program, arguments, context) {
        return Some(launched);
    }
    // An HTTP request often just pings a monitor after the real work, so it ranks below a script in the same line.
    if ["curl", "wget", "lynx"].contains(&program) {
        return Some(NameCandidate {
            name: with_detail(program, describe_url_argument(arguments)),
            relevance: Relevance::Supporting,
        });
    }
    if program.starts_with(['$', '`']) {
        return name_variable_command(program, arguments, context);
    }
    if !is_simple_word(program) {
        return None;
    }

    // Look past a custom locking wrapper, as in `with-lock /run/payout.lock /opt/payout`.
    if program.contains("lock")
        && let Some(locked) = name_command_after_lock_file(arguments, context)
    {
        return Some(locked);
    }
    Some(name_program(path, arguments, context))
}

/// Proposes a task name for the program at `path`, and rates how likely it is to be the main work of its crontab line.
/// A script among the arguments can extend or replace the name.
fn name_program(path: &str, arguments: &[String], context: LineContext<'_>) -> NameCandidate {
    let program = file_name(path);
    let mut name = distinctive_file_name(path, context);
    let mut relevance = relevance_of(path);

    match name_script_argument(arguments, context) {
        // A script as in `source env.sh` usually only sets variables, so it gets a low rank.
        Some(script) if [".", "source"].contains(&program) => {
            name = script.name;
            relevance = Relevance::Utility;
        }
        // An unknown program may be a custom wrapper around the script, so name both.
        Some(script) if relevance == Relevance::Main => name = with_detail(&name, Some(script.name)),
        // An interpreter or wrapper without a script is rarely the main work, like `perl` in
        // `perl -e 'sleep rand 60' && certbot renew`.
        None if Launcher::find(program).is_some() => relevance = relevance.min(Relevance::Utility),
        _ => {}
    }

    NameCandidate { name, relevance }
}

/// Proposes a task name if `program` is a launcher: a program whose arguments name the real work. For example,
/// `timeout 60 backup.sh` is named `backup.sh`.
///
/// Returns `None` if `program` is not a known launcher, or if its arguments are not understood.
fn name_launched_command(program: &str, arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    // An unknown program is not rejected yet, because it may start a longer launcher name, such as `bundle exec`.
    let launcher = Launcher::find(program);
    let operands = launcher.map_or(arguments, |launcher| launcher.skip_options(arguments));
    let (first, rest) = operands.split_first()?;

    let with_subcommand = format!("{program} {first}");
    if Launcher::find(&with_subcommand).is_some() {
        return name_launched_command(&with_subcommand, rest, context);
    }

    let launcher = launcher?;
    match launcher.operands {
        // `sh -c LINE`
        Operands::Shell(_) if is_dash_c_option(first) => name_line(rest.first()?, context),
        // Give up at an unknown option. The next word might be a password, which must not appear in a name.
        _ if first.starts_with('-') => None,
        // `timeout 60 COMMAND` or `flock FILE -c LINE`. The `60` and `FILE` are the launcher's own operands.
        Operands::Command(own_operand_count) | Operands::Shell(own_operand_count) => {
            match launcher.skip_options(&operands[own_operand_count..]) {
                [option, line, ..] if is_dash_c_option(option) => name_line(line, context),
                command => name_command(command, context),
            }
        }
        // `ssh HOST LINE`
        Operands::Remote => name_line(&launcher.skip_options(rest).join(" "), context),
        // `rake db:backup`
        Operands::Subcommand(words_max) => {
            // In `docker run IMAGE job.py`, the script makes a better name than the image.
            if program.ends_with(" run")
                && let Some(script) = name_script_argument(rest, context)
            {
                return Some(script);
            }
            Some(name_subcommand(program, operands, words_max))
        }
    }
}

/// Names a command after its program and up to `operands_max` operands, as in `rake db:backup`.
fn name_subcommand(program: &str, operands: &[String], operands_max: usize) -> NameCandidate {
    let mut words = vec![program];
    for operand in operands.iter().take(operands_max) {
        // Drop the arguments of a Rake task, as in `db:backup[full]`.
        let without_arguments = operand.split('[').next().unwrap_or_default();
        let word = file_name(without_arguments);
        if !is_simple_word(word) {
            break;
        }
        words.push(word);
    }

    NameCandidate {
        name: words.join(" "),
        relevance: relevance_of(program),
    }
}

/// Names a command such as `$PHP cron.php` after its script, or else after the variable.
fn name_variable_command(program: &str, arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    if let Some(script) = name_script_argument(arguments, context) {
        return Some(script);
    }

    let variable = program.trim_matches(['$', '{', '}']);
    let is_name = is_simple_word(variable) && !variable.contains([':', '-', '+']);
    is_name.then(|| NameCandidate {
        name: variable.to_owned(),
        relevance: Relevance::Supporting,
    })
}

/// Names the command of a home-made `flock`, as in `with-lock -n /run/payout.lock /opt/payout`.
fn name_command_after_lock_file(arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    let lock_file = arguments.iter().position(|word| extension(word) == "lock")?;
    match &arguments[lock_file + 1..] {
        [line] if line.contains('/') => name_line(line, context),
        command if command.first()?.contains('/') => name_command(command, context),
        _ => None,
    }
}

/// Names the first argument that is evidently a script.
fn name_script_argument(arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    let start = arguments.iter().position(|word| is_script(file_name(word)))?;
    name_command(&arguments[start..], context)
}

/// Describes the URL among the arguments of `curl` or a similar program, for use in a task's name.
///
/// The result is the host, as in `example.com`. The last part of the path is added, as in `cron.php example.com`, only
/// if it is unlikely to be a secret.
fn describe_url_argument(arguments: &[String]) -> Option<String> {
    let text = arguments
        .iter()
        .rfind(|word| word.starts_with("http://") || word.starts_with("https://"))?;
    let url = Url::parse(text).ok()?;
    // An `@` after the host suggests a misparsed `user:pass/word@host`. Its parts must not appear in a name.
    if url[url::Position::BeforePath..].contains('@') {
        return None;
    }

    let host = url.host_str().filter(|host| is_simple_word(host))?;
    let endpoint = file_name(url.path());

    // The path of a webhook URL is often its secret. That is unlikely if the path ends in a script, or if the request
    // authenticates with a header.
    let has_secret_header = arguments.iter().any(|word| is_secret_header(word));
    let is_safe_to_show = is_lowercase_name(endpoint) && (has_secret_header || is_script(endpoint));

    if is_safe_to_show {
        Some(format!("{endpoint} {host}"))
    } else {
        Some(host.to_owned())
    }
}

/// Whether `word` looks like `send-mail` or `cron.php`, as opposed to a random token.
fn is_lowercase_name(word: &str) -> bool {
    is_simple_word(word) && word.chars().all(|letter| matches!(letter, 'a'..='z' | '-' | '_' | '.'))
}

fn is_secret_header(word: &str) -> bool {
    let header = word.split_once(": ");
    header.is_some_and(|(name, _)| is_simple_word(name) && is_secret(&name.to_ascii_lowercase()))
}

fn relevance_of(path: &str) -> Relevance {
    let program = path.trim_start_matches("/usr").trim_start_matches("/bin/");
    if is_listed(SETUP, program) {
        Relevance::Setup
    } else if is_listed(UTILITIES, program) {
        Relevance::Utility
    } else if is_listed(SUPPORTING, program) {
        Relevance::Supporting
    } else {
        Relevance::Main
    }
}

/// Names a task after the script at `path`. A generic file name gets its project's directory too, so
/// `/srv/billing/bin/main.py` becomes `billing/main.py`.
fn distinctive_file_name(path: &str, context: LineContext<'_>) -> String {
    let file = file_name(path);
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    if !is_listed(GENERIC_SCRIPTS, stem) {
        return file.to_owned();
    }

    // A relative path starts in the working directory, as in `cd /srv/billing && ./main.py`.
    let is_absolute = path.starts_with(['/', '~', '$']);
    let base = if is_absolute { "" } else { context.working_directory };

    // The project is the innermost directory that does not have a generic name such as `bin`.
    let path_directories = path.rsplit('/').skip(1);
    let base_directories = base.trim_end_matches('/').rsplit('/');
    let mut innermost_first = path_directories.chain(base_directories);
    match innermost_first.find(|directory| !is_listed(GENERIC_DIRECTORIES, directory)) {
        Some(project) if is_simple_word(project) => format!("{project}/{file}"),
        _ => file.to_owned(),
    }
}

/// The last part of a path. An option, an assignment or a URL is no path, and is returned whole.
fn file_name(word: &str) -> &str {
    if word.starts_with('-') || word.contains('=') || word.contains("://") {
        return word;
    }
    word.trim_end_matches('/').rsplit('/').next().unwrap_or(word)
}

/// Whether `word` is a shell's `-c`, alone or joined with other options as in `-lc`.
fn is_dash_c_option(word: &str) -> bool {
    word == "--command" || word.starts_with('-') && word[1..].trim_matches(['e', 'i', 'l', 'u', 'x']) == "c"
}

fn extension(file: &str) -> &str {
    file.rsplit_once('.').map_or("", |(_, extension)| extension)
}

fn is_script(file: &str) -> bool {
    let has_extension = is_simple_word(file) && !file.contains(':') && is_listed(SCRIPT_EXTENSIONS, extension(file));
    has_extension || file == "artisan"
}

fn is_simple_word(word: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "._-:+".contains(letter);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed)
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

fn with_detail(program: &str, detail: Option<String>) -> String {
    match detail {
        Some(detail) => format!("{program} {detail}"),
        None => program.to_owned(),
    }
}
