//! The flags that define a task, for `xcron task create` and `update`.
//!
//! A new field needs a flag here and a line in [`DefinitionFlags::patch`]; both commands get it from there.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::ValueEnum;

use crate::exit::usage;
use crate::online::Api;
use crate::output::words::api_word;
use crate::task::body;
use crate::task::periods::PeriodFlags;
use crate::task::schedule::{ScheduleFlags, fixed_hour, keep_stored_ends};
use xcron_types::json::{Duration, Patch, RawJson, is_default, parse};
use xcron_types::v1::{
    BatchingPatch, CallbackPatch, Capture, CompletionPatch, Delivery, HistoryPatch, Method, MisfirePatch,
    MisfirePolicy, NotifyOn, OnResultPatch, Overlap, RetryPreset, Schedule, SchedulePatch, SuccessIfPatch, TaskPatch,
    TaskSpec,
};

#[derive(Debug, clap::Args)]
pub(super) struct DefinitionFlags {
    /// Retry policy: `persistent` (any number of attempts), `patient` (for a day), `quick` (for seconds) or `none` [default: for three days]
    #[arg(long, value_name = "PRESET")]
    retry: Option<RetryPreset>,
    /// Report a run as overdue if it is unfinished this long after its due time [default: 15m, unless it is making progress]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    overdue_after: Option<Duration>,
    /// Display name
    #[arg(long)]
    name: Option<String>,
    /// Label to filter by, such as team=billing; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
    /// Share callback limits with the tasks of this flow instead of those with the same target
    #[arg(long, value_name = "NAME")]
    flow: Option<String>,
    /// What to do when a run is due while the previous one is in progress: `allow`, `skip` or `queue_one`
    #[arg(long, value_name = "POLICY", value_parser = policy::<Overlap>)]
    overlap: Option<Overlap>,
    /// Which due times count: `all`, only the `latest`, or `skip` to start none late [default: `all` with {{due}}, else `latest`]
    #[arg(long, value_name = "POLICY", value_parser = policy::<MisfirePolicy>)]
    misfire: Option<MisfirePolicy>,
    /// For work that is better not done than late: make no attempt later than this after the due time
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    grace: Option<Duration>,
    /// How long to keep the outcomes of runs, and a finished task with them, such as 90d
    #[arg(long, value_name = "DURATION")]
    history: Option<Duration>,
    /// Deliver each callback at most once: never retry one whose outcome is unknown
    #[arg(long)]
    at_most_once: bool,
    #[command(flatten, next_help_heading = "Schedule options")]
    schedule: ScheduleFlags,
    #[command(flatten, next_help_heading = "Callback options")]
    callback: CallbackFlags,
    #[command(flatten, next_help_heading = "Period options")]
    period: PeriodFlags,
}

#[derive(Debug, clap::Args)]
struct CallbackFlags {
    /// Callback URL
    #[arg(long = "to", value_name = "URL")]
    url: Option<String>,
    /// JSON body of the callback; @FILE reads it from a file, and @- from standard input
    #[arg(long, value_name = "JSON|@FILE")]
    body: Option<String>,
    /// Replace placeholders such as {{due-1d:%Y-%m-%d}} in the URL, the headers and the body [default: true for a recurring task]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    template: Option<bool>,
    /// HTTP method of the callback: POST, PUT, PATCH, DELETE, GET or HEAD
    #[arg(long, value_parser = |method: &str| method.to_uppercase().parse::<Method>())]
    method: Option<Method>,
    /// Callback header, such as 'x-api-key: secret'; can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// Callback header whose value is hidden in responses, or the name of a header to hide; can be repeated
    #[arg(long = "secret-header", value_name = "NAME[: VALUE]")]
    secret_headers: Vec<String>,
    /// Time limit of each attempt, up to 10m [default: 5m]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<Duration>,
    /// Count a response as success only if its JSON body has one of these values, such as '/code=0,200'
    #[arg(long, value_name = "POINTER=VALUES", value_parser = success_if)]
    success_if: Option<SuccessIfPatch>,
    /// Which attempts keep their response in the history: `failures`, `always` or `never`
    #[arg(long, value_name = "WHEN")]
    capture: Option<Capture>,
    /// Make each run a long job that responds with 202, and must report its result within this time, such as 2h
    #[arg(long, value_name = "DURATION")]
    job_timeout: Option<Duration>,
    /// Fail a long job that sends no report for this long [default: 1m with the worker or an SDK]
    #[arg(long, value_name = "DURATION")]
    job_heartbeat: Option<Duration>,
    /// Retry a long job that was accepted and has failed
    #[arg(long)]
    job_rerun: bool,
    /// Send up to this many runs that are due together in one request, as a JSON array (at most 1000, the default)
    #[arg(long, value_name = "RUNS", num_args = 0..=1, default_missing_value = "1000")]
    batch: Option<u32>,
    /// Sign callbacks with this named secret, in place of their target's (see 'xcron secret')
    #[arg(long, value_name = "NAME")]
    sign_with: Option<String>,
    /// URL to notify of the outcome of each run
    #[arg(long, value_name = "URL")]
    on_result: Option<String>,
    /// Comma-separated outcomes to notify of: `succeeded`, `failed`, `skipped`
    #[arg(long, value_name = "OUTCOMES", value_delimiter = ',', value_parser = api_word::<NotifyOn>)]
    on_result_when: Vec<NotifyOn>,
}

