//! `xcron import --undelete`: undoes the deletes of the exported tasks (doc/operate/emergencies.md#undo-a-bulk-delete).
//!
//! Each task is one atomic request, so an interrupted command leaves no task half revived, and can be repeated.
//!
//! Each task gets one of these results:
//!
//! - `revived`, `to revive`: The task is back, or would be without `--dry-run`.
//! - `not deleted`: The id has a task, which stays as it is. These tasks are counted but not listed.
//! - `not selected`: The window or `--only-bulk` excludes the delete.
//! - `deleted by id`: A request for this one task has deleted it, as a payment does. If that was the mistake, add
//!   `--include-deleted-by-id`.
//! - `finished`: The task had done its work before the delete.
//! - `deleted again`: Another request deleted the task after the mistake, as a payment does. If that was a mistake
//!   too, add `--include-deleted-again`.
//! - `changed`: The task was edited, revived or created again after the export, and then deleted. Export it again with
//!   `--backup`.
//! - `forgotten`: The id has no tombstone.
//! - `rejected`: The cluster refuses the definition, for example because its calendar is gone. Standard error has the
//!   reason.
//!
//! `deleted by id` and the last three results give exit code 1, and a selection that matches no line gives 3. Quotas
//! apply, although a dry run does not check them.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::process::ExitCode;

use anyhow::Context;
use futures_util::{StreamExt, stream};

use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::import::lines::{Incomplete, Lines, invalid};
use crate::import::requests::send;
use crate::online::Api;
use crate::output::Format;
use crate::values::{TimeFlag, on_node_clock, past_timestamp};
use xcron_client::Request;
use xcron_core::export::RevivableTask;
use xcron_types::common::Label;
use xcron_types::id::DEFAULT;
use xcron_types::imports::{UndeleteQuery, UndeleteResult, Undeleted};
use xcron_types::json::Timestamp;
use xcron_types::problem::{Code, Problem, Retry};
use xcron_types::v1::TaskSpec;

const TASKS_AT_ONCE: usize = 32;
const DELETED_BY_ID: &str = "deleted by id";

/// The result for one task, as `-o json` prints it.
#[derive(serde::Serialize)]
struct JsonLine<'a> {
    dry_run: bool,
    id: &'a str,
    namespace: &'a str,
    #[serde(flatten)]
    response: Undeleted,
}

/// The flags of `--undelete`.
#[derive(Debug, clap::Args)]
// Put the conflicts on the whole group, so that they apply to every flag in it. `requires = "undelete"` is not enough,
// because clap waives `requires` when the required flag conflicts with a given one.
#[group(conflicts_with_all = ["Foreign", "overdue"])]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Undelete {
    /// Undo the deletes of the exported tasks, and change nothing else. --namespace selects one namespace
    #[arg(id = "undelete", long)]
    pub(super) is_requested: bool,
    /// With --undelete: only tasks whose id starts with this
    #[arg(long, value_name = "TEXT", requires = "undelete")]
    prefix: Option<String>,
    /// With --undelete: only tasks with this label, such as team=billing; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", requires = "undelete")]
    labels: Vec<Label>,
    /// With --undelete: only tasks deleted at or after this time, or within a duration such as 30m
    #[arg(long, value_name = "TIME", value_parser = past_timestamp, requires = "undelete")]
    deleted_since: Option<TimeFlag>,
    /// With --undelete: only tasks deleted at or before this time
    #[arg(long, value_name = "TIME", value_parser = past_timestamp, requires = "undelete")]
    deleted_until: Option<TimeFlag>,
    /// With --undelete: only tasks deleted by a filter, not those deleted by their id
    #[arg(long, requires = "undelete")]
    only_bulk: bool,
    /// With --undelete: also tasks deleted by their id, as the timers of paid orders are
    #[arg(long, requires = "undelete", conflicts_with = "only_bulk")]
    include_deleted_by_id: bool,
    /// With --undelete: also tasks that a second request has deleted too
    #[arg(long, requires = "undelete")]
    include_deleted_again: bool,
    /// With --undelete: also tasks whose retention has passed, however and whenever they were deleted
    #[arg(long, requires = "undelete")]
    include_forgotten: bool,
}

