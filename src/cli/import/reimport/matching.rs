//! Decides which task of an earlier import belongs to which crontab line. No I/O.
//!
//! People empty a crontab after importing it, so a task without a line may still be wanted. A new line therefore takes
//! over a task only if it evidently does the same work.

use std::collections::BTreeSet;

use crate::exit::{CliError, Exit};
use crate::import::crontab::{name, words};
use crate::import::found::Job;
use crate::import::reimport::{Existing, Reimport};

/// A rule that tests whether an existing task corresponds to a crontab job.
///
/// "Unchanged" means that the command and the schedule are the same. The digest is the end of the task's id: a hash of
/// the line that created the task, and of its time zone.
#[derive(Clone, Copy)]
enum MatchRule {
    /// The digest identifies the job, whichever crontab it was imported from.
    UnchangedWithDigest,
    UnchangedInSameZone,
    UnchangedInAnyZone,
    /// The first import ran in another time zone, which went into the digest.
    UnchangedWithDigestOfKeptZone,
    ScheduleEdited,
    /// The command of a worker's task is stored only in the worker's file. If that file was lost or edited by hand, the
    /// commands differ, and only the digest identifies the line.
    DigestOnly,
    MinorCommandEdit,
    /// The user has confirmed with `--edited` that commands have changed.
    ConfirmedCommandEdit,
}

impl MatchRule {
    const MOST_RELIABLE_FIRST: [Self; 8] = [
        Self::UnchangedWithDigest,
        Self::UnchangedInSameZone,
        Self::UnchangedInAnyZone,
        Self::UnchangedWithDigestOfKeptZone,
        Self::ScheduleEdited,
        Self::DigestOnly,
        Self::MinorCommandEdit,
        Self::ConfirmedCommandEdit,
    ];

    /// Whether, by this rule, `task` is the task that an earlier import created for the crontab line `job`.
    ///
    /// The digest is the end of a task's id: a hash of the line and the time zone with which it was first imported.
    fn matches(self, job: &Job, task: &Existing, import: &Reimport<'_>) -> bool {
        let is_unchanged = || task.has_command(job) && task.has_schedule(job);
        // A task keeps the time zone of its first import, unless the user names a new one.
        let kept_zone = || import.zone_after_update(job, task);

        match self {
            Self::UnchangedWithDigest => is_unchanged() && has_digest(task, job, job.zone()),
            Self::UnchangedInSameZone => {
                is_unchanged() && may_be_from_this_crontab(task, import) && task.zone() == job.zone()
            }
            Self::UnchangedInAnyZone => is_unchanged() && may_be_from_this_crontab(task, import),
            Self::UnchangedWithDigestOfKeptZone => is_unchanged() && has_digest(task, job, kept_zone()),
            Self::ScheduleEdited => is_from_this_crontab(task, import) && task.has_command(job),
            Self::DigestOnly => may_be_from_this_crontab(task, import) && has_digest(task, job, kept_zone()),
            Self::MinorCommandEdit => {
                may_be_command_edit(job, task, import) && is_minor_edit(&task.command, &job.command)
            }
            Self::ConfirmedCommandEdit => import.is_edited && may_be_command_edit(job, task, import),
        }
    }
}

/// Finds the task of each crontab job, and removes it from `existing`. Returns one entry for each job, in order, which
/// is `None` if the job is new.
///
/// Fails if it is unclear whether a job is new or edited, because a wrong guess would lose a job or run it twice.
pub(super) fn take_matching_tasks(
    jobs: &[Job],
    existing: &mut Vec<Existing>,
    import: &Reimport<'_>,
) -> anyhow::Result<Vec<Option<Existing>>> {
    // Try each rule on all jobs before the next rule, so that a weak match cannot take a task from a better one.
    let mut tasks: Vec<Option<Existing>> = jobs.iter().map(|_| None).collect();
    for rule in MatchRule::MOST_RELIABLE_FIRST {
        for (job, task) in jobs.iter().zip(&mut tasks).filter(|(_, task)| task.is_none()) {
            let position = existing.iter().position(|other| rule.matches(job, other, import));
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

fn ambiguous_edit_error(job: &Job, task: &Existing) -> CliError {
    let message = format!(
        "{} may be an edit of task {}, or another job: it has the same script and schedule, but another command; \
         nothing was changed",
        job.place, task.id
    );
    let remedy = "to replace the task's command, pass --edited (try it with --dry-run); \
                  to keep both, import the new line alone with another --source";
    CliError::new(Exit::Conflict, message).next(remedy)
}

/// Whether importing `job` in `zone` gives the digest in the task's id. The rest of an id depends on the release.
fn has_digest(task: &Existing, job: &Job, zone: &str) -> bool {
    let identity = job.identity.as_ref();
    identity.is_some_and(|identity| task.id.ends_with(&identity.digest(zone)))
}

/// Whether the job and the task have the same crontab, schedule, user and script. Their arguments may differ.
fn may_be_command_edit(job: &Job, task: &Existing, import: &Reimport<'_>) -> bool {
    is_from_this_crontab(task, import)
        && task.has_schedule(job)
        && task.has_user(job)
        && job.task["name"] == name::of(&task.command)
}

fn is_from_this_crontab(task: &Existing, import: &Reimport<'_>) -> bool {
    task.source.as_deref() == Some(import.source)
}

/// Like [`is_from_this_crontab`], but also accepts a task of an earlier release, which did not record the crontab.
fn may_be_from_this_crontab(task: &Existing, import: &Reimport<'_>) -> bool {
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