/// The options that `--reset` accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Reset {
    Flow,
    Name,
    Label,
    Retry,
    Overlap,
    Misfire,
    History,
    OnResult,
    SignWith,
    Timeout,
    Header,
    SuccessIf,
    Capture,
    Job,
    JobHeartbeat,
    JobRerun,
    Batch,
    Template,
    Calendar,
    Any,
    Period,
    Needs,
    OverdueAfter,
    Jitter,
    Exclude,
    Until,
}

impl Reset {
    /// Resets the field if this option is in `resets`, and otherwise sets it to `value`, if there is one.
    fn or<T>(self, resets: &[Self], value: Option<T>) -> anyhow::Result<Patch<T>> {
        match (resets.contains(&self), value) {
            (false, value) => Ok(Patch::or_keep(value)),
            (true, None) => Ok(Patch::Reset),
            (true, Some(_)) => {
                let value = self.to_possible_value().unwrap_or_default();
                let any = if self == Self::Job { "-*" } else { "" };
                Err(usage(format!(
                    "--reset {0} cannot be used with --{0}{any}",
                    value.get_name()
                )))
            }
        }
    }
}

impl DefinitionFlags {
    /// The definition that `task create` sends. Where the flags can be read in two ways, a create that repeats the
    /// stored task `id` is read as that task.
    pub(super) async fn definition_for(self, api: &Api, id: Option<&str>) -> anyhow::Result<TaskSpec> {
        let date_ranges = self.schedule.date_ranges();
        let mut task = self.definition()?;
        let ambiguous = fixed_hour::ambiguous_expression(&task.schedule);

        let mut stored = None;
        if let Some(id) = id
            && (ambiguous.is_some() || !date_ranges.is_empty())
        {
            stored = stored_schedule(api, id).await?;
        }

        if let Some(expression) = ambiguous
            && !stored.as_ref().is_some_and(fixed_hour::has_expression_in_utc)
        {
            return Err(fixed_hour::refusal(expression));
        }
        if let Some(stored) = &stored {
            keep_stored_ends(&mut task.schedule, &date_ranges, stored);
        }
        Ok(task)
    }

    /// The definition of a new task: the patch, applied to nothing.
    pub(super) fn definition(self) -> anyhow::Result<TaskSpec> {
        let patch = serde_json::to_vec(&self.patch(&[])?)?;
        parse(&patch).map_err(|invalid| usage(invalid.message))
    }

    /// The given flags as a merge patch.
    pub(super) fn patch(self, resets: &[Reset]) -> anyhow::Result<TaskPatch> {
        let labels = pairs(&self.labels, '=', "--label", "name=value")?;

        let mut misfire = MisfirePatch::default();
        misfire.policy = Patch::or_keep(self.misfire);
        misfire.grace = Patch::or_keep(self.grace);

        let mut history = HistoryPatch::default();
        history.max_age = Patch::or_keep(self.history);

        let flags = self.schedule.schedule().unwrap_or_default();
        let mut schedule = SchedulePatch::from(flags.clone());
        schedule.calendar = Reset::Calendar.or(resets, flags.calendar.map(Into::into))?;
        schedule.jitter = Reset::Jitter.or(resets, flags.jitter)?;
        schedule.exclude = Reset::Exclude.or(resets, flags.exclude)?;
        schedule.end_at = Reset::Until.or(resets, flags.end_at)?;

        let mut patch = TaskPatch::default();
        patch.schedule = Patch::or_keep(given(schedule));
        patch.callback = Patch::or_keep(given(self.callback.patch(resets)?));
        patch.name = Reset::Name.or(resets, self.name)?;
        patch.labels = Reset::Label.or(resets, given(labels))?;
        patch.misfire = Reset::Misfire.or(resets, given(misfire))?;
        patch.overlap = Reset::Overlap.or(resets, self.overlap)?;
        patch.retry = Reset::Retry.or(resets, self.retry.map(Into::into))?;
        patch.delivery = Patch::or_keep(self.at_most_once.then_some(Delivery::AtMostOnce));
        patch.flow = Reset::Flow.or(resets, self.flow)?;
        patch.history = Reset::History.or(resets, given(history))?;
        patch.period = Reset::Period.or(resets, given(self.period.period()))?;
        patch.needs = Reset::Needs.or(resets, given(self.period.needs()))?;
        patch.overdue_after = Reset::OverdueAfter.or(resets, self.overdue_after)?;
        Ok(patch)
    }
}

