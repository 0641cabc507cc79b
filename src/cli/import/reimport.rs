//! Matches crontab lines with the tasks of an earlier import, so that an edited line updates its task instead of
//! creating a second one. No I/O.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::import::found::{Found, Job, Setting};
use crate::task::body::patch_between;
use xcron_core::task::secret::masked;
use xcron_types::v1::{CallbackPatch, Schedule, TaskPatch, TaskSpec};

mod matching;

/// The task label that records which crontab the task was imported from.
const LABEL: &str = "crontab";

/// The command-line options that describe the imported crontab.
pub(super) struct Reimport<'a> {
    pub(super) source: &'a str,
    pub(super) setting: Setting<'a>,
    /// Whether the zone comes from `--timezone`, and not from this machine.
    pub(super) is_zone_given: bool,
    /// Whether `--edited` was passed.
    pub(super) is_edited: bool,
}

impl Reimport<'_> {
    /// The zone that `task` has after `job` has updated it. Importing from another shell must not move its runs.
    fn zone_after_update<'z>(&self, job: &'z Job, task: &'z Existing) -> &'z str {
        let has_own_zone = job.identity.as_ref().is_some_and(|identity| identity.has_cron_tz);
        if self.is_zone_given || has_own_zone || task.definition.schedule.timezone.is_none() {
            job.zone()
        } else {
            task.zone()
        }
    }

    /// Moves `job` into the zone that its task keeps. Returns a note if that is not this machine's zone.
    fn move_job_to_task_zone(&self, job: &mut Job, task: &Existing) -> Option<String> {
        let zone = self.zone_after_update(job, task).to_owned();
        if zone == job.zone() {
            return None;
        }

        let note = format!(
            "its task keeps the zone {zone}; to change that, pass --timezone {}",
            job.zone()
        );
        job.dues_ms = self.setting.dues_ms(job.cron(), &zone).ok();
        job.task["schedule"]["timezone"] = json!(zone);
        Some(note)
    }
}

/// A stored task that an earlier crontab import created for the same callback URL.
#[derive(Debug)]
pub(super) struct Existing {
    id: String,
    /// The name of the task's crontab, from its label. `None` if it was imported by a release that set no label.
    source: Option<String>,
    command: String,
    body: Value,
    definition: TaskSpec,
}

/// The update for each crontab job that already has a task, by task id. `None` means that the task is unchanged.
pub(super) type Updates = BTreeMap<String, Option<Update>>;

#[derive(Debug)]
pub(super) struct Update {
    pub(super) patch: TaskPatch,
    /// Descriptions of the changes, for the import's preview.
    pub(super) changes: Vec<String>,
}

impl Existing {
    /// Recognises a task that a crontab import created for `url_template`, and returns `None` for any other task.
    /// `worker_commands` maps the job names in the worker's configuration to their commands.
    pub(super) fn recognise(
        id: String,
        definition: TaskSpec,
        url_template: &str,
        worker_commands: &BTreeMap<String, String>,
    ) -> Option<Self> {
        // The id of an imported task ends in eight hexadecimal digits.
        let (_, digest) = id.rsplit_once('-')?;
        if digest.len() != 8 || u32::from_str_radix(digest, 16).is_err() {
            return None;
        }

        let callback = &definition.callback;
        let url = url_template.replace("{id}", &id);
        // The API may have masked secrets in the stored URL.
        if callback.url != url && callback.url != masked(&url) {
            return None;
        }

        // The body has either the command itself, or the name of a worker's job. The command stays empty if the
        // worker's configuration lacks that job.
        let body: Value = serde_json::from_str(callback.body.as_ref()?.as_str()).ok()?;
        let command = match body["command"].as_str() {
            Some(command) => command.to_owned(),
            None if body["job"] == id => worker_commands.get(&id).cloned().unwrap_or_default(),
            None => return None,
        };

        let source = definition.labels.get(LABEL).cloned();
        Some(Self {
            id,
            source,
            command,
            body,
            definition,
        })
    }

    fn has_command(&self, job: &Job) -> bool {
        self.command == job.command && self.has_user(job)
    }

    fn has_user(&self, job: &Job) -> bool {
        self.body["user"].as_str() == job.user.as_deref()
    }

    fn zone(&self) -> &str {
        self.definition.schedule.timezone.as_deref().unwrap_or("UTC")
    }

    fn has_schedule(&self, job: &Job) -> bool {
        job.task["schedule"]["cron"].as_str() == self.definition.schedule.cron.as_deref()
    }

