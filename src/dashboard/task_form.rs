//! The fields of the form that creates or edits a task. Each setting in a task's definition has one field.

use crate::form::{CUSTOM, Field, Form, Kind, Section};
use crate::visit::Visit;
use xcron_types::v1::Schedule;

const RECURRING: &str = "cron every any";
const RECURRING_OR_FIXED_DELAY: &str = "cron every any fixed_delay";
const BY_CRON: &str = "cron any";

/// Builds the empty task form. `calendars` are the calendar names to offer.
pub(crate) fn form(v: &Visit, calendars: &[&str], is_new: bool) -> Form {
    let mut task_fields = vec![Field::new("name", "name", Kind::Text, v.t("Name"))];
    let mut other_fields = organization(v);
    if is_new {
        task_fields.push(Field::new("id", "id", Kind::Text, v.t("ID")).help(v.t("Generated if you leave it empty.")));
        other_fields.push(Field::new(
            "paused",
            "paused",
            Kind::Flag,
            v.t("Create the task paused"),
        ));
    }

    Form(vec![
        Section::new(v.t("Task"), task_fields),
        Section::new(v.t("Schedule"), schedule(v, calendars)),
        Section::new(v.t("Callback"), callback(v)),
        Section::optional(v.t("Schedule options"), schedule_options(v)),
        Section::optional(v.t("Periods and dependencies"), periods(v)),
        Section::optional(v.t("Request options"), request_options(v)),
        Section::optional(v.t("Responses"), responses(v)),
        Section::optional(v.t("Retries"), retries(v)),
        Section::optional(v.t("Long job"), long_job(v)),
        Section::optional(v.t("Labels and more"), other_fields),
    ])
}

/// The first `{{…}}` in the form that the receiver would get as it is. A misspelled placeholder counts too, because the
/// API checks placeholders only where it replaces them.
pub(crate) fn unfilled_placeholder(form: &Form) -> Option<&str> {
    let literal_fields: &[&str] = if form.get("template").is_empty() {
        &["url", "headers", "body", "body_text", "result_url"]
    } else {
        &["result_url"]
    };

    literal_fields.iter().find_map(|name| {
        let text = form.get(name);
        let from_start = &text[text.find("{{")?..];
        Some(&from_start[..from_start.find("}}")? + 2])
    })
}

/// The value of the form's schedule type selector, `kind`, for this schedule.
pub(crate) fn kind_of(schedule: &Schedule) -> &'static str {
    if schedule.cron.is_some() {
        "cron"
    } else if schedule.at.is_some() {
        "at"
    } else if schedule.after.is_some() {
        "after"
    } else if schedule.fixed_delay == Some(true) {
        "fixed_delay"
    } else if schedule.every.is_some() {
        "every"
    } else if schedule.any.is_some() {
        "any"
    } else {
        "manual"
    }
}

