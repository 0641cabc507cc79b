//! Runs a command for one or several task ids.

use crate::exit::{CliError, Exit, usage};
use crate::online::{Api, is_only_printed};
use crate::output::{Form, Show};
use crate::{print, report};

#[derive(Debug, clap::Args)]
pub(super) struct Ids {
    /// Task ids
    #[arg(value_name = "ID", required = true)]
    pub(super) ids: Vec<String>,
}

impl Ids {
    /// Runs `command` for every id, even after a failure, and prints a separator between the outputs of two tasks.
    pub(super) async fn print(
        &self,
        api: &Api,
        show: Show,
        command: impl AsyncFn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let separator = separator_between_tasks(api, show);

        // Print a separator only after a success, because a task that fails prints no output. If B fails among A, B
        // and C, the result is: A's output, one separator, C's output.
        let mut has_previous_task_succeeded = false;
        let print_task = async |id: &str| {
            let leading_separator = has_previous_task_succeeded.then_some(separator);
            let result = print_one_task(id, leading_separator, &command).await;
            has_previous_task_succeeded = result.is_ok();
            result
        };
        for_each(&self.ids, print_task).await
    }
}

/// Prints `leading_separator`, if there is one, and then runs `command` for the task `id`.
async fn print_one_task(
    id: &str,
    leading_separator: Option<&str>,
    command: &impl AsyncFn(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if let Some(separator) = leading_separator {
        print(separator)?;
    }
    command(id).await
}

/// The text between the outputs of two tasks. Formats that print one line for each task need none.
fn separator_between_tasks(api: &Api, show: Show) -> &'static str {
    // With `--curl`, the output is a list of curl commands.
    if api.prints_curl_commands() {
        return "";
    }

    match show.form() {
        Form::Table | Form::Wide => "\n",
        Form::Yaml => "---\n",
        Form::Json | Form::Id => "",
    }
}

/// Runs `command` for every id, even after a failure.
///
/// With one id, its error is returned as it is. With several, each error is printed, and a summary is returned.
pub(super) async fn for_each(
    ids: &[String],
    mut command: impl AsyncFnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut validate_and_run = async |id: &str| command(validate_task_id(id)?).await;
    if let [id] = ids {
        return validate_and_run(id).await;
    }

    let mut exit_codes = Vec::new();
    for id in ids {
        // With `--curl`, the client prints the request and returns an error instead of sending it. That is no failure.
        if let Err(error) = validate_and_run(id).await
            && !is_only_printed(&error)
        {
            exit_codes.push(Exit::of_error(&error));
            let _ = report(&error.context(id.clone()));
        }
    }

    summarise_failures(&exit_codes, ids.len())
}

/// Fails if any of `task_count` tasks has failed. `exit_codes` has the code of each failure, and the error gets the
/// worst of them.
fn summarise_failures(exit_codes: &[Exit], task_count: usize) -> anyhow::Result<()> {
    let Some(worst) = exit_codes.iter().copied().max_by_key(|exit| severity(*exit)) else {
        return Ok(());
    };

    let mut error = CliError::new(worst, format!("{} of {task_count} tasks failed", exit_codes.len()));
    if worst == Exit::Unavailable {
        // Advise against repeating the whole command: it would use new idempotency keys, and so run the tasks that
        // succeeded a second time.
        error = error.next("repeat the command for each failed id separately");
    }
    Err(error.into())
}

/// Ranks exit codes; a higher number is worse. `Unavailable` ranks highest, because the request's result may be
/// unknown. A missing task (exit code 3) ranks lowest, so that a script that tolerates missing tasks overlooks no other
/// failure.
fn severity(exit: Exit) -> u8 {
    match exit {
        Exit::NotFound => 0,
        Exit::Conflict => 1,
        Exit::Usage => 2,
        Exit::Throttled => 3,
        Exit::Unauthorised => 4,
        Exit::Failed => 5,
        Exit::Unavailable => 6,
    }
}

/// Refuses a string that cannot be a task id, before any request is sent.
pub(super) fn validate_task_id(id: &str) -> anyhow::Result<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if id.is_empty() || !id.bytes().all(is_allowed) {
        let allowed = "ids contain only letters, digits and . _ : -";
        return Err(usage(format!("invalid task id {id:?}: {allowed}")));
    }
    Ok(id)
}
