//! Reads a crontab: schedule lines, comments and variables, with or without the column that names a user. No I/O.
//!
//! `CRON_TZ` is the zone of the lines below it. Other variables go with the command: into a secret header of the callbacks,
//! or into the worker's file.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::import::found::{Command, Job, LineIdentity, ParsedJobs, Setting};
use xcron_worker::Strictness;

mod columns;
mod log_file;
pub(super) mod name;
pub(super) mod strict;
pub(super) mod variables;

pub(super) use columns::Columns;
use columns::Line;

/// Where Debian's cron differs.
const BACKSLASHES: &str =
    "both backslashes reach the shell, but Debian's cron turns two into one: if the line ran there, remove one";
const CRON_TZ: &str =
    "CRON_TZ is the zone of the lines below, but Debian's cron ignores it: if the crontab ran there, remove it";
const LOGGED: &str =
    "errors go to a file; for a new job, xcron shows what each run adds to it (`log_file` in the worker's file)";
const REDIRECTED: &str =
    "errors are redirected, so xcron cannot show why a run failed; to see that, remove the redirection";
const SEVERAL_COMMANDS: &str =
    "its last exit code is not that of its work, so your endpoint must check each command; with --worker, xcron does";
/// What cron sets unless the crontab does.
const CRON_VARIABLES: [(&str, &str); 2] = [("PATH", "/usr/bin:/bin"), ("SHELL", CRON_SHELL)];
const CRON_SHELL: &str = "/bin/sh";

pub(super) fn read(text: &str, columns: Columns, setting: &Setting<'_>) -> ParsedJobs {
    read_lines(text, columns, setting, false)
}

/// Like [`read`], but for `xcron worker`. The callbacks only name their jobs, and the commands are in
/// [`ParsedJobs::commands`].
pub(super) fn read_for_worker(text: &str, columns: Columns, setting: &Setting<'_>) -> ParsedJobs {
    let mut found = read_lines(text, columns, setting, true);

    let mut logged = Vec::new();
    let mut silent = Vec::new();
    for job in &found.jobs {
        if found
            .commands
            .get(&job.id)
            .is_some_and(|command| command.log_file.is_some())
        {
            logged.push(job.file_position.clone());
        } else if redirects_errors(&job.command) {
            silent.push(job.file_position.clone());
        }
    }

    for (places, note) in [(logged, LOGGED), (silent, REDIRECTED)] {
        if !places.is_empty() {
            found.note(&places.join(", "), note);
        }
    }
    found
}

/// Whether a command seems to keep its error messages from the worker. `2>&1` alone does not.
fn redirects_errors(command: &str) -> bool {
    let has_destination = command.replace("2>&1", "").contains(['>', '|']);
    has_destination && (command.contains("2>") || command.contains("&>"))
}

fn read_lines(text: &str, columns: Columns, setting: &Setting<'_>, is_for_worker: bool) -> ParsedJobs {
    let mut found = ParsedJobs::default();
    let mut own_zone = None;
    let mut variables = BTreeMap::new();
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let schedule_lines = lines
        .clone()
        .map(|(_, line)| line)
        .filter(|line| variable(line).is_none());
    let with_users = columns.detect_user_column(schedule_lines);
    if with_users.is_some() {
        found.note(
            "all lines",
            "the word after the schedule is read as a user; if it is a program, pass --no-users",
        );
    }
    let columns = with_users.unwrap_or(columns);
    for (number, line) in lines {
        let place = format!("line {number}");
        if let Some((name, value)) = variable(line) {
            match name {
                "CRON_TZ" => own_zone = Some(value),
                "MAILTO" if !value.is_empty() => found.mail_position = Some(place.clone()),
                "MAILTO" | "MAILFROM" => {}
                _ => drop(variables.insert(name, value)),
            }
            report_variable(&mut found, &place, name, own_zone.unwrap_or(setting.timezone));
            continue;
        }
        let job = columns.split(line).and_then(|line| {
            if let Some(doubt) = columns.possible_user_note(&line) {
                found.note(&place, doubt);
            }
            if command_and_input(line.command, is_for_worker).1.is_some() {
                found.note(
                    &place,
                    r"as in cron, % ends the command, and the rest is its input; \% is a percent sign",
                );
            }
            if line.command.contains(r"\\") {
                found.note(&place, BACKSLASHES);
            }

            if is_for_worker {
                return worker_job(&mut found, &place, &line, &variables, own_zone, setting);
            }
            let job = job(&place, &line, &variables, own_zone, setting)?;
            if Strictness::of(&job.command, variables.get("SHELL").unwrap_or(&CRON_SHELL)) != Strictness::Needless {
                found.note(&place, SEVERAL_COMMANDS);
            }
            Ok(job)
        });
        match job {
            Ok(job) if found.jobs.iter().any(|other| other.id == job.id) => {
                found.leave(&place, format!("duplicate of an earlier line (task {})", job.id));
            }
            Ok(job) => found.jobs.push(job),
            Err(why) => found.leave_job(&place, why),
        }
    }
    found
}

