//! `xcron task backfill`: runs a task again for the scheduled times of a past range.

use std::time::Duration;

use crate::complain;
use crate::exit::{Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::checked;
use crate::task::schedule::in_zone_of;
use xcron_types::periods::{BackfillRange, DateOrTime};

/// How long to wait when the task's queue of runs is full.
const BUSY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Backfill {
    /// Task id
    id: String,
    /// Start of the range, inclusive: 2026-01-01T08:00:00Z, or a date or time in the task's zone
    #[arg(long, value_name = "DATE|TIME")]
    from: String,
    /// End of the range, exclusive
    #[arg(long, value_name = "DATE|TIME")]
    to: String,
    /// Only say what would run
    #[arg(long)]
    dry_run: bool,
}

impl Backfill {
    /// Repeats the request until the whole range is queued: the server takes a limited number of runs at a time.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let (id, mut runs) = (checked(&self.id)?, 0);
        let bound = async |flag: &str, text: &str| {
            if let Ok(bound) = text.parse() {
                return anyhow::Ok(bound);
            }
            let local = text.parse().map_err(|why| usage(format!("{flag} {text:?} {why}")))?;
            Ok(DateOrTime::Time(
                in_zone_of(api, Some(id), Some(local)).await?.unwrap_or_default(),
            ))
        };
        let (mut from, to) = (bound("--from", &self.from).await?, bound("--to", &self.to).await?);
        if api.refuse_curl().is_ok()
            && let (DateOrTime::Time(from), DateOrTime::Time(to)) = (from, to)
            && let Ok(task) = api.lookup().tasks().get(id).await
            && task.definition.period.is_none()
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
            let request = api.sdk().backfill_range(id, &BackfillRange { from, to });
            let response = if self.dry_run {
                request.param("dry_run", true)
            } else {
                request
            }
            .send()
            .await;
            let response = match response.map_err(anyhow::Error::from) {
                Ok(response) => response,
                Err(error) if Exit::of_error(&error) == Exit::Throttled => {
                    tokio::time::sleep(BUSY_DELAY).await;
                    continue;
                }
                Err(error) if runs > 0 && !self.dry_run => {
                    let DateOrTime::Time(from) = from else {
                        return Err(error);
                    };
                    return Err(error.context(format!("queued only the {runs} runs before {from}")));
                }
                Err(error) => return Err(error),
            };
            runs += response.value.fires;
            let Some(next) = response.value.next_from else {
                let periods = response
                    .value
                    .fields
                    .periods
                    .filter(|labels| !labels.is_empty())
                    .map_or(String::new(), |labels| format!(" for {}", labels.join(", ")));
                let message = if self.dry_run {
                    format!("dry run: {runs} runs would be queued{periods}")
                } else {
                    format!("{runs} runs queued{periods}: 'xcron task history {id}' shows their outcomes")
                };
                crate::task::written::report_notes(&response.body);
                return show.done(id, &response.body, &message);
            };
            from = DateOrTime::Time(next);
        }
    }
}
