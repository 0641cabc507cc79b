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
    fn is_user(self, word: &str) -> bool {
        is_name(word) && (self.is_account)(word) && !(self.is_program)(word)
    }

    /// Detects whether a crontab has a user column, as `/etc/crontab` does, and returns this layout with `has_users`
    /// set. Every line must be able to hold a user name, and one must name an account that is not also a program.
    /// Returns `None` otherwise, or if a flag has already set `has_users`.
    pub(super) fn recognise_users<'a>(self, lines: impl Iterator<Item = &'a str>) -> Option<Self> {
        let words: Vec<_> = lines.map(|line| first_word(time_fields(line).1)).collect();
        let could_all = words
            .iter()
            .all(|(word, rest)| word.is_empty() || is_name(word) && !rest.is_empty());
        let is_sure = could_all && words.iter().any(|(word, _)| self.is_user(word));
        (self.has_users.is_none() && is_sure).then_some(Self {
            has_users: Some(true),
            ..self
        })
    }

    pub(super) fn split(self, line: &str) -> Result<Line<'_>, String> {
        let (fields, rest) = time_fields(line);
        let refuse = |why: &str| Err(why.to_owned());
        match fields[..] {
            ["@reboot"] => return refuse("@reboot: it runs when a machine starts, but xcron schedules only by time"),
            [_, _, _, _, _, _] if !self.has_seconds => {
                return refuse("it has 6 time fields: if the first is the second, pass --seconds");
            }
            _ if fields.len() > 6 => {
                return refuse("it has 7 time fields: create its task with 'xcron task create --dialect quartz'");
            }
            _ => {}
        }
        let (user, command) = match (self.has_users, first_word(rest)) {
            (Some(true), (word, _)) if !word.is_empty() && !is_name(word) => {
                return Err(format!(
                    "{word:?} is not a user's name: if the crontab has no user column, pass --no-users"
                ));
            }
            (Some(true), (user, command)) => (Some(user), command),
            (None, (word, _)) if self.is_user(word) => {
                return Err(format!(
                    "{word:?} looks like a user, but other lines have none: pass --users or --no-users"
                ));
            }
            _ => (None, rest),
        };
        match (user, command) {
            (Some(_), "") => return refuse("it has no command: if the crontab has no user column, pass --no-users"),
            (None, "") => return refuse("it has no command"),
            _ if fields.contains(&"?") => {
                return refuse(
                    "it has ?, which cron does not know: create its task with 'xcron task create --dialect'",
                );
            }
            _ => {}
        }
        if command.starts_with('-') {
            return Err(format!(
                "{:?} is an option of cron that xcron does not have: remove it",
                first_word(command).0
            ));
        }
        Ok(Line {
            schedule: fields.join(" "),
            user,
            command,
        })
    }

    /// Returns a note for the operator if the first word of the command might really be a user name.
    pub(super) fn doubt(self, line: &Line<'_>) -> Option<String> {
        let (word, rest) = first_word(line.command);
        let is_command = rest.starts_with(['/', '[']) || (self.is_program)(first_word(rest).0);
        (self.has_users.is_none()
            && is_name(word)
            && is_command
            && (!(self.is_program)(word) || (self.is_account)(word)))
        .then(|| format!("{word:?} is read as the program; if it is a user, pass --users"))
    }
}

/// Splits a line into its schedule fields and the rest. The schedule is a macro such as `@daily`, or five fields plus
/// any further words that look like time fields.
fn time_fields(line: &str) -> (Vec<&str>, &str) {
    let (mut fields, mut rest) = (Vec::new(), line);
    let least = if line.starts_with('@') { 1 } else { 5 };
    loop {
        let (word, after) = first_word(rest);
        if word.is_empty() || fields.len() >= least && !(least > 1 && is_time_field(word)) {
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

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