/// Names a variable that cron has acted on, or that people think it has.
fn report_variable(found: &mut ParsedJobs, place: &str, name: &str, timezone: &str) {
    let why = match name {
        "MAILTO" | "MAILFROM" => "xcron does not send mail with each output; its alerts report the runs that fail",
        "RANDOM_DELAY" => "for a delay, use 'xcron task update --jitter'",
        "CRON_TZ" => return found.note(place, CRON_TZ),
        "TZ" => {
            return found.note(
                place,
                format!("TZ goes to the commands; the schedules are in {timezone}"),
            );
        }
        _ => return,
    };
    found.leave(place, format!("{name}: {why}"));
}

/// Name and value of a line that sets a variable. A schedule has a blank before its first `=`.
fn variable(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let unquoted = |text| {
        let inner = |quote| str::strip_prefix(text, quote)?.strip_suffix(quote);
        inner('"').or_else(|| inner('\'')).unwrap_or(text)
    };
    let (name, value) = (unquoted(name.trim()), unquoted(value.trim()));
    let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    is_name.then_some((name, value))
}

fn job(
    place: &str,
    line: &Line<'_>,
    variables: &BTreeMap<&str, &str>,
    own_zone: Option<&str>,
    setting: &Setting<'_>,
) -> Result<Job, String> {
    let timezone = own_zone.unwrap_or(setting.timezone);
    let Line {
        schedule,
        user,
        command,
    } = line;
    let dues_ms = setting.dues_ms(schedule, timezone)?;
    let (command, input) = command_and_input(command, false);
    let mut body = Map::from_iter([("command".to_owned(), json!(command))]);
    body.extend(input.map(|input| ("stdin".to_owned(), json!(input))));
    body.extend(user.map(|user| ("user".to_owned(), json!(user))));
    let body = Value::from(body);

    // The ids of stored tasks were derived from a body that had the variables.
    let mut identifying = body.clone();
    if !variables.is_empty() {
        identifying["environment"] = json!(variables);
    }
    let identity = LineIdentity {
        before_zone: format!("{schedule} "),
        after_zone: format!(" {identifying}"),
        has_cron_tz: own_zone.is_some(),
    };
    let name = name::of(&command);
    let id = format!("{}-{}", name::id_prefix(&name), identity.digest(timezone));

    let mut callback = setting.callback(&id, &body)?;
    if !variables.is_empty() {
        callback["headers"] = json!({ variables::HEADER: variables::header_value(variables) });
    }
    let schedule = json!({ "cron": schedule, "timezone": timezone });
    Ok(Job {
        file_position: place.to_owned(),
        task: Map::from_iter([
            ("name".to_owned(), json!(name)),
            ("schedule".to_owned(), schedule),
            ("callback".to_owned(), callback),
        ]),
        id,
        command,
        user: user.map(str::to_owned),
        dues_ms: Some(dues_ms),
        identity: Some(identity),
    })
}

/// Adds the line's command to `found`, and returns its task.
fn worker_job(
    found: &mut ParsedJobs,
    place: &str,
    line: &Line<'_>,
    variables: &BTreeMap<&str, &str>,
    own_zone: Option<&str>,
    setting: &Setting<'_>,
) -> Result<Job, String> {
    let timezone = own_zone.unwrap_or(setting.timezone);
    let dues_ms = setting.dues_ms(&line.schedule, timezone)?;
    if let Some(user) = line.user {
        let first = found.user.get_or_insert_with(|| user.to_owned());
        if first != user {
            return Err(format!(
                "it runs as {user}, but this worker as {first}: import it from a file of its own, for another worker"
            ));
        }
    }
    let (shell, input) = command_and_input(line.command, true);
    let mut stdin = input.unwrap_or_default();
    // cron ends the last line of the input.
    if !stdin.is_empty() && !stdin.ends_with('\n') {
        stdin.push('\n');
    }
    let environment = CRON_VARIABLES.into_iter().chain(variables.clone());
    let home = variables.get("HOME").copied().unwrap_or("~");
    let command = Command {
        log_file: log_file::find_error_log(&shell, home),
        shell,
        strict: None,
        stdin,
        directory: home.to_owned(),
        environment: environment
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    };

    // The identity is a JSON list. With the worker's URL in it, the same line on another machine is another task.
    let identity = LineIdentity {
        before_zone: format!("[{},\"", json!(line.schedule)),
        after_zone: format!("\",{},{}]", json!(setting.to), json!(command)),
        has_cron_tz: own_zone.is_some(),
    };
    let name = name::of(&command.shell);
    let id = format!("{}-{}", name::id_prefix(&name), identity.digest(timezone));

    let mut callback = setting.callback(&id, &json!({ "job": id }))?;
    // cron has no timeout, and this is the longest.
    callback["completion"] = json!({ "timeout": "7d" });
    let shell = command.shell.clone();
    found.commands.insert(id.clone(), command);
    let task = [
        ("schedule", json!({ "cron": line.schedule, "timezone": timezone })),
        ("callback", callback),
        ("name", json!(name)),
    ];
    Ok(Job {
        file_position: place.to_owned(),
        task: task.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        id,
        command: shell,
        // The worker's file names the user.
        user: None,
        dues_ms: Some(dues_ms),
        identity: Some(identity),
    })
}

