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
    /// Like [`for_each`], but prints a separator between tasks, for commands that print several lines per task.
    pub(super) async fn print(
        &self,
        api: &Api,
        show: Show,
        command: impl AsyncFn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let prints_curl_commands = api.only_prints();
        let separator = match show.form() {
            _ if prints_curl_commands => "",
            Form::Table | Form::Wide => "\n",
            Form::Yaml => "---\n",
            Form::Json | Form::Id => "",
        };

        // A task that fails prints nothing, so no separator follows it.
        let mut needs_separator = false;
        let print_task = async |id: &str| {
            if needs_separator {
                needs_separator = false;
                print(separator)?;
            }
            command(id).await?;
            needs_separator = true;
            Ok(())
        };
        for_each(&self.ids, print_task).await
    }
}

/// Runs `command` for every id, even after a failure. The error has the exit code of the worst failure.
pub(super) async fn for_each(
    ids: &[String],
    mut command: impl AsyncFnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut run_checked = async |id: &str| command(validate_task_id(id)?).await;
    if let [id] = ids {
        return run_checked(id).await;
    }

    let mut exits = Vec::new();
    for id in ids {
        // With `--curl`, a request is printed instead of sent. That ends in an error, but is no failure.
        if let Err(error) = run_checked(id).await
            && !is_only_printed(&error)
        {
            exits.push(Exit::of_error(&error));
            report(&error.context(id.clone()));
        }
    }

    let Some(worst) = exits.iter().copied().max_by_key(|exit| severity(*exit)) else {
        return Ok(());
    };

    let mut error = CliError::new(worst, format!("{} of {} tasks failed", exits.len(), ids.len()));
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
