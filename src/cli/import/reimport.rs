//! Matches crontab lines with the tasks of an earlier import, so that an edited line updates its task instead of
//! creating a second one. No I/O.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::import::crontab::variables;
use crate::import::found::{Job, ParsedJobs, Setting};
use crate::import::worker::StoredJob;
use crate::task::body::patch_between;
use xcron_core::task::secret::masked;
use xcron_types::json::{Patch, RawJson};
use xcron_types::v1::{CallbackPatch, Dialect, Schedule, TaskDiff, TaskPatch, TaskSpec};

mod matching;

/// The task label that records which crontab the task was imported from.
const LABEL: &str = "crontab";
const NEW_VARIABLES: &str = "its environment has changed";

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
    fn zone_after_update<'z>(&self, job: &'z Job, task: &'z ImportedTask) -> &'z str {
        let has_own_zone = job.identity.as_ref().is_some_and(|identity| identity.has_cron_tz);
        if self.is_zone_given || has_own_zone || task.definition.schedule.timezone.is_none() {
            job.zone()
        } else {
            task.zone()
        }
    }

    /// Moves `job` into the zone that its task keeps. Returns a note if that is not this machine's zone.
    fn move_job_to_task_zone(&self, job: &mut Job, task: &ImportedTask) -> Option<Note> {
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
        Some((job.file_position.clone(), note))
    }
}

/// A stored task that an earlier crontab import created for the same callback URL.
#[derive(Debug)]
pub(super) struct ImportedTask {
    id: String,
    /// The name of the task's crontab, from its label. `None` if it was imported by a release that set no label.
    source: Option<String>,
    command: String,
    body: Value,
    definition: TaskSpec,
}

/// The update for each crontab job that already has a task, by task id. The update of an unchanged task has no changes.
pub(super) type Updates = BTreeMap<String, Update>;

/// A message for the user: what it is about, such as `line 7` or a task id, and its text.
type Note = (String, String);

/// What makes an existing task match its crontab line.
#[derive(Debug, Default)]
pub(super) struct Update {
    pub(super) patch: TaskPatch,
    /// Descriptions of the changes, for the import's preview.
    pub(super) changes: Vec<String>,
    /// Whether the patch sets variables that the task may have already. They are secret, so only a node can compare them.
    pub(super) has_uncompared_variables: bool,
}

impl Update {
    /// Completes [`Self::changes`] from a dry run of the patch.
    pub(super) fn compare_variables(&mut self, diff: &TaskDiff) {
        if diff
            .changes
            .iter()
            .any(|change| change.field.starts_with("callback.headers"))
        {
            self.changes.push(NEW_VARIABLES.to_owned());
        }
    }

    /// Whether anything has changed. If not, the patch is not sent.
    pub(super) fn is_needed(&self) -> bool {
        !self.changes.is_empty()
    }
}

impl ImportedTask {
    /// Recognises a task that a crontab import created for `url_template`, and returns `None` for any other task.
    /// `worker_jobs` has the jobs in the worker's file, by name.
    pub(super) fn recognise(
        id: String,
        definition: TaskSpec,
        url_template: &str,
        worker_jobs: &BTreeMap<String, StoredJob>,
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
            None if body["job"] == id => worker_jobs.get(&id).map_or_default(|job| job.shell.clone()),
            None => return None,
        };

        // The label names the crontab from which the task was imported.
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
    /// Settings that were added after the import, such as a calendar, are kept.
    fn plan_update(&self, job: &Job, crontab_name: &str) -> anyhow::Result<Update> {
        let mut update = Update::default();
        self.plan_schedule_change(job, &mut update)?;
        self.describe_command_changes(job, &mut update.changes);
        self.plan_callback_change(job, &mut update)?;
        self.plan_missing_name_and_label(job, crontab_name, &mut update);
        Ok(update)
    }

    /// Adds the cron expression and time zone of `job` to `update`, if they differ from this task's.
    fn plan_schedule_change(&self, job: &Job, update: &mut Update) -> serde_json::Result<()> {
        let Some(new_schedule) = self.changed_schedule(job)? else {
            return Ok(());
        };
        update.patch.schedule = Patch::Set(new_schedule.into());

        let old = &self.definition.schedule;
        let old_cron_and_zone: Vec<&str> = old.cron.iter().chain(&old.timezone).map(String::as_str).collect();
        let old_text = old_cron_and_zone.join(" ");
        update.changes.push(format!("the schedule was {old_text:?}"));
        Ok(())
    }