/// The fields that say when a task runs. The selected type decides which of the others are shown.
fn schedule(v: &Visit, calendars: &[&str]) -> Vec<Field> {
    vec![
        Field::new("kind", "", Kind::Switch, v.t("Type"))
            .option("cron", v.t("On a cron expression"))
            .option("every", v.t("At an interval"))
            .option("fixed_delay", v.t("With a fixed delay"))
            .option("at", v.t("Once, at a time"))
            .option("after", v.t("Once, after a delay"))
            .option("any", v.t("On several schedules"))
            .option("manual", v.t("Only when run by hand")),
        Field::new("cron", "schedule.cron", Kind::Text, v.t("Cron expression"))
            .example("0 1 * * *")
            .help(v.t("Minute, hour, day, month, weekday."))
            .only("cron"),
        Field::new("every", "schedule.every", Kind::Text, v.t("Interval"))
            .example("1h")
            .only("every"),
        Field::new("fixed_delay", "schedule.every", Kind::Text, v.t("Fixed delay"))
            .example("5s")
            .help(v.t("Counts from the end of the previous run."))
            .only("fixed_delay"),
        Field::new(
            "is_fixed_delay",
            "schedule.fixed_delay",
            Kind::Implied,
            v.t("Fixed delay"),
        )
        .only("fixed_delay"),
        Field::new("at", "schedule.at", Kind::Time, v.t("Time"))
            .example("2100-01-01 08:00:00")
            .only("at"),
        Field::new("after", "schedule.after", Kind::Text, v.t("Delay"))
            .example("30m")
            .only("after"),
        Field::new("any", "schedule.any", Kind::Json, v.t("Schedules (JSON)"))
            .example(r#"[{"cron": "0 1 * * MON-FRI"}, {"cron": "0 1 1 * *"}]"#)
            .only("any"),
        Field::new("manual", "schedule.manual", Kind::Implied, v.t("Type")).only("manual"),
        Field::new("timezone", "schedule.timezone", Kind::Text, v.t("Time zone")).example("UTC"),
        Field::new("calendar", "schedule.calendar.name", Kind::Choice, v.t("Calendar"))
            .option("", v.t("None"))
            .options(calendars.iter().copied())
            .only(BY_CRON),
        Field::new(
            "on_holiday",
            "schedule.calendar.on_holiday",
            Kind::Choice,
            v.t("On days off"),
        )
        .example("skip")
        .option("", v.t("Do not run"))
        .option("next", v.t("Move to the next business day"))
        .option("previous", v.t("Move to the previous business day"))
        .only(BY_CRON),
        period(v),
    ]
}

fn period(v: &Visit) -> Field {
    Field::new("period", "period.unit", Kind::Choice, v.t("Run once for each"))
        .option("", v.t("Due time"))
        .option("day", v.t("Day"))
        .option("business_day", v.t("Business day"))
        .option("week", v.t("Week"))
        .option("month", v.t("Month"))
        .help(v.t("No edit or outage repeats or drops a day, week or month."))
        .only(RECURRING)
}

/// The fields that refine `period`, and that name the tasks to wait for.
fn periods(v: &Visit) -> Vec<Field> {
    vec![
        Field::new("needs", "needs.tasks", Kind::List, v.t("Wait for these tasks"))
            .help(v.t("Their IDs, separated by commas.")),
        Field::new(
            "alert_after",
            "needs.alert_after",
            Kind::Text,
            v.t("Alert after waiting for"),
        )
        .example("1h"),
        Field::new("offset", "period.offset", Kind::Number, v.t("Period offset"))
            .example("-1")
            .help(v.t("-1 is the previous period, and 0 the current one.")),
        Field::new("first", "period.first", Kind::Text, v.t("First period")).example("2027-03-02"),
        Field::new("catch_up", "period.catch_up", Kind::Number, v.t("Periods to catch up")).example("31"),
        Field::new(
            "in_order",
            "period.in_order",
            Kind::Flag,
            v.t("A period waits until all earlier ones are done"),
        ),
    ]
}

/// The less common schedule fields, and the policies for overlapping and missed runs.
fn schedule_options(v: &Visit) -> Vec<Field> {
    vec![
        Field::new("jitter", "schedule.jitter", Kind::Text, v.t("Jitter"))
            .help(v.t("Delays each run by up to this long, such as 30s.")),
        Field::new("dialect", "schedule.dialect", Kind::Choice, v.t("Cron dialect"))
            .example("linux")
            .option("", "Linux")
            .option("quartz", "Quartz, XXL-JOB")
            .option("spring", "Spring")
            .option("aws", "AWS")
            .only(BY_CRON),
        Field::new(
            "business_day",
            "schedule.calendar.business_day",
            Kind::Number,
            v.t("Business day of the month"),
        )
        .help(v.t("1 is the first, and -1 the last. Needs a calendar."))
        .only(BY_CRON),
        Field::new("anchor", "schedule.anchor", Kind::Time, v.t("Align the interval to")).only("every"),
        Field::new("start_at", "schedule.start_at", Kind::Time, v.t("No runs before")).only(RECURRING_OR_FIXED_DELAY),
        Field::new("end_at", "schedule.end_at", Kind::Time, v.t("No runs from")).only(RECURRING),
        Field::new(
            "max_runs",
            "schedule.max_runs",
            Kind::Number,
            v.t("Maximum number of runs"),
        )
        .only(RECURRING_OR_FIXED_DELAY),
        Field::new(
            "overlap",
            "overlap",
            Kind::Choice,
            v.t("If the previous run is not done"),
        )
        .option("", v.t("Default"))
        .option("queue_one", v.t("Wait for it"))
        .option("skip", v.t("Skip the new run"))
        .option("allow", v.t("Start anyway")),
        Field::new("misfire", "misfire.policy", Kind::Choice, v.t("Missed runs"))
            .example("latest")
            .option("", v.t("Run the latest"))
            .option("all", v.t("Run all"))
            .option("skip", v.t("Skip all")),
        Field::new(
            "grace",
            "misfire.grace",
            Kind::Text,
            v.t("Skip a run that is later than"),
        )
        .example("1h"),
        Field::new("exclude", "schedule.exclude", Kind::Json, v.t("Exclusions (JSON)"))
            .example(r#"[{"cron": "* * * * SAT,SUN"}]"#)
            .only(RECURRING),
    ]
}

fn callback(v: &Visit) -> Vec<Field> {
    vec![
        Field::new("url", "callback.url", Kind::Text, v.t("URL"))
            .example("https://api.example/clearing")
            .wide(),
        Field::new("body", "callback.body", Kind::Json, v.t("JSON body")).example("{}"),
        Field::new("headers", "callback.headers", Kind::Pairs(':'), v.t("Headers"))
            .example("x-api-key: …")
            .help(v.t("One on each line. *** keeps a stored secret.")),
    ]
}

/// The less common fields of the callback's request.
fn request_options(v: &Visit) -> Vec<Field> {
    vec![
        Field::new("method", "callback.method", Kind::Choice, v.t("Method"))
            .example("POST")
            .option("", "POST")
            .options(["PUT", "PATCH", "DELETE", "GET", "HEAD"]),
        Field::new("timeout", "callback.timeout", Kind::Text, v.t("Timeout")).example("10s"),
        Field::new("sign_with", "callback.sign_with", Kind::Text, v.t("Signing secret"))
            .help(v.t("Its name, such as billing.")),
        Field::new(
            "secret_headers",
            "callback.secret_headers",
            Kind::List,
            v.t("Further secret headers"),
        )
        .help(v.t("Their names, separated by commas.")),
        Field::new("content_type", "callback.content_type", Kind::Text, v.t("Content type"))
            .example("application/json"),
        Field::new("batch", "callback.batch.max", Kind::Number, v.t("Runs per request"))
            .help(v.t("Turns on batch delivery.")),
        Field::new(
            "template",
            "callback.template",
            Kind::Flag,
            v.t("Replace placeholders in the URL, headers and body"),
        ),
        Field::new(
            "body_text",
            "callback.body_text",
            Kind::LongText,
            v.t("Text body, instead of JSON"),
        ),
        Field::new(
            "body_base64",
            "callback.body_base64",
            Kind::LongText,
            v.t("Binary body in base64, instead of JSON"),
        ),
    ]
}

/// The fields that decide which responses mean success, which are kept, and who hears of the result.
fn responses(v: &Visit) -> Vec<Field> {
    vec![
        Field::new(
            "success",
            "callback.success",
            Kind::List,
            v.t("Statuses that mean success"),
        )
        .example("2xx, 409"),
        Field::new("capture", "callback.capture", Kind::Choice, v.t("Keep responses"))
            .option("", v.t("Default"))
            .option("failures", v.t("Of failed attempts"))
            .option("always", v.t("Always"))
            .option("never", v.t("Never")),
        Field::new(
            "success_pointer",
            "callback.success_if.pointer",
            Kind::Text,
            v.t("Check this field of the body"),
        )
        .example("/code"),
        Field::new(
            "success_in",
            "callback.success_if.in",
            Kind::Json,
            v.t("Values that mean success (JSON)"),
        )
        .example(r#"[0, "ok"]"#),
        Field::new(
            "result_url",
            "callback.on_result.url",
            Kind::Text,
            v.t("URL for result notifications"),
        )
        .wide(),
        Field::new(
            "result_when",
            "callback.on_result.when",
            Kind::Choices,
            v.t("Notify it of these results"),
        )
        .option("delivered", v.t("Succeeded"))
        .option("failed", v.t("Failed"))
        .option("skipped", v.t("Skipped")),
    ]
}

/// The retry policy and the delivery guarantee.
fn retries(v: &Visit) -> Vec<Field> {
    let policy = Field::new("retry", "retry", Kind::Switch, v.t("Policy"))
        .option("", v.t("Default"))
        .option(
            "persistent",
            v.t("Persistent: for 3 days, until the receiver works again"),
        )
        .option("none", v.t("No retries"))
        .option("quick", v.t("Quick: 3 attempts within seconds"))
        .option("patient", v.t("Patient: 10 attempts within a day"))
        .option(CUSTOM, v.t("Custom"));

    let delivery = Field::new("delivery", "delivery", Kind::Choice, v.t("Delivery"))
        .example("at_least_once")
        .option("", v.t("At least once"))
        .option("at_most_once", v.t("At most once"));

    let custom_policy = [
        Field::new("max_attempts", "retry.max_attempts", Kind::Number, v.t("Attempts")).example("6"),
        Field::new("initial_delay", "retry.initial_delay", Kind::Text, v.t("First delay")).example("5s"),
        Field::new("factor", "retry.factor", Kind::Number, v.t("Backoff factor")).example("3"),
        Field::new("max_delay", "retry.max_delay", Kind::Text, v.t("Longest delay")).example("10m"),
        Field::new(
            "retry_jitter",
            "retry.jitter",
            Kind::Text,
            v.t("Random share of each delay"),
        )
        .example("20%"),
        Field::new("max_age", "retry.max_age", Kind::Text, v.t("Give up after")).example("1d"),
        Field::new(
            "persistent",
            "retry.persistent",
            Kind::Flag,
            v.t("Persistent: limit retries by age, not by attempts"),
        ),
    ];

    let mut fields = vec![policy, delivery];
    fields.extend(custom_policy.map(|field| field.only(CUSTOM)));
    fields
}

/// The fields for a job that responds with 202, and reports its outcome later.
fn long_job(v: &Visit) -> Vec<Field> {
    vec![
        Field::new(
            "job_timeout",
            "callback.completion.timeout",
            Kind::Text,
            v.t("Job timeout"),
        )
        .help(v.t("Such as 2h. The receiver responds with 202, and reports the result later.")),
        Field::new(
            "job_heartbeat",
            "callback.completion.heartbeat",
            Kind::Text,
            v.t("Longest time between heartbeats"),
        )
        .example("1m"),
        Field::new(
            "job_rerun",
            "callback.completion.rerun",
            Kind::Flag,
            v.t("Retry a job that has failed"),
        ),
    ]
}

/// The fields for grouping, monitoring and keeping tasks.
fn organization(v: &Visit) -> Vec<Field> {
    vec![
        Field::new("labels", "labels", Kind::Pairs('='), v.t("Labels"))
            .example("team=billing")
            .help(v.t("One on each line.")),
        Field::new("flow", "flow", Kind::Text, v.t("Flow")).help(v.t("Tasks of one flow share its limits.")),
        Field::new("owner", "owner", Kind::Text, v.t("Owner"))
            .help(v.t("What manages the task, such as a repository.")),
        Field::new(
            "overdue_after",
            "overdue_after",
            Kind::Text,
            v.t("Report unfinished work after"),
        )
        .example("15m"),
        Field::new("retention", "retention", Kind::Text, v.t("Keep the finished task for")).example("1d"),
        Field::new("history_for", "history.for", Kind::Text, v.t("Keep the history for")).example("7d"),
        Field::new(
            "history_max",
            "history.max_fires",
            Kind::Number,
            v.t("Runs in the history"),
        )
        .example("1000"),
    ]
}
