//! `xcron task backfill`: runs a task again for the scheduled times of a past period.

use std::time::Duration;

use crate::complain;
use crate::exit::Exit;
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::checked;
use xcron_types::json::Timestamp;
use xcron_types::tasks::BackfillRequest;

/// How long to wait when the task's queue of runs is full.
const BUSY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Backfill {
    /// Task id
    id: String,
    /// Start of the period, inclusive, such as 2026-01-01T08:00:00Z
    #[arg(long, value_name = "TIMESTAMP")]
    from: Timestamp,
    /// End of the period, exclusive
    #[arg(long, value_name = "TIMESTAMP")]
    to: Timestamp,
}

impl Backfill {
    /// Repeats the request until the whole period is queued: the server takes a limited number of runs at a time.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let (id, mut from, to, mut runs) = (checked(&self.id)?, self.from, self.to, 0);
        if api.refuse_curl().is_ok()
            && let Ok(task) = api.lookup().get_task(id).await
        {
            let open = (task.running.iter().map(|run| run.due_at))
                .chain(task.retrying.iter().map(|run| run.due_at))
                .chain(task.queued.iter().map(|run| run.due_at));
            if let Some(due) = open.filter(|due| (from..to).contains(due)).min() {
                complain(&format!(
                    "warning: the run due at {due} is still in progress, and this repeats it; 'xcron task cancel-run' stops either"
                ));
            }
        }
        loop {
            let response = api.sdk().backfill(id, &BackfillRequest { from, to }).send().await;
            let response = match response.map_err(anyhow::Error::from) {
                Ok(response) => response,
                Err(error) if Exit::of_error(&error) == Exit::Throttled => {
                    tokio::time::sleep(BUSY_DELAY).await;
                    continue;
                }
                Err(error) if runs > 0 => {
                    return Err(error.context(format!("queued only the {runs} runs before {from}")));
                }
                Err(error) => return Err(error),
            };
            runs += response.value.fires;
            let Some(next) = response.value.next_from else {
                let message = format!("{runs} runs queued: 'xcron task history {id}' shows their outcomes");
                return show.done(id, &response.body, &message);
            };
            from = next;
        }
    }
}
