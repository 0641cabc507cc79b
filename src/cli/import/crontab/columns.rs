//! Splits a line of a crontab into its schedule, its user and its command.

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The column layout of a crontab as the flags give it, and lookups for guessing whether it has a user column.
#[derive(Clone, Copy, Debug)]
pub(in crate::import) struct Columns {
    pub(in crate::import) has_users: Option<bool>,
    /// Whether lines may have six time fields, of which the first is the seconds (`--seconds`).
    pub(in crate::import) has_seconds: bool,
    /// Tests whether a word is a user account on this machine.
    pub(in crate::import) is_account: fn(&str) -> bool,
    pub(in crate::import) is_program: fn(&str) -> bool,
}

pub(super) struct Line<'a> {
    pub(super) schedule: String,
    pub(super) user: Option<&'a str>,
    pub(super) command: &'a str,
}

impl Columns {
    /// Whether `word` names an account on this machine, and cannot be mistaken for a program.
    fn is_known_user(self, word: &str) -> bool {
        is_valid_user_name(word) && (self.is_account)(word) && !(self.is_program)(word)
    }

    /// Detects whether a crontab has a user column between schedule and command, as `/etc/crontab` does. If so,
    /// returns a copy of `self` with `has_users` set.
    ///
    /// Returns `None` if no such column is found, or if `--users` or `--no-users` has already decided.
    pub(super) fn detect_user_column<'a>(self, lines: impl Iterator<Item = &'a str>) -> Option<Self> {
        if self.has_users.is_some() {
            return None;
        }

        let mut has_known_user = false;
        for line in lines {
            let (_, after_schedule) = split_time_fields(line);
            let (word, command) = first_word(after_schedule);
            if word.is_empty() {
                continue;
            }
            // One line that cannot have a user rules the column out, and one known user is needed to confirm it.
            if !is_valid_user_name(word) || command.is_empty() {
                return None;
            }
            has_known_user = has_known_user || self.is_known_user(word);
        }

        has_known_user.then_some(Self {
            has_users: Some(true),
            ..self
        })
    }

    /// Splits a line into its columns, or explains why it cannot be imported.
    pub(super) fn split(self, line: &str) -> Result<Line<'_>, String> {
        let refuse = |reason: &str| Err(reason.to_owned());

        let (fields, rest) = split_time_fields(line);
        if fields == ["@reboot"] {
            return refuse("@reboot: it runs when a machine starts, but xcron schedules only by time");
        }
        if fields.len() == 6 && !self.has_seconds {
            return refuse("it has 6 time fields: if the first is the second, pass --seconds");
        }
        if fields.len() > 6 {
            return refuse("it has 7 time fields: create its task with 'xcron task create --dialect quartz'");
        }

        let (user, command) = self.split_user(rest)?;
        if command.is_empty() {
            return match user {
                Some(_) => refuse("it has no command: if the crontab has no user column, pass --no-users"),
                None => refuse("it has no command"),
            };
        }
        if fields.contains(&"?") {
            return refuse("it has ?, which cron does not know: create its task with 'xcron task create --dialect'");
        }
        // Some versions of cron accept options before the command, such as `-n` to send mail only on failure.
        if command.starts_with('-') {
            let (option, _) = first_word(command);
            return Err(format!(
                "{option:?} is an option of cron that xcron does not have: remove it"
            ));
        }

        Ok(Line {
            schedule: fields.join(" "),
            user,
            command,
        })
    }

    /// Splits the text after a line's schedule into the user, if the crontab has that column, and the command.
    fn split_user(self, text: &str) -> Result<(Option<&str>, &str), String> {
        let (word, rest) = first_word(text);
        match self.has_users {
            Some(true) if word.is_empty() || is_valid_user_name(word) => Ok((Some(word), rest)),
            Some(true) => Err(format!(
                "{word:?} is not a user's name: if the crontab has no user column, pass --no-users"
            )),
            None if self.is_known_user(word) => Err(format!(
                "{word:?} looks like a user, but other lines have none: pass --users or --no-users"
            )),
            _ => Ok((None, text)),
        }
    }

    /// Returns a note for the operator if the first word of the command might really be a user name, as `deploy` in
    /// `deploy /opt/backup.sh`. No note is needed if it is already known whether the crontab has a user column.
    pub(super) fn possible_user_note(self, line: &Line<'_>) -> Option<String> {
        let (word, rest) = first_word(line.command);
        if self.has_users.is_some() || !is_valid_user_name(word) {
            return None;
        }

        // A user name would be followed by a whole command.
        if self.looks_like_command(rest) && !self.is_certainly_program(word) {
            return Some(format!(
                "{word:?} is read as the program; if it is a user, pass --users"
            ));
        }
        None
    }

    /// Whether `text` starts as a command does: with a path, a `[ ... ]` test, or a program on this machine.
    fn looks_like_command(self, text: &str) -> bool {
        let (word, _) = first_word(text);
        text.starts_with(['/', '[']) || (self.is_program)(word)
    }

    /// Whether this machine has a program called `word`, and no user account of that name.
    fn is_certainly_program(self, word: &str) -> bool {
        (self.is_program)(word) && !(self.is_account)(word)
    }
}

/// Splits a line into its schedule fields and the rest. The schedule is a macro such as `@daily`, or five fields plus
/// any further words that look like time fields.
fn split_time_fields(line: &str) -> (Vec<&str>, &str) {
    if line.starts_with('@') {
        let (name, rest) = first_word(line);
        return (vec![name], rest);
    }

    let mut fields = Vec::new();
    let mut rest = line;
    loop {
        let (word, after) = first_word(rest);
        let is_field = fields.len() < 5 || is_time_field(word);
        if word.is_empty() || !is_field {
            return (fields, rest);
        }

        fields.push(word);
        rest = after;
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Whether a word could be a cron expression's day-of-week or year field.
fn is_time_field(word: &str) -> bool {
    word.split([',', '-', '/', '#']).all(|part| {
        let value = part.strip_suffix('L').unwrap_or(part);
        let is_number = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
        is_number || ["*", "?"].contains(&value) || WEEKDAYS.iter().any(|day| day.eq_ignore_ascii_case(value))
    })
}

fn is_valid_user_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
