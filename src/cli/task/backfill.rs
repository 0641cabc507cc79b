//! `xcron task backfill`: runs a task again for the scheduled times of a past range.

use std::ops::Range;
use std::time::Duration;

use crate::complain;
use crate::exit::{Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::validate_task_id;
use crate::task::schedule::in_zone_of;
use crate::task::written::report_notes;
use xcron_types::json::Timestamp;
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
    /// `xcron task backfill`: queues a run for each of the task's due times in a past range. Repeats the request until
    /// the whole range is queued, because the server takes a limited number of runs at a time.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut from = parse_bound(api, id, "--from", &self.from).await?;
        let to = parse_bound(api, id, "--to", &self.to).await?;
        let prints_curl_commands = api.only_prints();
        if !prints_curl_commands && let (DateOrTime::Time(from), DateOrTime::Time(to)) = (from, to) {
            warn_of_repeated_run(api, id, from..to).await;
        }

        let mut queued = 0;
        let last_response = loop {
            let mut request = api.sdk().backfill_range(id, &BackfillRange { from, to });
            if self.dry_run {
                request = request.param("dry_run", true);
            }

            let response = match request.send().await.map_err(anyhow::Error::from) {
                Ok(response) => response,
                Err(error) if Exit::of_error(&error) == Exit::Throttled => {
                    // The task's queue may be full, so let it drain.
                    tokio::time::sleep(BUSY_DELAY).await;
                    continue;
                }
                Err(error) => {
                    if queued > 0
                        && !self.dry_run
                        && let DateOrTime::Time(from) = from
                    {
                        return Err(error.context(format!("queued only the {queued} runs before {from}")));
                    }
                    return Err(error);
                }
            };

            queued += response.value.fires;
            match response.value.next_from {
                Some(next_from) => from = DateOrTime::Time(next_from),
                None => break response,
            }
        };

        // For a task that processes days, weeks or months, the response names them, as in `2027-03-02`.
        let period_labels = &last_response.value.fields.periods;
        let periods = match period_labels {
            Some(labels) if !labels.is_empty() => format!(" for {}", labels.join(", ")),
            _ => String::new(),
        };
        let message = if self.dry_run {
            format!("dry run: {queued} runs would be queued{periods}")
        } else {
            format!("{queued} runs queued{periods}: 'xcron task history {id}' shows their outcomes")
        };

        report_notes(&last_response.body);
        show.done(id, &last_response.body, &message)
    }
}

/// Parses one end of the range. A time without an offset is in the zone of task `id`.
async fn parse_bound(api: &Api, id: &str, flag: &str, text: &str) -> anyhow::Result<DateOrTime> {
    if let Ok(bound) = text.parse() {
        return Ok(bound);
    }

    let local_time = text
        .parse()
        .map_err(|reason| usage(format!("{flag} {text:?} {reason}")))?;
    let time = in_zone_of(api, Some(id), Some(local_time)).await?;
    Ok(DateOrTime::Time(time.unwrap_or_default()))
}

/// Warns if the backfill repeats a run that is still in progress.
async fn warn_of_repeated_run(api: &Api, id: &str, range: Range<Timestamp>) {
    let Ok(task) = api.lookup().tasks().get(id).await else {
        return;
    };
    // A backfill leaves out a period that is in progress.
    if task.definition.period.is_some() {
        return;
    }

    let running = task.running.iter().map(|run| run.due_at);
    let retrying = task.retrying.iter().map(|run| run.due_at);
    let queued = task.queued.iter().map(|run| run.due_at);
    let due_times = running.chain(retrying).chain(queued);

    if let Some(due) = due_times.filter(|due| range.contains(due)).min() {
        complain(&format!(
            "warning: the run due at {due} is still in progress, and this repeats it; 'xcron task cancel-run' stops either"
        ));
    }
}