    /// Describes in `changes` how `job` differs from this task in its command, input and user.
    fn describe_command_changes(&self, job: &Job, changes: &mut Vec<String>) {
        // Compare the command separately, because `xcron worker` keeps it in its own file, and not in the callback's
        // body.
        if self.command != job.command {
            changes.push(format!("the command was {:?}", self.command));
        }

        for field in ["stdin", "user"] {
            if self.body[field] != job.callback_body()[field] {
                changes.push(format!("its {field} has changed"));
            }
        }
    }

    /// Gives this task the body and the variables of `job`.
    ///
    /// A stored task may have its variables in its body, where its receiver expects them. They stay there until they change.
    fn plan_callback_change(&self, job: &Job, update: &mut Update) -> anyhow::Result<()> {
        let mut callback = CallbackPatch::default();
        let mut new_body = job.callback_body().clone();

        let wanted = job.header(variables::HEADER);
        let has_header = self.definition.callback.headers.contains_key(variables::HEADER);
        let in_body = self.body.get("environment");
        let is_same_in_body = in_body.is_some() && in_body == wanted.map(serde_json::from_str).transpose()?.as_ref();

        if is_same_in_body && !has_header {
            new_body["environment"] = self.body["environment"].clone();
        } else if wanted.is_some() || has_header || in_body.is_some() {
            let header = (variables::HEADER.to_owned(), wanted.map(str::to_owned));
            callback.headers = Patch::Set(BTreeMap::from([header]));

            if in_body.is_some() && wanted.is_some() {
                let name = variables::HEADER;
                update
                    .changes
                    .push(format!("{NEW_VARIABLES}, and moves from the body to the header {name}"));
            } else if has_header && wanted.is_some() {
                update.has_uncompared_variables = true;
            } else {
                update.changes.push(NEW_VARIABLES.to_owned());
            }
        }

        if self.body != new_body {
            // The API takes a JSON merge patch, so compute one that turns the old body into the new one.
            let old_body = self.definition.callback.body.as_ref();
            callback = callback.with_body(patch_between(old_body, &RawJson::from(new_body))?);
        }
        if callback != CallbackPatch::default() {
            update.patch.callback = Patch::Set(callback);
        }
        Ok(())
    }

    /// Adds a name and the `crontab` label to `update` if this task lacks them.
    fn plan_missing_name_and_label(&self, job: &Job, crontab_name: &str, update: &mut Update) {
        if self.definition.name.is_none()
            && let Some(name) = job.task["name"].as_str()
        {
            update.patch.name = Patch::Set(name.to_owned());
            update.changes.push(format!("it gets the name {name:?}"));
        }

        // `source` is read from the task's `crontab` label.
        let has_crontab_label = self.source.is_some();
        if !has_crontab_label {
            // A patch merges labels by key, so the task keeps its other labels.
            let labels = BTreeMap::from([(LABEL.to_owned(), Some(crontab_name.to_owned()))]);
            update.patch.labels = Patch::Set(labels);
            update.changes.push(format!("it gets the label {LABEL}={crontab_name}"));
        }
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
        for exclusion in schedule.exclude.iter_mut().flatten() {
            exclusion.timezone.take_if(|zone| zone == self.zone());
        }

        // A patch keeps what it omits, so name the defaults in which a crontab line is read.
        schedule.timezone = Some(imported.timezone.unwrap_or_else(|| "UTC".to_owned()));
        schedule.dialect = stored.dialect.map(|_| Dialect::Linux);
        Ok(Some(schedule))
    }
}

/// Matches the jobs of a crontab with the `tasks` of earlier imports, and returns the updates that those tasks need.
///
/// Also prepares the jobs in `crontab` for the import: it sets their final ids, and labels them with the crontab's
/// name. It adds notes for the user to `crontab` too, for example about a task that has lost its line.
pub(super) fn reconcile(
    crontab: &mut ParsedJobs,
    mut tasks: Vec<ImportedTask>,
    import: &Reimport<'_>,
    url_template: &str,
) -> anyhow::Result<Updates> {
    let crontab_name = import.source;
    let ids_in_use: Vec<String> = tasks.iter().map(|task| task.id.clone()).collect();
    let sign_with = tasks.iter().find_map(|task| task.definition.callback.sign_with.clone());
    let task_of_each_job = matching::take_matching_tasks(&crontab.jobs, &mut tasks, import)?;
    let unmatched_tasks = tasks;

    assign_ids(crontab, &task_of_each_job, ids_in_use, url_template);
    label_jobs(&mut crontab.jobs, crontab_name);
    // A worker whose tasks name a secret has only that one.
    if let Some(name) = sign_with.filter(|_| !crontab.commands.is_empty()) {
        for job in &mut crontab.jobs {
            job.task["callback"]["sign_with"] = json!(name);
        }
    }

    let updates = plan_updates(crontab, &task_of_each_job, &unmatched_tasks, import)?;
    note_tasks_without_line(crontab, &unmatched_tasks, crontab_name);
    Ok(updates)
}