impl Undelete {
    /// Undoes the deletes of the selected tasks in the export `lines`, several at a time, and reports each result.
    pub(super) async fn run(
        &self,
        api: &Api,
        lines: Lines<impl BufRead>,
        is_dry_run: bool,
        format: Format,
    ) -> anyhow::Result<ExitCode> {
        self.check_time_range(api).await?;
        let token_namespace = api.auxiliary_client().whoami().await?.namespace;
        let namespace = select_namespace(api, token_namespace.as_deref());

        let tasks = self.selected_tasks(lines, namespace);
        let requests = stream::iter(tasks).map(|task| async { self.undelete(api, task?, is_dry_run).await });
        let mut results = std::pin::pin!(requests.buffered(TASKS_AT_ONCE));

        let mut report = Report {
            format,
            is_dry_run,
            ..Report::default()
        };
        while let Some(result) = results.next().await {
            match result {
                Err(error) if error.downcast_ref() == Some(&Incomplete::Truncated) => {
                    // The truncation decides the exit code.
                    let _ = report.finish()?;
                    return Err(error);
                }
                result => report.add(result?)?,
            }
        }
        report.finish()
    }

    /// Iterates over the tasks of an export that the flags select. An invalid line gives an error and ends the
    /// iteration, so that no request is sent for later lines.
    fn selected_tasks(
        &self,
        mut lines: Lines<impl BufRead>,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = anyhow::Result<RevivableTask>> {
        let mut has_failed = false;
        std::iter::from_fn(move || {
            if has_failed {
                return None;
            }

            match self.next_selected(&mut lines, namespace) {
                Ok(Some(task)) => Some(Ok(task)),
                Ok(None) => None,
                Err(error) => {
                    has_failed = true;
                    Some(Err(error))
                }
            }
        })
    }

    /// Fails if `--deleted-since` is later than `--deleted-until`.
    async fn check_time_range(&self, api: &Api) -> anyhow::Result<()> {
        let since = on_node_clock(api, self.deleted_since).await?;
        let until = on_node_clock(api, self.deleted_until).await?;
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(usage("--deleted-since is later than --deleted-until"));
        }
        Ok(())
    }

    /// Reads an export up to the next task that the flags select for reviving (undoing its delete). Returns `None` at
    /// the end of the input.
    fn next_selected(
        &self,
        lines: &mut Lines<impl BufRead>,
        namespace: Option<&str>,
    ) -> anyhow::Result<Option<RevivableTask>> {
        while let Some(line) = lines.read()? {
            if !line.is_task() {
                continue;
            }

            // This is `None` for a task that had no work left when it was exported, so there is nothing to bring back.
            let task = RevivableTask::from_line(&line.text).with_context(|| invalid(line.number))?;
            if let Some(task) = task
                && self.selects(&task, namespace)
            {
                return Ok(Some(task));
            }
        }
        Ok(None)
    }

    fn selects(&self, task: &RevivableTask, namespace: Option<&str>) -> bool {
        let has_label = |label: &Label| task.labels.get(&label.name) == Some(&label.value);
        namespace.is_none_or(|namespace| namespace == task.namespace)
            && task.id.starts_with(self.prefix.as_deref().unwrap_or_default())
            && self.labels.iter().all(has_label)
    }

    /// Builds the query by which the node decides whether to undo the delete: the task's exported state, and the flags.
    async fn undelete_conditions(&self, api: &Api, task: &RevivableTask) -> anyhow::Result<UndeleteQuery> {
        let mut query = UndeleteQuery::default();
        query.revision = task.revision;
        query.next_due_at = task.next_due_at;

        // A duration such as `30m` counts back from the node's current time.
        query.deleted_since = on_node_clock(api, self.deleted_since).await?;
        query.deleted_until = on_node_clock(api, self.deleted_until).await?;
        query.only_bulk = Some(!self.include_deleted_by_id);
        query.include_deleted_again = Some(self.include_deleted_again);
        // Without a tombstone, the task would come back without its runs. A plain import has those.
        query.include_forgotten = Some(self.include_forgotten && !task.has_open_work);
        Ok(query)
    }

