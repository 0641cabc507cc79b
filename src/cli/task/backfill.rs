//! `xcron task backfill`: runs a task again for the scheduled times of a past range.

use std::time::Duration;

use crate::complain;
use crate::exit::{Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::validate_task_id;
use crate::task::schedule::{in_zone_of, zone};
use crate::task::written::report_notes;
use xcron_client::Response;
use xcron_schedule::{Day, LocalClock};
use xcron_types::json::Timestamp;
use xcron_types::tasks::{BackfillRequest, BackfillResponse, DateOrTime};
use xcron_types::v1::Schedule;

/// How long to wait when the task's queue of runs is full.
const BUSY_DELAY: Duration = Duration::from_secs(1);
const DAY_MS: u64 = 86_400_000;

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

type RangeResponse = Response<BackfillResponse>;

/// The result of queuing a whole range, which can take several requests.
struct QueuedRange {
    /// The number of runs that all the requests have queued.
    queued: usize,
    last_response: RangeResponse,
}

impl Backfill {
    /// `xcron task backfill`: queues a run for each of the task's due times in a past range.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        // Parsing may need a request, because a time without an offset is in the task's time zone.
        let from = parse_bound(api, id, "--from", &self.from).await?;
        let to = parse_bound(api, id, "--to", &self.to).await?;
        let range = BackfillRequest::new(from, to);

        // With `--curl` the request is only printed, so no warning is needed.
        if !api.prints_curl_commands() {
            warn_if_run_in_range_is_in_progress(api, id, range).await;
        }

        let QueuedRange { queued, last_response } = self.queue_whole_range(api, id, range).await?;
        let message = self.summary(id, queued, &last_response);
        report_notes(&last_response.body);
        show.done(id, &last_response.body, &message)
    }

    /// Tells the user how many runs of the task `id` were queued, as in "2 runs queued for 2027-03-02, 2027-03-03".
    fn summary(&self, id: &str, queued: usize, response: &RangeResponse) -> String {
        // For a task that processes days, weeks or months, the response names them.
        let periods = match &response.value.periods {
            Some(labels) if !labels.is_empty() => format!(" for {}", labels.join(", ")),
            _ => String::new(),
        };

        if self.dry_run {
            format!("dry run: {queued} runs would be queued{periods}")
        } else {
            format!("{queued} runs queued{periods}: 'xcron task history {id}' shows their outcomes")
        }
    }

    /// Queues all the runs of `range`. The server takes a limited number at a time, and each response says where the
    /// next request must start.
    async fn queue_whole_range(&self, api: &Api, id: &str, mut range: BackfillRequest) -> anyhow::Result<QueuedRange> {
        let mut queued = 0;
        loop {
            let result = self.send_until_accepted(api, id, &range).await;
            let response = result.map_err(|error| self.with_progress(error, queued, range.from))?;
            queued += response.value.fires;

            let Some(next_from) = response.value.next_from else {
                return Ok(QueuedRange {
                    queued,
                    last_response: response,
                });
            };
            range.from = DateOrTime::Time(next_from);
        }
    }

    /// Sends one backfill request, and repeats it for as long as the server throttles it.
    async fn send_until_accepted(&self, api: &Api, id: &str, range: &BackfillRequest) -> anyhow::Result<RangeResponse> {
        loop {
            let mut request = api.sdk().backfill(id, range);
            if self.dry_run {
                request = request.param("dry_run", true);
            }

            match request.send().await.map_err(anyhow::Error::from) {
                // The task's queue may be full, so let it drain.
                Err(error) if Exit::of_error(&error) == Exit::Throttled => tokio::time::sleep(BUSY_DELAY).await,
                result => return result,
            }
        }
    }

    /// Adds to `error` how far the backfill got, if earlier requests have queued runs. `from` is where it stopped.
    fn with_progress(&self, error: anyhow::Error, queued: usize, from: DateOrTime) -> anyhow::Error {
        if queued > 0
            && !self.dry_run
            && let DateOrTime::Time(from) = from
        {
            return error.context(format!("queued only the {queued} runs before {from}"));
        }
        error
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

/// Warns if a run that is due within `range` is still in progress, because the backfill would do its work a second
/// time. Does nothing if the task cannot be read.
async fn warn_if_run_in_range_is_in_progress(api: &Api, id: &str, range: BackfillRequest) {
    let Ok(task) = api.auxiliary_client().tasks().get(id).await else {
        return;
    };
    // If the task processes one period per run, such as a day, the server itself skips the periods in progress.
    if task.definition.period.is_some() {
        return;
    }

    let schedule = &task.definition.schedule;
    // A date cannot be converted if this program does not know the schedule's time zone. Then skip the warning.
    let (Some(from), Some(to)) = (to_timestamp(range.from, schedule), to_timestamp(range.to, schedule)) else {
        return;
    };

    let running = task.running.iter().map(|run| run.due_at);
    let retrying = task.retrying.iter().map(|run| run.due_at);
    let queued = task.queued.iter().map(|run| run.due_at);
    let due_times = running.chain(retrying).chain(queued);

    if let Some(due) = due_times.filter(|due| (from..to).contains(due)).min() {
        complain(&format!(
            "warning: the run due at {due} is still in progress, and this repeats it; 'xcron task cancel-run' stops either"
        ));
    }
}

/// Converts one end of a range as the node does: a date means its midnight in the schedule's time zone. Returns `None`
/// if this program does not know that zone.
fn to_timestamp(bound: DateOrTime, schedule: &Schedule) -> Option<Timestamp> {
    let date = match bound {
        DateOrTime::Time(time) => return Some(time),
        DateOrTime::Date(date) => date,
    };

    let days_since_epoch = Day::of(date.0).0.max(0).unsigned_abs();
    let clock = LocalClock::new(zone(schedule).unwrap_or("UTC")).ok()?;
    Some(Timestamp::from_millis(clock.instant_ms(days_since_epoch * DAY_MS)))
}