/// An unescaped `%` ends the command. What follows is its input, with line breaks in place of further ones.
///
/// With `pairs_backslashes`, as in cron, a backslash that is itself escaped escapes no `%` of the command. The ids of tasks that carry
/// their command in the body depend on reading it without.
fn command_and_input(text: &str, pairs_backslashes: bool) -> (String, Option<String>) {
    let mut parts = vec![String::new()];
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        let pairs = pairs_backslashes && parts.len() == 1;
        let part = parts.last_mut().expect("it begins with one");
        match letter {
            '\\' if letters.next_if_eq(&'%').is_some() => part.push('%'),
            '\\' if pairs && letters.next_if_eq(&'\\').is_some() => part.push_str(r"\\"),
            '%' => parts.push(String::new()),
            other => part.push(other),
        }
    }
    let input = (parts.len() > 1).then(|| parts[1..].join("\n"));
    (parts.swap_remove(0), input)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-01 00:00:00 UTC.
    const SETTING: Setting<'static> = Setting {
        now_ms: 1_772_323_200_000,
        timezone: "Europe/Berlin",
        to: Some("http://h/run/{id}"),
    };

    const PLAIN: Columns = Columns {
        has_users: None,
        has_seconds: false,
        is_account: |word| word == "root",
        is_program: |word| ["cd", "python3", "mail"].contains(&word),
    };
    const USERS: Columns = Columns {
        has_users: Some(true),
        ..PLAIN
    };

    fn commands(found: &ParsedJobs) -> Vec<(Option<&str>, &str)> {
        found
            .jobs
            .iter()
            .map(|job| (job.user.as_deref(), &*job.command))
            .collect()
    }

    #[test]
    fn a_column_of_users_is_recognised_and_named() {
        let text = "PATH=/bin\n12 * * * * root cd / && a\n@daily deploy /opt/b\n";
        let found = read(text, PLAIN, &SETTING);
        assert_eq!(
            commands(&found),
            [(Some("root"), "cd / && a"), (Some("deploy"), "/opt/b")]
        );
        assert!(found.notes[0].1.contains("--no-users"), "{:?}", found.notes);
        let found = read(
            text,
            Columns {
                has_users: Some(false),
                ..PLAIN
            },
            &SETTING,
        );
        assert_eq!(commands(&found), [(None, "root cd / && a"), (None, "deploy /opt/b")]);
    }

    #[test]
    fn a_word_that_may_be_a_user_is_never_taken_for_a_program_in_silence() {
        let found = read(
            "@daily root /opt/a\n@daily /opt/b\n@daily deploy /opt/c\n@daily python3 /opt/d\n",
            PLAIN,
            &SETTING,
        );
        assert_eq!(
            commands(&found),
            [(None, "/opt/b"), (None, "deploy /opt/c"), (None, "python3 /opt/d")]
        );
        for (said, line) in [(&found.not_imported, "line 1"), (&found.notes, "line 3")] {
            assert!(
                matches!(&said[..], [(place, text)] if place == line && text.contains("--users")),
                "{said:?}"
            );
        }
        assert!(
            read("@daily /opt/a --all", USERS, &SETTING).not_imported[0]
                .1
                .contains("not a user")
        );
    }

    #[test]
    fn further_time_fields_never_become_part_of_the_command() {
        let text = "*/5 * * * * * a\n0 0 12 * * MON-FRI b\n0 0 12 * * ? 2027 c\n0 1 * * * 7z x\n";
        let found = read(text, PLAIN, &SETTING);
        assert_eq!((commands(&found), found.not_imported.len()), (vec![(None, "7z x")], 3));
        assert!(
            found.not_imported[0].1.contains("--seconds") && found.not_imported[2].1.contains("7 time fields"),
            "{:?}",
            found.not_imported
        );
        let found = read(
            text,
            Columns {
                has_seconds: true,
                ..PLAIN
            },
            &SETTING,
        );
        assert_eq!(commands(&found), [(None, "a"), (None, "b"), (None, "7z x")]);
        assert_eq!(found.jobs[1].task["schedule"]["cron"], "0 0 12 * * MON-FRI");
    }

    #[test]
    fn lines_become_tasks_with_their_command_variables_and_zone() {
        let text = "# nightly\nSHELL=/bin/bash\n30 1 * * *\t/opt/backup.sh --all\n\nCRON_TZ = \"Asia/Tokyo\"\n@daily mail -s 50\\% x%one%two\n";
        let found = read(text, PLAIN, &SETTING);
        assert_eq!(found.not_imported, []);
        let [backup, mail] = &found.jobs[..] else {
            panic!("{found:?}");
        };
        assert!(
            backup.id.starts_with("backup.sh-") && backup.id.len() == 18,
            "{}",
            backup.id
        );
        assert_eq!(
            backup.task["schedule"],
            json!({"cron": "30 1 * * *", "timezone": "Europe/Berlin"})
        );
        let callback = json!({"url": format!("http://h/run/{}", backup.id),
            "body": {"command": "/opt/backup.sh --all"}, "headers": {"secret-environment": r#"{"SHELL":"/bin/bash"}"#}});
        assert_eq!(backup.task["callback"], callback);
        assert_eq!(backup.dues_ms, Some(vec![1_772_325_000_000, 1_772_411_400_000]));
        assert_eq!(mail.task["schedule"]["timezone"], "Asia/Tokyo");
        let body = &mail.task["callback"]["body"];
        assert_eq!(
            (&body["command"], &body["stdin"]),
            (&json!("mail -s 50% x"), &json!("one\ntwo"))
        );
    }

    #[test]
    fn a_worker_gets_the_command_as_cron_runs_it_and_the_task_only_its_name() {
        let text = "@daily a \\% \\\\%one%two\r\nSHELL=/bin/bash\nHOME=/srv\n@daily b\n";
        let found = read_for_worker(text, PLAIN, &SETTING);
        let commands: Vec<_> = found.jobs.iter().map(|job| json!(found.commands[&job.id])).collect();
        let first = json!({"shell": r"a % \\", "stdin": "one\ntwo\n", "directory": "~",
            "environment": {"PATH": "/usr/bin:/bin", "SHELL": "/bin/sh"}});
        let second = json!({"shell": "b", "stdin": "", "directory": "/srv",
            "environment": {"HOME": "/srv", "PATH": "/usr/bin:/bin", "SHELL": "/bin/bash"}});
        assert_eq!(commands, [first, second]);
        assert_eq!(found.jobs[0].task["callback"]["body"], json!({"job": found.jobs[0].id}));
    }

    #[test]
    fn lines_that_hide_their_errors_from_the_worker_are_named() {
        let text = "@daily a >>log 2>&1\n@daily b 2>&1\n@daily c >dump\n@daily d 2>/dev/null\n";
        let found = read_for_worker(text, PLAIN, &SETTING);
        assert_eq!(
            found.notes,
            [
                ("line 1".to_owned(), LOGGED.to_owned()),
                ("line 4".to_owned(), REDIRECTED.to_owned())
            ]
        );
    }

    #[test]
    fn a_worker_takes_the_lines_of_one_user() {
        let found = read_for_worker("@daily root a\n@daily ann b\n@daily root c\n", USERS, &SETTING);
        assert_eq!((found.jobs.len(), found.user.as_deref()), (2, Some("root")));
        assert!(
            found.not_imported[0].1.contains("runs as ann"),
            "{:?}",
            found.not_imported
        );
    }

    #[test]
    fn the_system_s_crontab_names_a_user() {
        let found = read("17 * * * * root cd / && run-parts x\n", USERS, &SETTING);
        let body = &found.jobs[0].task["callback"]["body"];
        assert_eq!(*body, json!({"command": "cd / && run-parts x", "user": "root"}));
        assert!(
            read("17 * * * * root", USERS, &SETTING).not_imported[0]
                .1
                .contains("no command")
        );
    }

    #[test]
    fn what_cannot_be_taken_over_has_its_reason() {
        let text = "@reboot x\n61 * * * * x\n0 0 30 2 * x\nMAILTO=a@b\n0 1 * * * x\n0 1 * * * x\n0 1 * * *\n";
        let found = read(text, PLAIN, &SETTING);
        assert_eq!(found.jobs.len(), 1);
        let reasons = [
            "when a machine starts",
            "minute",
            "never runs",
            "not send mail",
            "duplicate",
            "no command",
        ];
        assert_eq!(found.not_imported.len(), reasons.len(), "{:?}", found.not_imported);
        for ((place, why), reason) in found.not_imported.iter().zip(reasons) {
            assert!(why.contains(reason), "{place}: {why}");
        }
        let without = Setting { to: None, ..SETTING };
        assert!(read("0 1 * * * x", PLAIN, &without).not_imported[0].1.contains("--to"));
    }
}