    /// Asks the node to undo the delete of one task, and returns its response, which may be a refusal of that task.
    ///
    /// Fails if the remaining tasks would be refused too, for example because the token lacks permission.
    async fn undelete(&self, api: &Api, task: RevivableTask, is_dry_run: bool) -> anyhow::Result<TaskResponse> {
        let conditions = self.undelete_conditions(api, &task).await?;
        let request = undelete_request(api, &task, &conditions).param("dry_run", is_dry_run);

        // `?` returns a failure to reach the node. An `Err` in `response` is the node's refusal of the request.
        let mut response = send(request.clone()).await?;
        if response.as_ref().is_err_and(|refusal| refusal.code == Code::Outdated) {
            // The task changed during the request, so let the node decide again.
            response = send(request).await?;
        }

        if let Err(refusal) = &response {
            check_other_tasks_can_succeed(refusal, &task)?;
        }

        let is_deleted_by_id = |response: &Undeleted| is_left_only_for_its_id(response, &conditions);
        Ok(TaskResponse {
            needs_choice: !self.only_bulk && response.as_ref().is_ok_and(is_deleted_by_id),
            task,
            response,
        })
    }
}

/// A task of the export, with the node's response to the request to undo its delete.
struct TaskResponse {
    task: RevivableTask,
    /// `Err` if the node has refused the request.
    response: Result<Undeleted, Problem>,
    /// Whether the task was deleted by its id, and the user has not said whether such tasks come back.
    needs_choice: bool,
}

/// Whether the node has left the task deleted only because a request for its id has deleted it.
fn is_left_only_for_its_id(response: &Undeleted, conditions: &UndeleteQuery) -> bool {
    let is_in_window = |at: Timestamp| {
        conditions.deleted_since.is_none_or(|since| since <= at)
            && conditions.deleted_until.is_none_or(|until| at <= until)
    };
    response.result == UndeleteResult::NotSelected && response.deleted_at.is_some_and(is_in_window)
}

/// Chooses the namespace whose tasks are revived, and tells the user. Returns `None` for all namespaces.
///
/// An export may have tasks of all namespaces, but a token that is limited to `token_namespace` can revive only those.
/// So that is the default, unless the user has named another.
fn select_namespace<'a>(api: &'a Api, token_namespace: Option<&'a str>) -> Option<&'a str> {
    let namespace = api.requested_namespace().or(token_namespace)?;
    complain(&format!("note: only the namespace {namespace} is selected"));
    Some(namespace)
}

/// Builds the request that undoes the delete of `task`, if the `conditions` hold.
fn undelete_request(api: &Api, task: &RevivableTask, conditions: &UndeleteQuery) -> Request<Undeleted> {
    // The auxiliary client ignores `--idempotency-key` and `--curl`, which suit only a command with a single request.
    let tasks = api.auxiliary_client().tasks();

    // The client requires a typed body, but the definition must be sent exactly as it was exported. So pass a
    // placeholder, and replace it with the raw JSON.
    let placeholder_body = TaskSpec::default();
    tasks
        .undelete(&task.id, &placeholder_body, conditions)
        .json(task.definition.clone())
        .param("namespace", &task.namespace)
}

/// Fails if the node's `refusal` of `task` shows that it would refuse the remaining tasks too.
fn check_other_tasks_can_succeed(refusal: &Problem, task: &RevivableTask) -> anyhow::Result<()> {
    if affects_all_tasks(refusal) {
        let exit = refusal.status.try_into().map_or(Exit::Failed, Exit::of);
        let error = CliError::new(exit, format!("stopped at task {}: {}", task.id, refusal.detail));
        return Err(error.next("remove the cause, and run the command again").into());
    }
    Ok(())
}

