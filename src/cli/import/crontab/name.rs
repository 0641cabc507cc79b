//! Names a crontab line after the script that does its work: `cd /srv && flock -n x.lock sh payout.sh` is `payout.sh`.
//!
//! Names reach chats and read-only users, and a password can look like any other word. So a word enters a name only if
//! its role is known: a program, a script, a known program's subcommand, or a URL's host. Variables are not expanded.

use std::cell::Cell;

use url::Url;

use xcron_core::task::secret::is_secret;
use xcron_types::limits::NAME_CHARS_MAX;
use xcron_worker::words::split;

mod launchers;
#[cfg(test)]
mod tests;

use launchers::{Launcher, LauncherCall, Syntax};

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
    match propose_name_for_line(line, context) {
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
fn propose_name_for_line(line: &str, context: LineContext<'_>) -> Option<NameCandidate> {
    let commands = split(line);
    let mut working_directory = context.working_directory;
    let mut best: Option<NameCandidate> = None;

    for command in &commands {
        let best_relevance = best.as_ref().map(|best| best.relevance);
        // Once real work has been found, the commands after `||` only handle its failure. Setup such as `cd`, and
        // utilities such as `echo`, rank below `Supporting` and do not count as work.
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
        if let Some(candidate) = propose_name_for_command(&command.words, command_context)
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
fn propose_name_for_command(words: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    // Only a limited number of commands is examined per line, including nested ones. That bounds the recursion.
    if !context.try_count_command() {
        return None;
    }

    // Skip variable assignments before the program, such as `LANG=C`.
    let start = words.iter().position(|word| !word.contains('='))?;
    let (path, arguments) = words[start..].split_first()?;
    if path.starts_with('-') {
        // This word is an option, so it is unclear which word is the program.
        return None;
    }

    let program = file_name(path);
    // A launcher, as in `timeout 60 backup.sh`, is named after the command that it starts.
    if let Some(launched) = propose_name_for_launched_command(program, arguments, context) {
        return Some(launched);
    }
    // An HTTP request often just pings a monitor after the real work, so it ranks below a script in the same line.
    if ["curl", "wget", "lynx"].contains(&program) {
        return Some(NameCandidate {
            name: with_detail(program, describe_url_argument(arguments)),
            relevance: Relevance::Supporting,
        });
    }
    // A command such as `$PHP cron.php` is named after its script, or else after the variable.
    if program.starts_with(['$', '`']) {
        return propose_name_for_variable_command(program, arguments, context);
    }
    if !is_simple_word(program) {
        return None;
    }

    // Look past a custom locking wrapper, as in `with-lock /run/payout.lock /opt/payout`.
    if program.contains("lock")
        && let Some(locked) = propose_name_after_lock_file(arguments, context)
    {
        return Some(locked);
    }
    Some(propose_name_for_program(path, arguments, context))
}

/// Proposes a task name for the program at `path`, and rates how likely it is to be the main work of its crontab line.
/// A script among the arguments can extend or replace the name.
fn propose_name_for_program(path: &str, arguments: &[String], context: LineContext<'_>) -> NameCandidate {
    let mut name = distinctive_file_name(path, context);
    let Some(script) = propose_name_for_script_argument(arguments, context) else {
        // An interpreter without a script, as in `perl -e 'sleep 9'`, is rarely the main work, so this rates it lower.
        let relevance = relevance_without_script(path);
        return NameCandidate { name, relevance };
    };

    // A sourced script, as in `source env.sh`, usually only sets variables, so it gets a low rating.
    if [".", "source"].contains(&file_name(path)) {
        return NameCandidate {
            name: script.name,
            relevance: Relevance::Utility,
        };
    }

    // An unfamiliar program is rated `Main`. It may be a wrapper that runs the script, so name both: `runner job.py`.
    // A common tool only handles the script as a file, so `chmod +x job.py` is named just `chmod`.
    let relevance = relevance_of(path);
    if relevance == Relevance::Main {
        name = with_detail(&name, Some(script.name));
    }
    NameCandidate { name, relevance }
}

/// Rates a program that has no script among its arguments. An interpreter or wrapper is then rarely the main work, like
/// `perl` in `perl -e 'sleep rand 60' && certbot renew`, so it is demoted to a utility.
fn relevance_without_script(path: &str) -> Relevance {
    let is_launcher = Launcher::find(file_name(path)).is_some();
    match relevance_of(path) {
        Relevance::Main | Relevance::Supporting if is_launcher => Relevance::Utility,
        relevance => relevance,
    }
}

/// Proposes a task name if `program` is a launcher: a program whose arguments name the real work. For example,
/// `timeout 60 backup.sh` is named `backup.sh`.
///
/// Returns `None` if `program` is not a known launcher, or if its arguments are not understood.
fn propose_name_for_launched_command(
    program: &str,
    arguments: &[String],
    context: LineContext<'_>,
) -> Option<NameCandidate> {
    let call = LauncherCall::parse(program, arguments)?;
    // `sh -c LINE`
    if let Some(line) = line_passed_to_shell(&call) {
        return propose_name_for_line(line, context);
    }

    // Give up at an unknown option. The next word might be a password, which must not appear in a name.
    let first_operand = call.operands.first()?;
    if first_operand.starts_with('-') {
        return None;
    }

    match call.syntax() {
        // `timeout 60 COMMAND` or `flock FILE COMMAND`. The `60` and `FILE` are the launcher's own operands. A shell
        // without `-c`, as in `sh job.sh`, starts its command in the same way.
        Syntax::Command(own_operand_count) | Syntax::Shell(own_operand_count) => {
            propose_name_for_wrapped_command(call.words_after_operands(own_operand_count), context)
        }
        // `ssh HOST LINE`
        Syntax::Remote => {
            let words_after_host = call.words_after_operands(1);
            propose_name_for_line(&words_after_host.join(" "), context)
        }
        // `docker run IMAGE job.py` is named after its script, and `rake db:backup` after its subcommand.
        Syntax::Subcommand(operands_max) => {
            let script = propose_name_for_container_script(&call, context);
            script.or_else(|| Some(propose_name_for_subcommand(&call.name, call.operands, operands_max)))
        }
    }
}

/// Returns the `LINE` of a call such as `sh -c LINE`.
fn line_passed_to_shell<'a>(call: &LauncherCall<'a>) -> Option<&'a str> {
    let is_shell = matches!(call.syntax(), Syntax::Shell(_));
    match call.operands {
        [option, line, ..] if is_shell && is_dash_c_option(option) => Some(line.as_str()),
        _ => None,
    }
}

/// Names the work that a wrapper such as `flock FILE` runs. The `words` after the wrapper are either a command, or
/// `-c` and a line of shell.
fn propose_name_for_wrapped_command(words: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    match words {
        [option, line, ..] if is_dash_c_option(option) => propose_name_for_line(line, context),
        command => propose_name_for_command(command, context),
    }
}

/// Names the script in a call such as `docker run IMAGE job.py`, because it makes a better name than the image.
/// Returns `None` if the launcher is not a `run` subcommand, or is given no script.
fn propose_name_for_container_script(call: &LauncherCall<'_>, context: LineContext<'_>) -> Option<NameCandidate> {
    if !call.name.ends_with(" run") {
        return None;
    }

    let (_image, arguments) = call.operands.split_first()?;
    propose_name_for_script_argument(arguments, context)
}

/// Names a command after its program and up to `operands_max` operands, as in `rake db:backup`.
fn propose_name_for_subcommand(program: &str, operands: &[String], operands_max: usize) -> NameCandidate {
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
fn propose_name_for_variable_command(
    program: &str,
    arguments: &[String],
    context: LineContext<'_>,
) -> Option<NameCandidate> {
    if let Some(script) = propose_name_for_script_argument(arguments, context) {
        return Some(script);
    }

    let variable = program.trim_matches(['$', '{', '}']);
    // Reject an expansion such as `${PHP:-php}`, which is more than a variable's name.
    let is_name = is_simple_word(variable) && !variable.contains([':', '-', '+']);
    is_name.then(|| NameCandidate {
        name: variable.to_owned(),
        relevance: Relevance::Supporting,
    })
}

/// Names the command of a home-made `flock`, as in `with-lock -n /run/payout.lock /opt/payout`.
fn propose_name_after_lock_file(arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    let lock_file = arguments.iter().position(|word| extension(word) == "lock")?;
    match &arguments[lock_file + 1..] {
        [line] if line.contains('/') => propose_name_for_line(line, context),
        command if command.first()?.contains('/') => propose_name_for_command(command, context),
        _ => None,
    }
}

/// Names the first argument that is evidently a script.
fn propose_name_for_script_argument(arguments: &[String], context: LineContext<'_>) -> Option<NameCandidate> {
    let start = arguments.iter().position(|word| is_script(file_name(word)))?;
    propose_name_for_command(&arguments[start..], context)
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
