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
type MatchRule<'a> = &'a dyn Fn(&Job, &Existing) -> bool;

/// Removes each job's task from `existing`, and returns those tasks in the order of the jobs. Fails if a line could be
/// either an edit or another job, because a wrong guess would lose a job or run it twice.
///
/// A new job gets `None`. A task's id ends in a digest of the line that created it and its time zone. An unchanged line
/// with that digest is the same job, whichever crontab it was imported from.
pub(super) fn pair(
    jobs: &[Job],
    existing: &mut Vec<Existing>,
    import: &Reimport<'_>,
) -> anyhow::Result<Vec<Option<Existing>>> {
    // A task's source names its crontab. Earlier releases recorded none.
    let is_ours = |task: &Existing| task.source.as_deref() == Some(import.source);
    let may_be_ours = |task: &Existing| is_ours(task) || task.source.is_none();
    let is_unchanged = |job: &Job, task: &Existing| task.has_command(job) && task.has_schedule(job);
    // The matching rules, most reliable first.
    let rules: [MatchRule<'_>; 8] = [
        // The command and the schedule are the same. Prefer a task in the same time zone.
        &|job, task| is_unchanged(job, task) && has_digest(task, job, job.zone()),
        &|job, task| is_unchanged(job, task) && may_be_ours(task) && task.zone() == job.zone(),
        &|job, task| is_unchanged(job, task) && may_be_ours(task),
        // The first import may have run in another time zone, which the task keeps unless the user names a new one.
        &|job, task| is_unchanged(job, task) && has_digest(task, job, import.zone_after_update(job, task)),
        // The schedule was edited.
        &|job, task| is_ours(task) && task.has_command(job),
        // The worker's file may have been lost, or edited by hand.
        &|job, task| may_be_ours(task) && has_digest(task, job, import.zone_after_update(job, task)),
        // The command was edited: either slightly, or as the user confirms with `--edited`.
        &|job, task| is_ours(task) && resembles(job, task) && is_minor_edit(&task.command, &job.command),
        &|job, task| is_ours(task) && import.is_edited && resembles(job, task),
    ];

    let mut tasks: Vec<Option<Existing>> = jobs.iter().map(|_| None).collect();
    for rule in rules {
        for (job, task) in jobs.iter().zip(&mut tasks).filter(|(_, task)| task.is_none()) {
            let position = existing.iter().position(|other| rule(job, other));
            *task = position.map(|position| existing.remove(position));
        }
    }

    for (job, _) in jobs.iter().zip(&tasks).filter(|(_, task)| task.is_none()) {
        if let Some(task) = existing.iter().find(|task| is_ours(task) && resembles(job, task)) {
            let message = format!(
                "{} may be an edit of task {}, or another job: it has the same script and schedule, but another command; \
                 nothing was changed",
                job.place, task.id
            );
            let remedy = "to replace the task's command, pass --edited (try it with --dry-run); \
                          to keep both, import the new line alone with another --source";
            return Err(CliError::new(Exit::Conflict, message).next(remedy).into());
        }
    }
    Ok(tasks)
}

/// Whether importing `job` in `zone` gives the digest in the task's id. The rest of an id depends on the release.
fn has_digest(task: &Existing, job: &Job, zone: &str) -> bool {
    let identity = job.identity.as_ref();
    identity.is_some_and(|identity| task.id.ends_with(&identity.digest(zone)))
}

/// Whether the job and the task have the same schedule, user and script. Their arguments may differ.
fn resembles(job: &Job, task: &Existing) -> bool {
    task.has_schedule(job) && task.has_user(job) && job.task["name"] == name::of(&task.command)
}

/// Whether two commands differ only in one-letter switches, or in that one has further switches or redirections.
fn is_minor_edit(old: &str, new: &str) -> bool {
    let old = CommandWords::of(old);
    let new = CommandWords::of(new);
    old.words == new.words && (old.extras.is_subset(&new.extras) || new.extras.is_subset(&old.extras))
}

#[derive(Default)]
struct CommandWords {
    /// The programs, directories and values of a line.
    words: Vec<String>,
    /// Long switches and redirections. Exchanging one can make another job: `report --sales` and `report --stock`.
    extras: BTreeSet<String>,
}

impl CommandWords {
    /// Sorts the words of a shell line into those that identify its work, and extras: long switches and redirections.
    /// One-letter switches such as `-v` are dropped.
    fn of(line: &str) -> Self {
        let mut sorted = Self::default();
        for command in words::split(line) {
            let files = command.redirections.into_iter().filter(|file| file != "/dev/null");
            sorted.extras.extend(files);

            for word in command.words {
                if word.starts_with("--") && !word.contains('=') {
                    sorted.extras.insert(word);
                } else if !matches!(word.as_bytes(), [b'-', letter] if letter.is_ascii_alphabetic()) {
                    sorted.words.push(word);
                }
            }
        }
        sorted
    }
}