impl CallbackFlags {
    fn patch(self, resets: &[Reset]) -> anyhow::Result<CallbackPatch> {
        let name = |header: &String| header.split(':').next().unwrap_or_default().trim().to_owned();
        let with_values = self.secret_headers.iter().filter(|header| header.contains(':'));
        let headers = pairs(self.headers.iter().chain(with_values), ':', "--header", "'name: value'")?;

        let mut on_result = OnResultPatch::default();
        on_result.url = Patch::or_keep(self.on_result);
        on_result.when = Patch::or_keep(given(self.on_result_when));

        let mut completion = CompletionPatch::default();
        completion.timeout = Patch::or_keep(self.job_timeout);
        completion.heartbeat = Reset::JobHeartbeat.or(resets, self.job_heartbeat)?;
        completion.rerun = Reset::JobRerun.or(resets, self.job_rerun.then_some(true))?;

        let mut batch = BatchingPatch::default();
        batch.max = Patch::or_keep(self.batch);

        let mut patch = CallbackPatch::default();
        patch.url = Patch::or_keep(self.url);
        patch.method = Patch::or_keep(self.method);
        patch.headers = Reset::Header.or(resets, given(headers))?;
        patch.secret_headers = Patch::or_keep(given(self.secret_headers.iter().map(name).collect()));
        patch.body = Patch::or_keep(self.body.as_deref().map(body::read).transpose()?);
        patch.template = Reset::Template.or(resets, self.template)?;
        patch.timeout = Reset::Timeout.or(resets, self.timeout)?;
        patch.success_if = Reset::SuccessIf.or(resets, self.success_if)?;
        patch.capture = Reset::Capture.or(resets, self.capture)?;
        patch.completion = Reset::Job.or(resets, given(completion))?;
        patch.batch = Reset::Batch.or(resets, given(batch))?;
        patch.sign_with = Reset::SignWith.or(resets, self.sign_with)?;
        patch.on_result = Reset::OnResult.or(resets, given(on_result))?;
        Ok(patch)
    }
}

/// The schedule of the task `id`. `None` if there is no such task, or if the token may not read it.
async fn stored_schedule(api: &Api, id: &str) -> anyhow::Result<Option<Schedule>> {
    match api.auxiliary_client().tasks().get(id).await {
        Ok(task) => Ok(Some(task.definition.schedule)),
        Err(error) if error.problem().is_some_and(|problem| problem.status < 500) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// `None` for a list, map or patch that no flag has filled.
fn given<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}

/// Accepts `queue-one` for `queue_one`.
fn policy<T: FromStr>(name: &str) -> Result<T, T::Err> {
    name.replace('-', "_").parse()
}

/// Reads `/code=0,200`. A value that is not JSON is a string, so `/status=ok` needs no quotes.
fn success_if(text: &str) -> Result<SuccessIfPatch, &'static str> {
    let split = text.split_once('=').filter(|(_, values)| !values.trim().is_empty());
    let (pointer, values) = split.ok_or("must have the form POINTER=VALUES, such as /code=0,200")?;
    let value = |text: &str| {
        text.parse()
            .unwrap_or_else(|_| serde_json::Value::from(text.trim()).into())
    };
    // As a whole first, because a quoted string may contain a comma.
    let values: Vec<RawJson> =
        serde_json::from_str(&format!("[{values}]")).unwrap_or_else(|_| values.split(',').map(value).collect());

    let mut patch = SuccessIfPatch::default();
    patch.pointer = pointer.to_owned().into();
    patch.values = values.into();
    Ok(patch)
}

/// Splits each argument into a name and a value.
fn pairs<'a>(
    arguments: impl IntoIterator<Item = &'a String>,
    separator: char,
    flag: &str,
    form: &str,
) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    let pair = |argument: &String| match argument.split_once(separator) {
        Some((name, value)) => Ok((name.trim().to_owned(), Some(value.trim().to_owned()))),
        None => Err(usage(format!("{flag} {argument:?} must have the form {form}"))),
    };
    arguments.into_iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_success_if_are_json_or_bare_strings() {
        for (flag, json) in [
            ("/code=0,200", r#"{"pointer":"/code","in":[0,200]}"#),
            ("/status=ok, 0,true", r#"{"pointer":"/status","in":["ok",0,true]}"#),
            (r#"/a="200","x,y=z""#, r#"{"pointer":"/a","in":["200","x,y=z"]}"#),
            ("=null", r#"{"pointer":"","in":[null]}"#),
        ] {
            let patch = success_if(flag).expect(flag);
            assert_eq!(serde_json::to_string(&patch).expect("it encodes"), json);
        }
        assert!(success_if("/code").is_err() && success_if("/code=").is_err());
    }
}