    /// Builds the patch that makes this task match its crontab line `job`, and describes each change for the user.
    /// Returns `None` if nothing changes. Settings that were added after the import, such as a calendar, are kept.
    fn plan_update(&self, job: &Job, crontab_name: &str) -> anyhow::Result<Option<Update>> {
        let stored = &self.definition;
        let mut patch = TaskPatch::default();
        let mut changes = Vec::new();

        if let Some(schedule) = self.changed_schedule(job)? {
            let old_parts = [stored.schedule.cron.as_deref(), stored.schedule.timezone.as_deref()];
            let old: Vec<&str> = old_parts.into_iter().flatten().collect();
            changes.push(format!("the schedule was {:?}", old.join(" ")));
            patch.schedule = schedule.into();
        }

        let body = &job.task["callback"]["body"];
        if self.command != job.command {
            changes.push(format!("the command was {:?}", self.command));
        }
        for field in ["stdin", "user", "environment"] {
            if self.body[field] != body[field] {
                changes.push(format!("its {field} has changed"));
            }
        }
        if self.body != *body {
            // The API takes a JSON merge patch, so compute one that turns the stored body into the new one.
            let body_patch = patch_between(stored.callback.body.as_ref(), &body.clone().into())?;
            patch.callback = CallbackPatch::default().with_body(body_patch).into();
        }

        // Earlier releases imported tasks without a name or a label.
        if stored.name.is_none()
            && let Some(name) = job.task["name"].as_str()
        {
            patch.name = name.to_owned().into();
            changes.push(format!("it gets the name {name:?}"));
        }
        let has_crontab_label = self.source.is_some();
        if !has_crontab_label {
            patch.labels = BTreeMap::from([(LABEL.to_owned(), Some(crontab_name.to_owned()))]).into();
            changes.push(format!("it gets the label {LABEL}={crontab_name}"));
        }

        if changes.is_empty() {
            return Ok(None);
        }
        Ok(Some(Update { patch, changes }))
    }

    /// Returns the task's schedule with the cron expression and time zone of the crontab line `job`. Returns `None` if
    /// the task already has both.
    fn changed_schedule(&self, job: &Job) -> serde_json::Result<Option<Schedule>> {
        let stored = &self.definition.schedule;
        let imported: Schedule = serde_json::from_str(&job.task["schedule"].to_string())?;
        if stored.cron == imported.cron && stored.timezone == imported.timezone {
            return Ok(None);
        }

        // Keep the options of a cron schedule, such as its calendar. Those of another kind of schedule may not apply.
        let mut schedule = if stored.cron.is_some() {
            stored.clone()
        } else {
            Schedule::default()
        };
        schedule.cron = imported.cron;
        schedule.timezone = imported.timezone;
        // A crontab line is always in the default dialect.
        schedule.dialect = None;
        Ok(Some(schedule))
    }
}

/// Matches the jobs of a crontab with the tasks of earlier imports, and returns the updates that those tasks need.
///
/// Changes `crontab` in place: a matched job gets the id of its task, and a new job gets an unused id. Notes are added
/// about tasks that match no job.
pub(super) fn reconcile(
    crontab: &mut Found,
    mut existing: Vec<Existing>,
    import: &Reimport<'_>,
    url_template: &str,
) -> anyhow::Result<Updates> {
    let crontab_name = import.source;
    let mut taken_ids: Vec<String> = existing.iter().map(|task| task.id.clone()).collect();
    let matched_tasks = matching::take_matching_tasks(&crontab.jobs, &mut existing, import)?;
    let unmatched_tasks = existing;

    let mut updates = Updates::new();
    let mut commands_by_old_id = std::mem::take(&mut crontab.commands);
    for (job, task) in crontab.jobs.iter_mut().zip(matched_tasks) {
        let id = match &task {
            Some(task) => task.id.clone(),
            None => unused_id(&job.id, &taken_ids),
        };
        taken_ids.push(id.clone());

        // The worker's commands are stored by job id, so they must follow the change of id.
        if let Some(command) = commands_by_old_id.remove(&job.id) {
            crontab.commands.insert(id.clone(), command);
        }
        change_job_id(job, id, url_template);
        job.task.insert("labels".to_owned(), json!({ LABEL: crontab_name }));

        if let Some(task) = task {
            let zone_note = import.move_job_to_task_zone(job, &task);
            if let Some(note) = zone_note {
                crontab.notes.push((job.place.clone(), note));
            }
            updates.insert(task.id.clone(), task.plan_update(job, crontab_name)?);
        } else {
            for duplicate in unmatched_tasks.iter().filter(|task| task.has_command(job)) {
                crontab.notes.push((job.place.clone(), duplicate_note(duplicate)));
            }
        }
    }

    // An orphan is a task that was imported from this crontab, but no longer has a line in it.
    for orphan in unmatched_tasks
        .iter()
        .filter(|task| task.source.as_deref() == Some(crontab_name))
    {
        crontab.note(&orphan.id, orphan_note(orphan));
    }
    Ok(updates)
}

