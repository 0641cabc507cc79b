//! `xcron task backfill`: runs the undone due times of a past range.

use std::time::Duration;

use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use crate::task::ids::validate_task_id;
use crate::task::schedule::in_zone_of;
use crate::task::written::report_notes;
use xcron_client::Response;
use xcron_core::features::periods::notes::join_labels;
use xcron_types::json::Timestamp;
use xcron_types::tasks::{BackfillRequest, BackfillResponse, DateOrTime};
use xcron_types::text::counted;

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
    /// Give every due time a new run and webhook-id, even if it is done
    #[arg(long)]
    again: bool,
    /// Only say what would run
    #[arg(long)]
    dry_run: bool,
}

type RangeResponse = Response<BackfillResponse>;

/// The totals of the requests for one range.
#[derive(Default)]
struct Totals {
    queued: usize,
    done: usize,
    in_doubt: usize,
    first_in_doubt: Option<Timestamp>,
}

impl Totals {
    fn add(&mut self, response: &BackfillResponse) {
        self.queued += response.fires;
        self.done += response.done;
        self.in_doubt += response.in_doubt.len();
        self.first_in_doubt = self.first_in_doubt.or(response.in_doubt.first().copied());
    }

    /// Fails if due times were left out whose work may be undone.
    fn require_no_doubt(&self) -> anyhow::Result<()> {
        let Some(first) = self.first_in_doubt else {
            return Ok(());
        };
        let count = counted(self.in_doubt as u64, "due time");
        let message = format!("left out {count} whose work may be done, beginning with {first}");
        let advice = "check that at the receiver; then backfill the undone times with --again";
        Err(CliError::new(Exit::Conflict, message).next(advice).into())
    }
}

impl Backfill {
    /// Queues the range. The node takes a limited number of due times in one request, and says where to continue.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        // Parsing may need a request, because a time without an offset is in the task's time zone.
        let from = parse_bound(api, id, "--from", &self.from).await?;
        let to = parse_bound(api, id, "--to", &self.to).await?;
        let mut range = BackfillRequest::new(from, to);
        range.again = self.again;

        let mut totals = Totals::default();
        let last_response = loop {
            let result = self.send_until_accepted(api, id, &range).await;
            let response = result.map_err(|error| self.with_progress(error, totals.queued, range.from))?;
            totals.add(&response.value);

            match response.value.next_from {
                Some(next_from) => range.from = DateOrTime::Time(next_from),
                None => break response,
            }
        };

        report_notes(&last_response.body);
        show.done(id, &last_response.body, &self.summary(id, &totals, &last_response))?;
        totals.require_no_doubt()
    }

    /// Tells the user how many runs of the task `id` were queued, as in "2 runs queued for 2027-03-02, 2027-03-03".
    fn summary(&self, id: &str, totals: &Totals, response: &RangeResponse) -> String {
        // For a task that processes days, weeks or months, the response names them.
        let details = match &response.value.periods {
            Some(labels) if !labels.is_empty() => format!(" for {}", join_labels(labels)),
            _ if totals.done > 0 => format!(", and {} left out as done or under way", totals.done),
            _ => String::new(),
        };

        let queued = counted(totals.queued as u64, "run");
        if self.dry_run {
            format!("dry run: {queued} would be queued{details}")
        } else {
            format!("{queued} queued{details}: 'xcron task history {id}' shows their outcomes")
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