/// Gives each job of `crontab` the id of its task. A job without a task gets an id that is not in `ids_in_use`.
fn assign_ids(
    crontab: &mut ParsedJobs,
    task_of_each_job: &[Option<ImportedTask>],
    mut ids_in_use: Vec<String>,
    url_template: &str,
) {
    let mut commands_by_old_id = std::mem::take(&mut crontab.commands);
    for (job, task) in crontab.jobs.iter_mut().zip(task_of_each_job) {
        let new_id = match task {
            Some(task) => task.id.clone(),
            None => unused_id(&job.id, &ids_in_use),
        };
        ids_in_use.push(new_id.clone());

        // The commands for `xcron worker` are stored by job id, so they must follow the change of id.
        if let Some(command) = commands_by_old_id.remove(&job.id) {
            crontab.commands.insert(new_id.clone(), command);
        }
        change_job_id(job, new_id, url_template);
    }
}

/// Adds the label by which a later import recognises the tasks of this crontab to each job's task definition.
fn label_jobs(jobs: &mut [Job], crontab_name: &str) {
    for job in jobs {
        job.task.insert("labels".to_owned(), json!({ LABEL: crontab_name }));
    }
}

/// Plans the update of each job that has a task, and returns the updates by task id. For each new job, adds a note to
/// `crontab` if one of the `unmatched_tasks` already runs the same command.
fn plan_updates(
    crontab: &mut ParsedJobs,
    task_of_each_job: &[Option<ImportedTask>],
    unmatched_tasks: &[ImportedTask],
    import: &Reimport<'_>,
) -> anyhow::Result<Updates> {
    let crontab_name = import.source;
    let mut updates = Updates::new();

    for (job, task) in crontab.jobs.iter_mut().zip(task_of_each_job) {
        let Some(task) = task else {
            for duplicate in unmatched_tasks.iter().filter(|task| task.has_command(job)) {
                crontab
                    .notes
                    .push((job.file_position.clone(), duplicate_note(duplicate)));
            }
            continue;
        };

        // A task keeps its time zone, even if this import runs on a machine in another one.
        if let Some(zone_note) = import.move_job_to_task_zone(job, task) {
            crontab.notes.push(zone_note);
        }
        updates.insert(task.id.clone(), task.plan_update(job, crontab_name)?);
    }
    Ok(updates)
}

/// Adds a note for each task that was imported from this crontab, but no longer has a line in it.
fn note_tasks_without_line(crontab: &mut ParsedJobs, unmatched_tasks: &[ImportedTask], crontab_name: &str) {
    for task in unmatched_tasks {
        if task.source.as_deref() == Some(crontab_name) {
            crontab.note(&task.id, orphan_note(task));
        }
    }
}

/// The note for a new line whose command `task` already runs.
fn duplicate_note(task: &ImportedTask) -> String {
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
fn orphan_note(task: &ImportedTask) -> String {
    let ImportedTask { id, command, .. } = task;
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
    fn again(before: &str, text: &str, source: &str) -> (Vec<String>, ParsedJobs, Updates) {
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
            ImportedTask::recognise(job.id.clone(), definition, TO, &BTreeMap::new()).expect("it is of a crontab")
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
            assert_eq!(updates[&ids[0]].changes, [change]);
        }
    }

    #[test]
    fn an_unchanged_line_keeps_its_task_beside_a_new_one_with_the_same_command() {
        let (ids, found, updates) = again("0 4 * * * a", "0 5 * * * a\n0 4 * * * a", "main");
        assert_eq!((&found.jobs[1].id, updates.len()), (&ids[0], 1));
        assert!(!updates[&ids[0]].is_needed());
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
