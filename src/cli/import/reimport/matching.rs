//! Decides which task of an earlier import belongs to which crontab line. No I/O.
//!
//! People empty a crontab after importing it, so a task without a line may still be wanted. A new line therefore takes
//! over a task only if it evidently does the same work.

use std::collections::BTreeSet;

use crate::exit::{CliError, Exit};
use crate::import::crontab::name;
use crate::import::found::Job;
use crate::import::reimport::{ImportedTask, Reimport};
use xcron_worker::words;

/// Tests whether a task is the one that an earlier import created for a crontab job.
type MatchRule = fn(&Job, &ImportedTask, &Reimport<'_>) -> bool;

const RULES_MOST_RELIABLE_FIRST: [MatchRule; 8] = [
    is_unchanged_with_same_hash,
    is_unchanged_in_same_zone,
    is_unchanged_in_any_zone,
    is_unchanged_with_hash_of_kept_zone,
    is_schedule_edit,
    has_only_same_hash,
    is_minor_command_edit,
    is_confirmed_command_edit,
];

/// Matches an unchanged line by the hash in its task's id. That hash covers the line and its time zone, so it
/// identifies the task even if the crontab was imported under another name before.
fn is_unchanged_with_same_hash(job: &Job, task: &ImportedTask, _import: &Reimport<'_>) -> bool {
    has_same_command_and_schedule(job, task) && id_has_hash_of(task, job, job.zone())
}

/// Matches an unchanged line whose task is in the same time zone. This rule goes before the one for any zone, because
/// a crontab may have the same line twice, in different zones.
fn is_unchanged_in_same_zone(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    is_unchanged_in_any_zone(job, task, import) && task.zone() == job.zone()
}

/// Matches a line and a task with the same command and schedule, unless the task is known to belong to another crontab.
fn is_unchanged_in_any_zone(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    has_same_command_and_schedule(job, task) && may_be_from_this_crontab(task, import)
}

/// Matches an unchanged line that was first imported on a machine in another time zone. The hash in a task's id covers
/// the line and its zone, so compute it with the zone that the task keeps, and not with this machine's.
fn is_unchanged_with_hash_of_kept_zone(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    has_same_command_and_schedule(job, task) && id_has_hash_of(task, job, import.zone_after_update(job, task))
}

/// Matches a line whose command is the same, but whose schedule may have been edited. The task must certainly be from
/// this crontab, because another crontab may run the same command at other times.
fn is_schedule_edit(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    is_from_this_crontab(task, import) && task.has_command(job)
}

/// Matches a line by the hash in its task's id, without comparing the commands. The command of a worker's task is
/// stored only in the worker's file, which may have been lost or edited by hand.
fn has_only_same_hash(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    may_be_from_this_crontab(task, import) && id_has_hash_of(task, job, import.zone_after_update(job, task))
}

/// Matches a line whose command has changed only slightly, for example by an added `--quiet`.
fn is_minor_command_edit(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    may_be_command_edit(job, task, import) && is_minor_edit(&task.command, &job.command)
}

/// Matches a line that runs the same script with any other arguments, if the user has confirmed that with `--edited`.
fn is_confirmed_command_edit(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    import.is_edited && may_be_command_edit(job, task, import)
}

fn has_same_command_and_schedule(job: &Job, task: &ImportedTask) -> bool {
    task.has_command(job) && task.has_schedule(job)
}

/// Finds the task of each crontab job, and removes it from `existing`. Returns one entry for each job, in order, which
/// is `None` if the job is new.
///
/// Fails if it is unclear whether a job is new or edited, because a wrong guess would lose a job or run it twice.
pub(super) fn take_matching_tasks(
    jobs: &[Job],
    existing: &mut Vec<ImportedTask>,
    import: &Reimport<'_>,
) -> anyhow::Result<Vec<Option<ImportedTask>>> {
    // Try each rule on all jobs before the next rule, so that a weak match cannot take a task from a better one.
    let mut tasks: Vec<Option<ImportedTask>> = jobs.iter().map(|_| None).collect();
    for rule_matches in RULES_MOST_RELIABLE_FIRST {
        for (job, task) in jobs.iter().zip(&mut tasks).filter(|(_, task)| task.is_none()) {
            let position = existing.iter().position(|other| rule_matches(job, other, import));
            *task = position.map(|position| existing.remove(position));
        }
    }

    // An unmatched job that resembles an unmatched task could be either an edit of that task, or a new job.
    for (job, _) in jobs.iter().zip(&tasks).filter(|(_, task)| task.is_none()) {
        if let Some(task) = existing.iter().find(|task| may_be_command_edit(job, task, import)) {
            return Err(ambiguous_edit_error(job, task).into());
        }
    }
    Ok(tasks)
}

fn ambiguous_edit_error(job: &Job, task: &ImportedTask) -> CliError {
    let message = format!(
        "{} may be an edit of task {}, or another job: it has the same script and schedule, but another command; \
         nothing was changed",
        job.file_position, task.id
    );
    let remedy = "to replace the task's command, pass --edited (try it with --dry-run); \
                  to keep both, import the new line alone with another --source";
    CliError::new(Exit::Conflict, message).next(remedy)
}

/// Whether importing `job` in `zone` gives the hash at the end of the task's id. The rest depends on the release.
fn id_has_hash_of(task: &ImportedTask, job: &Job, zone: &str) -> bool {
    let identity = job.identity.as_ref();
    identity.is_some_and(|identity| task.id.ends_with(&identity.digest(zone)))
}

/// Whether the job and the task have the same crontab, schedule, user and script. Their arguments may differ.
fn may_be_command_edit(job: &Job, task: &ImportedTask, import: &Reimport<'_>) -> bool {
    is_from_this_crontab(task, import)
        && task.has_schedule(job)
        && task.has_user(job)
        && job.task["name"] == name::of(&task.command)
}

fn is_from_this_crontab(task: &ImportedTask, import: &Reimport<'_>) -> bool {
    task.source.as_deref() == Some(import.source)
}

/// Like [`is_from_this_crontab`], but also accepts a stored task that does not record its crontab.
fn may_be_from_this_crontab(task: &ImportedTask, import: &Reimport<'_>) -> bool {
    is_from_this_crontab(task, import) || task.source.is_none()
}

/// Whether two commands differ only in one-letter switches, or in that one has further switches or redirections.
fn is_minor_edit(old: &str, new: &str) -> bool {
    let old = CommandWords::classify(old);
    let new = CommandWords::classify(new);
    old.essential == new.essential && (old.extras.is_subset(&new.extras) || new.extras.is_subset(&old.extras))
}

#[derive(Default)]
struct CommandWords {
    /// The programs, directories and values of a line.
    essential: Vec<String>,
    /// Long switches and redirections. Exchanging one can make another job: `report --sales` and `report --stock`.
    extras: BTreeSet<String>,
}

impl CommandWords {
    /// Divides a line of shell into the words that identify its work, and extras that a minor edit may add or remove.
    ///
    /// The extras are redirections and long switches without a value, such as `--quiet`. One-letter switches such as
    /// `-v` are ignored.
    fn classify(line: &str) -> Self {
        let mut classified = Self::default();
        for command in words::split(line) {
            let files = command.redirections.into_iter().filter(|file| file != "/dev/null");
            classified.extras.extend(files);

            for word in command.words {
                let is_long_switch = word.starts_with("--") && !word.contains('=');
                let is_short_switch = matches!(word.as_bytes(), [b'-', letter] if letter.is_ascii_alphabetic());
                if is_long_switch {
                    classified.extras.insert(word);
                } else if !is_short_switch {
                    classified.essential.push(word);
                }
            }
        }
        classified
    }
}