/// Whether the node would reject the other tasks too, because the cluster is in trouble or the token lacks permission.
fn affects_all_tasks(problem: &Problem) -> bool {
    let is_temporary = problem.retry != Retry::Never;
    let is_unauthorised = matches!(problem.status, 401 | 403);
    is_temporary || is_unauthorised
}

/// Prints a row for each deleted task, and the totals.
#[derive(Default)]
struct Report {
    format: Format,
    is_dry_run: bool,
    has_printed_header: bool,
    /// Whether a selected task could not be revived, which fails the command.
    has_failures: bool,
    /// The number of tasks for each label in the column RESULT.
    counts: BTreeMap<&'static str, u64>,
    forgotten_with_open_work: u64,
    runs_in_doubt: u64,
}

impl Report {
    fn label(&self, result: UndeleteResult) -> &'static str {
        match result {
            UndeleteResult::Revived if self.is_dry_run => "to revive",
            UndeleteResult::Exists => "not deleted",
            UndeleteResult::NotSelected => "not selected",
            UndeleteResult::DeletedAgain => "deleted again",
            other => other.name(),
        }
    }

    /// Adds the result of reviving one task to the totals, and prints it. A task that still exists needs no reviving,
    /// so it is counted but not printed.
    fn add(&mut self, added: TaskResponse) -> anyhow::Result<()> {
        let (task, result) = (&added.task, added.response);
        self.has_failures |= added.needs_choice;

        let name = if task.namespace == DEFAULT {
            task.id.clone()
        } else {
            format!("{}/{}", task.namespace, task.id)
        };
        let result_label = match &result {
            Ok(_) if added.needs_choice => DELETED_BY_ID,
            Ok(response) => self.label(response.result),
            Err(_) => "rejected",
        };
        *self.counts.entry(result_label).or_default() += 1;

        let response = match result {
            Ok(response) => response,
            Err(refusal) => {
                self.has_failures = true;
                complain(&format!("not revived: {name}: {}", refusal.detail));
                return Ok(());
            }
        };

        if response.result == UndeleteResult::Exists {
            return Ok(());
        }
        self.note_problems(task, &response);

        if self.format.is_json() {
            return self.format.if_json(&JsonLine {
                dry_run: self.is_dry_run,
                id: &task.id,
                namespace: &task.namespace,
                response,
            });
        }
        if !self.has_printed_header {
            self.has_printed_header = true;
            print_row(["DELETED AT", "BY", "RESULT", "NEXT RUN", "IN DOUBT", "TASK"])?;
        }
        print_task(&name, result_label, &response)
    }

    /// Records what went wrong, or may have gone wrong, in undoing the delete of one task.
    fn note_problems(&mut self, task: &RevivableTask, response: &Undeleted) {
        if is_failure(response.result) {
            self.has_failures = true;
        }
        if response.result == UndeleteResult::Forgotten && task.has_open_work {
            self.forgotten_with_open_work += 1;
        }

        // A run is in doubt if xcron cannot tell whether it did its work.
        self.runs_in_doubt += response.in_doubt;
    }

    /// Prints the totals and the warnings, and returns the exit code.
    fn finish(self) -> anyhow::Result<ExitCode> {
        if self.counts.is_empty() {
            let error = CliError::new(Exit::NotFound, "no task in the input matches the selection")
                .next("check the selection, and that the export is from before the delete");
            return Err(error.into());
        }

        let totals: Vec<_> = self
            .counts
            .iter()
            .map(|(label, count)| format!("{count} {label}"))
            .collect();
        self.format.text(&format!("tasks: {}\n", totals.join(", ")))?;
        self.print_warnings();

        if self.has_failures {
            return Ok(ExitCode::FAILURE);
        }
        Ok(ExitCode::SUCCESS)
    }

    fn count_of(&self, result: UndeleteResult) -> u64 {
        self.counts.get(self.label(result)).copied().unwrap_or(0)
    }

    /// Prints a count and advice for each kind of result that needs the user's attention.
    fn print_warnings(&self) {
        self.warn_of_revived_tasks();
        self.warn_of_tasks_left_deleted();
    }

    /// Warns of what the user should check in the tasks that have come back.
    fn warn_of_revived_tasks(&self) {
        // A run is "in doubt" if xcron cannot tell whether it did its work. Sending it again could do that work twice.
        warn_if_any(
            self.runs_in_doubt,
            "runs in doubt",
            "they are not sent again; 'xcron runs --failed' lists them to retry or resolve",
        );
    }

    /// Warns of the tasks that the node has not brought back, and says how to get them anyway.
    fn warn_of_tasks_left_deleted(&self) {
        // These tasks were edited or created again after the export, so the exported definition is outdated.
        warn_if_any(
            self.count_of(UndeleteResult::Changed),
            "tasks that were changed after the export",
            "'xcron export --backup' has their last definition",
        );

        // The cluster's record of these tasks has expired, so it cannot tell whether they ran or were deleted.
        warn_if_any(
            self.count_of(UndeleteResult::Forgotten) - self.forgotten_with_open_work,
            "tasks that finished or were deleted too long ago to tell",
            "--include-forgotten brings them back",
        );
        warn_if_any(
            self.forgotten_with_open_work,
            "forgotten tasks with unfinished runs or open failures",
            "an import of their lines without --undelete brings them back",
        );

        // A delete by id is usually deliberate. For example, a shop deletes an order's timeout when the order is paid.
        warn_if_any(
            self.counts.get(DELETED_BY_ID).copied().unwrap_or(0),
            "tasks that were deleted by their id, as a payment does",
            "--include-deleted-by-id brings them back, and --only-bulk leaves them deleted",
        );
    }
}