/// The note for a new line whose command `task` already runs.
fn duplicate_note(task: &Existing) -> String {
    let advice = match &task.source {
        Some(source) => format!("pass --source {source:?}"),
        None => "delete it".to_owned(),
    };
    format!(
        "task {} runs the same command, and both will run; if this line replaces it, {advice}",
        task.id
    )
}

/// The note for a task of this crontab that no longer has a line.
fn orphan_note(task: &Existing) -> String {
    let Existing { id, command, .. } = task;
    if command.is_empty() {
        "it calls this URL too, but is not in this worker's file: another worker needs its own port in --to".to_owned()
    } else {
        format!("it runs {command:?}, which no imported line has now; to stop it: xcron task delete {id}")
    }
}

/// Returns `id`, with its hash suffix changed if it is taken. The task of an edited line keeps its original id, so a
/// collision occurs when the original line is added again.
fn unused_id(id: &str, taken: &[String]) -> String {
    let name = id.rsplit_once('-').map_or(id, |(name, _)| name);
    let mut id = id.to_owned();
    while taken.contains(&id) {
        id = format!("{name}-{:08x}", crc32fast::hash(id.as_bytes()));
    }
    id
}

/// Changes the job's id, including where it appears in the callback's URL and body.
fn change_job_id(job: &mut Job, id: String, url_template: &str) {
    let callback = &mut job.task["callback"];
    callback["url"] = json!(url_template.replace("{id}", &id));
    if let Some(name) = callback["body"].get_mut("job") {
        *name = json!(id);
    }
    job.id = id;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::crontab::{Columns, read};

    const TO: &str = "http://h/run/{id}";

    /// Imports `before` as the crontab `main`, and then `text` as `source`. Returns the task ids of the first import,
    /// and the findings and updates of the second.
    fn again(before: &str, text: &str, source: &str) -> (Vec<String>, Found, Updates) {
        let setting = Setting {
            now_ms: 0,
            timezone: "UTC",
            to: Some(TO),
        };
        let [mut first, mut second] = [before, text].map(|text| {
            read(
                text,
                Columns {
                    has_users: None,
                    has_seconds: false,
                    is_account: |word| word == "root",
                    is_program: |_| false,
                },
                &setting,
            )
        });
        let import = Reimport {
            source: "main",
            setting,
            is_zone_given: false,
            is_edited: false,
        };
        reconcile(&mut first, Vec::new(), &import, TO).expect("nothing to compare");
        let existing = first.jobs.iter().map(|job| {
            let definition = serde_json::from_str(&json!(job.task).to_string()).expect("a definition");
            Existing::recognise(job.id.clone(), definition, TO, &BTreeMap::new()).expect("it is of a crontab")
        });
        let updates =
            reconcile(&mut second, existing.collect(), &Reimport { source, ..import }, TO).expect("valid bodies");
        (first.jobs.into_iter().map(|job| job.id).collect(), second, updates)
    }

    #[test]
    fn an_edited_line_updates_its_task() {
        for (text, change) in [
            ("PATH=/bin\n0 4 * * * bill.sh -a", "its environment has changed"),
            ("0 5 * * * bill.sh -a", r#"the schedule was "0 4 * * * UTC""#),
            (
                "0 4 * * * bill.sh -a --quiet >>log 2>&1",
                r#"the command was "bill.sh -a""#,
            ),
            ("0 4 * * * bill.sh -b", r#"the command was "bill.sh -a""#),
        ] {
            let (ids, found, updates) = again("0 4 * * * bill.sh -a", text, "main");
            assert_eq!((&found.jobs[0].id, &found.notes[..]), (&ids[0], &[][..]));
            assert_eq!(updates[&ids[0]].as_ref().expect("changed").changes, [change]);
        }
    }

    #[test]
    fn an_unchanged_line_keeps_its_task_beside_a_new_one_with_the_same_command() {
        let (ids, found, updates) = again("0 4 * * * a", "0 5 * * * a\n0 4 * * * a", "main");
        assert_eq!((&found.jobs[1].id, updates.len()), (&ids[0], 1));
        assert!(updates[&ids[0]].is_none());
    }

    #[test]
    fn the_task_of_a_removed_line_is_named() {
        let (ids, found, _) = again("0 4 * * * a\n0 5 * * * b", "0 4 * * * a", "main");
        assert!(
            found.notes[0].1.ends_with(&format!("xcron task delete {}", ids[1])),
            "{:?}",
            found.notes
        );
    }

    #[test]
    fn the_task_of_another_crontab_is_named_and_left_alone() {
        let (ids, found, updates) = again("ENV=a\n0 4 * * * x", "ENV=b\n0 4 * * * x", "other");
        assert!(updates.is_empty() && found.jobs[0].id != ids[0]);
        assert!(
            found.notes[0].1.contains(&ids[0]) && found.notes[0].1.contains(r#"--source "main""#),
            "{:?}",
            found.notes
        );
    }
}
