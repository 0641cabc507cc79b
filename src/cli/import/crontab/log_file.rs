//! Finds the file to which a crontab line redirects its errors, so that the worker can show them.

use std::path::{Path, PathBuf};

use xcron_worker::words;

/// Finds the file to which the last command in `command_line` redirects standard error, as in
/// `backup.sh >> backup.log 2>&1`. `home` is the initial working directory.
///
/// Returns `None` unless the name is certain. A file that gets only standard output is never returned, because it may
/// hold data, such as a database dump.
pub(super) fn find_error_log(command_line: &str, home: &str) -> Option<PathBuf> {
    let mut rest = command_line.trim_end();
    let mut errors_follow_stdout = false;
    // Strip the final `2>&1`, including any redundant repeats of it.
    while let Some(before_suffix) = rest.strip_suffix("2>&1") {
        rest = before_suffix.trim_end();
        errors_follow_stdout = true;
    }

    // Split at the last remaining `>` or `>>`.
    let (command, file) = rest.rsplit_once('>')?;
    let command = command.trim_end_matches('>');
    // The file receives standard error in three forms: `> file 2>&1`, `2> file` and `&> file`.
    let gets_errors = errors_follow_stdout || command.ends_with(" 2") || command.ends_with('&');
    if !gets_errors {
        return None;
    }

    let file = file.trim().trim_matches(['"', '\'']);
    let path = resolve_path(file, home, directory_after(command, home))?;
    let is_device = path.starts_with("/dev") || path.starts_with("/proc");
    if is_device { None } else { Some(path) }
}

/// Returns the working directory after the `cd` commands in `command_line`, starting from `home`. Returns `None` if
/// it cannot be determined.
fn directory_after(command_line: &str, home: &str) -> Option<PathBuf> {
    // Brackets may start a subshell or a group, and the effect of a `cd` within those is not tracked.
    if command_line.contains(['(', '{']) {
        return None;
    }

    let mut directory = Some(PathBuf::from(home));
    for command in words::split(command_line) {
        match command.words.as_slice() {
            [program, target] if program == "cd" => directory = resolve_path(target, home, directory),
            // Other ways to change the directory are not understood.
            [program, ..] if program == "cd" || program == "pushd" => directory = None,
            _ => {}
        }
    }
    directory
}

/// Resolves `word` to a path as the shell would, relative to the working `directory`. Only `~/` and `$HOME/` are
/// expanded. Returns `None` if `word` has other shell syntax, or if it is relative and `directory` is unknown.
fn resolve_path(word: &str, home: &str, directory: Option<PathBuf>) -> Option<PathBuf> {
    let below_home = word.strip_prefix("~/").or(word.strip_prefix("$HOME/"));
    let literal = below_home.unwrap_or(word);
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+@:,".contains(letter);
    if literal.is_empty() || !literal.chars().all(is_plain) {
        return None;
    }

    if below_home.is_some() {
        Some(Path::new(home).join(literal))
    } else if literal.starts_with('/') {
        Some(literal.into())
    } else {
        Some(directory?.join(literal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_a_certain_name_is_found() {
        for (command_line, file) in [
            ("pay >> /var/log/pay.log 2>&1", "/var/log/pay.log"),
            ("cd /srv && cd shop; pay >log/pay 2>&1 2>&1", "/srv/shop/log/pay"),
            ("cd $APP && pay &>> \"$HOME/pay.log\"", "~/pay.log"),
            ("pg_dump shop > shop.sql 2> errors", "~/errors"),
        ] {
            assert_eq!(find_error_log(command_line, "~"), Some(file.into()), "{command_line}");
        }
    }

    #[test]
    fn data_devices_and_uncertain_names_are_left_alone() {
        for command_line in [
            "pg_dump shop > /srv/shop.sql",
            "pg_dump shop 2>&1 > /srv/shop.sql",
            "pg_dump shop > /srv/shop.sql; upload 2>&1",
            "pay > /dev/null 2>&1",
            "pay >> /var/log/$(date +%F).log 2>&1",
            "(cd /srv; pay) >> pay.log 2>&1",
            "pay 2>&1",
        ] {
            assert_eq!(find_error_log(command_line, "~"), None, "{command_line}");
        }
    }
}