/// Whether the node has left a task deleted that the user probably wanted back. That fails the command.
fn is_failure(result: UndeleteResult) -> bool {
    // `Changed`: the task was edited after the export. `Forgotten`: the cluster's record of the task has expired.
    // `Unknown`: the node has sent a result that this program does not know.
    matches!(
        result,
        UndeleteResult::Changed | UndeleteResult::Forgotten | UndeleteResult::Unknown
    )
}

/// Prints a warning about `count` things that `subject` describes, unless there are none.
fn warn_if_any(count: u64, subject: &str, advice: &str) {
    if count > 0 {
        complain(&format!("warning: {subject}: {count}; {advice}"));
    }
}

/// Prints one row of the report. The columns have fixed widths, so that millions of rows can be printed without
/// buffering.
fn print_row([deleted_at, by, result, next, in_doubt, task]: [&str; 6]) -> anyhow::Result<()> {
    Ok(crate::print(&format!(
        "{deleted_at:24}  {by:4}  {result:13}  {next:24}  {in_doubt:8}  {task}\n"
    ))?)
}

/// Prints the report's row for the task `name`, from the node's `response` to the request to revive it.
/// `result_label` is a word such as "revived".
fn print_task(name: &str, result_label: &str, response: &Undeleted) -> anyhow::Result<()> {
    let time_or_dash = |at: Option<Timestamp>| at.map_or_else(|| "-".to_owned(), |at| at.to_string());
    let deleted_at = time_or_dash(response.deleted_at);
    let delete_method = match response.deleted_at {
        // The cluster has no record of a delete, for example because that record has expired.
        None => "-",
        Some(_) if response.bulk => "bulk",
        Some(_) => "id",
    };
    let next_run = if response.paused {
        "paused".to_owned()
    } else {
        time_or_dash(response.next_due_at)
    };
    let possibly_sent_run_count = response.in_doubt.to_string();

    print_row([
        &deleted_at,
        delete_method,
        result_label,
        &next_run,
        &possibly_sent_run_count,
        name,
    ])
}
