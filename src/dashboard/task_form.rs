//! The fields of the form that creates or edits a task. Each setting in a task's definition has one field.

use crate::form::{CUSTOM_OPTION, Field, Form, Kind, Promises, Section};
use crate::visit::Visit;
use xcron_types::v1::Schedule;

// Values of the schedule type selector, separated by spaces, for `Field::only_if_selected`.
const REPEATING_EXCEPT_FIXED_DELAY: &str = "cron every any";
const REPEATING_EXCEPT_INTERVAL: &str = "cron any fixed_delay";
const REPEATING_TYPES: &str = "cron every any fixed_delay";
const TYPES_WITH_CRON: &str = "cron any";

/// Builds the empty form for creating (`is_new`) or editing a task. `calendars` are the calendar names to offer.
pub(crate) fn form(visit: &Visit, calendars: &[&str], is_new: bool) -> Form {
    let mut task_fields = vec![Field::new("name", Kind::Text, visit.t("Name"))];
    let mut other_fields = management_fields(visit);
    if is_new {
        task_fields.push(Field::new("id", Kind::Text, visit.t("ID")).help(visit.t("Generated if you leave it empty.")));
        other_fields.push(Field::new("paused", Kind::Flag, visit.t("Create the task paused")));
    }

    Form(vec![
        Section::new(visit.t("Task"), task_fields),
        Section::new(visit.t("Schedule"), schedule_fields(visit, calendars)),
        Section::new(visit.t("Callback"), callback_fields(visit)),
        Section::optional(visit.t("Schedule options"), schedule_option_fields(visit)),
        Section::optional(visit.t("Periods and dependencies"), period_and_dependency_fields(visit)),
        Section::optional(visit.t("Request options"), request_option_fields(visit)),
        Section::optional(visit.t("Responses"), response_fields(visit)),
        Section::optional(visit.t("Retries"), retry_fields(visit)),
        Section::optional(visit.t("Long job"), long_job_fields(visit)),
        Section::optional(visit.t("Labels and more"), other_fields),
    ])
}

/// The first `{{…}}` in the form that the receiver would get as it is, although the visitor has not asked for that.
pub(crate) fn unfilled_placeholder(form: &Form) -> Option<&str> {
    let is_literal_by_default = matches!(form.get("kind"), "at" | "after") || !form.get("batch").is_empty();
    let literal_fields: &[&str] = if is_literal_by_default && form.get("template").is_empty() {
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

/// Returns the option of the form's schedule type selector that matches this schedule.
pub(crate) fn kind_of(schedule: &Schedule) -> &'static str {
    if schedule.cron.is_some() {
        "cron"
    } else if schedule.at.is_some() {
        "at"
    } else if schedule.after.is_some() {
        "after"
    } else if schedule.fixed_delay == Some(true) {
        // A fixed delay also sets `every`, so it has to be tested first.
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
fn schedule_fields(visit: &Visit, calendars: &[&str]) -> Vec<Field> {
    vec![
        schedule_type_field(visit),
        Field::new("cron", Kind::Text, visit.t("Cron expression"))
            .json_path("schedule.cron")
            .required()
            .example("0 1 * * *")
            .help(visit.t("Minute, hour, day, month, weekday."))
            .only_if_selected("cron"),
        Field::new("every", Kind::Text, visit.t("Interval"))
            .json_path("schedule.every")
            .required()
            .example("1h")
            .help(visit.t("Days, weeks and months, such as 1d, 2w or 3mo, keep the local time."))
            .only_if_selected("every"),
        Field::new("every_from", Kind::Time, visit.t("Count from"))
            .json_path("schedule.start_at")
            .example("2100-01-08 09:00")
            .help(visit.t("The first run. Months need it."))
            .only_if_selected("every"),
        // The API expresses a fixed delay as `every` plus the flag `fixed_delay`. A hidden field sends the flag.
        Field::new("fixed_delay", Kind::Text, visit.t("Fixed delay"))
            .json_path("schedule.every")
            .required()
            .example("5s")
            .help(visit.t("Counts from the end of the previous run."))
            .only_if_selected("fixed_delay"),
        Field::new("is_fixed_delay", Kind::HiddenTrue, visit.t("Fixed delay"))
            .json_path("schedule.fixed_delay")
            .only_if_selected("fixed_delay"),
        Field::new("at", Kind::Time, visit.t("Time"))
            .json_path("schedule.at")
            .required()
            .example("2100-01-01 08:00:00")
            .only_if_selected("at"),
        Field::new("after", Kind::Text, visit.t("Delay"))
            .json_path("schedule.after")
            .required()
            .example("30m")
            .only_if_selected("after"),
        Field::new("any", Kind::Json, visit.t("Schedules (JSON)"))
            .json_path("schedule.any")
            .required()
            .example(r#"[{"cron": "0 1 * * MON-FRI"}, {"cron": "0 1 1 * *"}]"#)
            .only_if_selected("any"),
        // A manual schedule has no input. This hidden field sends `"manual": true`.
        Field::new("manual", Kind::HiddenTrue, visit.t("Type"))
            .json_path("schedule.manual")
            .only_if_selected("manual"),
        Field::new("timezone", Kind::Text, visit.t("Time zone"))
            .json_path("schedule.timezone")
            .example("UTC"),
        Field::new("calendar", Kind::Choice, visit.t("Calendar"))
            .json_path("schedule.calendar.name")
            .unset_option(visit.t("None"))
            .options(calendars.iter().copied())
            .only_if_selected(TYPES_WITH_CRON),
        Field::new("on_holiday", Kind::Choice, visit.t("On days off"))
            .json_path("schedule.calendar.on_holiday")
            .depends_on("calendar")
            .default_option("skip", visit.t("Do not run"))
            .option("next", visit.t("Move to the next business day"))
            .option("previous", visit.t("Move to the previous business day"))
            .only_if_selected(TYPES_WITH_CRON),
        period_field(visit),
    ]
}

fn schedule_type_field(visit: &Visit) -> Field {
    Field::new("kind", Kind::ControllingChoice, visit.t("Type"))
        .omit_from_json()
        .option("cron", visit.t("On a cron expression"))
        .option("every", visit.t("At an interval"))
        .option("fixed_delay", visit.t("With a fixed delay"))
        .option("at", visit.t("Once, at a time"))
        .option("after", visit.t("Once, after a delay"))
        .option("any", visit.t("On several schedules"))
        .option("manual", visit.t("Only when run by hand"))
}

fn period_field(visit: &Visit) -> Field {
    Field::new("period", Kind::Choice, visit.t("Run once for each"))
        .json_path("period.unit")
        .unset_option(visit.t("Due time"))
        .option("hour", visit.t("Hour"))
        .option("day", visit.t("Day"))
        .option("business_day", visit.t("Business day"))
        .option("week", visit.t("Week"))
        .option("month", visit.t("Month"))
        .promises(Promises {
            if_unset: visit.t("An edit or an outage can repeat or drop a day. For daily work, choose Day."),
            if_set: visit.t("No edit or outage repeats or drops a period."),
        })
        .only_if_selected(REPEATING_EXCEPT_FIXED_DELAY)
}

/// The fields for the tasks to wait for, and for the options of a task that processes one period (a day, week or month)
/// in each run.
fn period_and_dependency_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("needs", Kind::List, visit.t("Wait for these tasks"))
            .json_path("needs.tasks")
            .help(visit.t("Their IDs, separated by commas.")),
        Field::new("alert_after", Kind::Text, visit.t("Alert after waiting for"))
            .json_path("needs.alert_after")
            .depends_on("needs")
            .example("1h"),
        Field::new("offset", Kind::Number, visit.t("Period offset"))
            .json_path("period.offset")
            .depends_on("period")
            .example("-1")
            .help(visit.t("-1 is the previous period, and 0 the current one.")),
        Field::new("first", Kind::Text, visit.t("First period"))
            .json_path("period.first")
            .depends_on("period")
            .example("2027-03-02"),
        Field::new("catch_up", Kind::Number, visit.t("Periods to catch up"))
            .json_path("period.catch_up")
            .depends_on("period")
            .example("31"),
        Field::new(
            "in_order",
            Kind::Flag,
            visit.t("A period waits until all earlier ones are done"),
        )
        .json_path("period.in_order")
        .depends_on("period"),
    ]
}

/// The less common schedule fields, and the policies for overlapping and missed runs.
fn schedule_option_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("jitter", Kind::Text, visit.t("Jitter"))
            .json_path("schedule.jitter")
            .help(visit.t("Delays each run by up to this long, such as 30s.")),
        Field::new("dialect", Kind::Choice, visit.t("Cron dialect"))
            .json_path("schedule.dialect")
            .default_option("linux", "Linux")
            .option("quartz", "Quartz, XXL-JOB")
            .option("spring", "Spring")
            .option("aws", "AWS")
            .only_if_selected(TYPES_WITH_CRON),
        Field::new("business_day", Kind::Number, visit.t("Business day of the month"))
            .json_path("schedule.calendar.business_day")
            .depends_on("calendar")
            .help(visit.t("1 is the first, and -1 the last. Needs a calendar."))
            .only_if_selected(TYPES_WITH_CRON),
        Field::new("anchor", Kind::Time, visit.t("Align the interval to"))
            .json_path("schedule.anchor")
            .only_if_selected("every"),
        Field::new("start_at", Kind::Time, visit.t("No runs before"))
            .json_path("schedule.start_at")
            .only_if_selected(REPEATING_EXCEPT_INTERVAL),
        Field::new("end_at", Kind::Time, visit.t("No runs from"))
            .json_path("schedule.end_at")
            .only_if_selected(REPEATING_EXCEPT_FIXED_DELAY),
        Field::new("max_runs", Kind::Number, visit.t("Maximum number of runs"))
            .json_path("schedule.max_runs")
            .only_if_selected(REPEATING_TYPES),
        Field::new("overlap", Kind::Choice, visit.t("If the previous run is not done"))
            .unset_option(visit.t("Default"))
            .option("queue_one", visit.t("Wait for it"))
            .option("skip", visit.t("Skip the new run"))
            .option("allow", visit.t("Start anyway")),
        Field::new("misfire", Kind::Choice, visit.t("Missed runs"))
            .json_path("misfire.policy")
            .unset_option(visit.t("Default"))
            .option("latest", visit.t("Run the latest"))
            .option("all", visit.t("Run all"))
            .option("skip", visit.t("Skip all")),
        Field::new("grace", Kind::Text, visit.t("Skip a run that is later than"))
            .json_path("misfire.grace")
            .example("1h"),
        Field::new("exclude", Kind::Json, visit.t("Exclusions (JSON)"))
            .json_path("schedule.exclude")
            .example(r#"[{"cron": "* * * * SAT,SUN"}]"#)
            .only_if_selected(REPEATING_EXCEPT_FIXED_DELAY),
    ]
}

/// The main fields of the HTTP request that the task sends.
fn callback_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("url", Kind::Text, visit.t("URL"))
            .json_path("callback.url")
            .example("https://api.example/clearing")
            .wide(),
        Field::new("body", Kind::Json, visit.t("JSON body"))
            .json_path("callback.body")
            .example("{}"),
        Field::new("headers", Kind::Pairs(':'), visit.t("Headers"))
            .json_path("callback.headers")
            .example("x-api-key: …")
            .help(visit.t("One on each line. *** keeps a stored secret.")),
    ]
}

/// The less common fields of the callback's request.
fn request_option_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("method", Kind::Choice, visit.t("Method"))
            .json_path("callback.method")
            .default_option("POST", "POST")
            .options(["PUT", "PATCH", "DELETE", "GET", "HEAD"]),
        Field::new("timeout", Kind::Text, visit.t("Timeout"))
            .json_path("callback.timeout")
            .example("5m"),
        Field::new("sign_with", Kind::Text, visit.t("Signing secret"))
            .json_path("callback.sign_with")
            .help(visit.t("A name, such as billing. By default, each target has its own secret.")),
        Field::new("secret_headers", Kind::List, visit.t("Further secret headers"))
            .json_path("callback.secret_headers")
            .help(visit.t("Their names, separated by commas.")),
        Field::new("content_type", Kind::Text, visit.t("Content type"))
            .json_path("callback.content_type")
            .example("application/json"),
        Field::new("batch", Kind::Number, visit.t("Runs per request"))
            .json_path("callback.batch.max")
            .help(visit.t("Turns on batch delivery.")),
        Field::new(
            "template",
            Kind::Choice,
            visit.t("Replace placeholders in the URL, headers and body"),
        )
        .json_path("callback.template")
        .unset_option(visit.t("Default"))
        .always_and_never_options(visit),
        Field::new("body_text", Kind::LongText, visit.t("Text body, instead of JSON")).json_path("callback.body_text"),
        Field::new(
            "body_base64",
            Kind::LongText,
            visit.t("Binary body in base64, instead of JSON"),
        )
        .json_path("callback.body_base64"),
    ]
}

/// The fields that decide which responses mean success, which responses are stored, and where to send
/// notifications of a run's result.
fn response_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("success", Kind::List, visit.t("Statuses that mean success"))
            .json_path("callback.success")
            .example("2xx, 409"),
        Field::new("capture", Kind::Choice, visit.t("Keep responses"))
            .json_path("callback.capture")
            .unset_option(visit.t("Default"))
            .option("failures", visit.t("Of failed attempts"))
            .option("always", visit.t("Always"))
            .option("never", visit.t("Never")),
        Field::new("success_pointer", Kind::Text, visit.t("Check this field of the body"))
            .json_path("callback.success_if.pointer")
            .example("/code"),
        Field::new("success_in", Kind::Json, visit.t("Values that mean success (JSON)"))
            .json_path("callback.success_if.in")
            .example(r#"[0, "ok"]"#),
        Field::new("result_url", Kind::Text, visit.t("URL for result notifications"))
            .json_path("callback.on_result.url")
            .wide(),
        Field::new("result_when", Kind::Choices, visit.t("Notify it of these results"))
            .json_path("callback.on_result.when")
            .option("delivered", visit.t("Succeeded"))
            .option("failed", visit.t("Failed"))
            .option("skipped", visit.t("Skipped")),
    ]
}

/// The fields for the retry policy and the delivery guarantee.
fn retry_fields(visit: &Visit) -> Vec<Field> {
    let policy = Field::new("retry", Kind::ControllingChoice, visit.t("Policy"))
        .unset_option(visit.t("Default"))
        .option(
            "persistent",
            visit.t("Persistent: for 3 days, with any number of attempts"),
        )
        .option("none", visit.t("No retries"))
        .option("quick", visit.t("Quick: 3 attempts within seconds"))
        .option("patient", visit.t("Patient: 10 attempts within a day"))
        .option(CUSTOM_OPTION, visit.t("Custom"));

    let delivery = Field::new("delivery", Kind::Choice, visit.t("Delivery"))
        .default_option("at_least_once", visit.t("At least once"))
        .option("at_most_once", visit.t("At most once"))
        .promises(Promises {
            if_unset: visit.t("The receiver can get a run twice, and should deduplicate on its webhook-id."),
            if_set: visit.t("A run that may have arrived is not sent again, so its work can be left undone."),
        });

    // These fields are shown while "Custom" is selected as the policy.
    let custom_policy = [
        Field::new("max_attempts", Kind::Number, visit.t("Attempts"))
            .json_path("retry.max_attempts")
            .example("6"),
        Field::new("initial_delay", Kind::Text, visit.t("First delay"))
            .json_path("retry.initial_delay")
            .example("5s"),
        Field::new("factor", Kind::Number, visit.t("Backoff factor"))
            .json_path("retry.factor")
            .example("3"),
        Field::new("max_delay", Kind::Text, visit.t("Longest delay"))
            .json_path("retry.max_delay")
            .example("10m"),
        Field::new("retry_jitter", Kind::Text, visit.t("Random share of each delay"))
            .json_path("retry.jitter")
            .example("20%"),
        Field::new("max_age", Kind::Text, visit.t("Give up after"))
            .json_path("retry.max_age")
            .example("1d"),
        Field::new(
            "persistent",
            Kind::Flag,
            visit.t("Persistent: limit retries by age, not by attempts"),
        )
        .json_path("retry.persistent"),
    ];

    let mut fields = vec![policy, delivery];
    fields.extend(custom_policy.map(|field| field.only_if_selected(CUSTOM_OPTION)));
    fields
}

/// The fields for a job that responds with 202, and reports its outcome later.
fn long_job_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("job_timeout", Kind::Text, visit.t("Job timeout"))
            .json_path("callback.completion.timeout")
            .help(visit.t("Such as 2h. The receiver responds with 202, and reports the result later.")),
        Field::new("job_heartbeat", Kind::Text, visit.t("Longest time between heartbeats"))
            .json_path("callback.completion.heartbeat")
            .example("1m"),
        Field::new("job_rerun", Kind::Flag, visit.t("Retry a job that has failed"))
            .json_path("callback.completion.rerun"),
    ]
}

/// The fields for grouping and monitoring tasks, and for how long a task and its history are kept.
fn management_fields(visit: &Visit) -> Vec<Field> {
    vec![
        Field::new("labels", Kind::Pairs('='), visit.t("Labels"))
            .example("team=billing")
            .help(visit.t("One on each line.")),
        Field::new("flow", Kind::Text, visit.t("Flow")).help(visit.t("Tasks of one flow share its limits.")),
        Field::new("owner", Kind::Text, visit.t("Owner")).help(visit.t("What manages the task, such as a repository.")),
        Field::new("overdue_after", Kind::Text, visit.t("Report unfinished work after")).example("15m"),
        Field::new("retention", Kind::Text, visit.t("Keep the finished task for")).example("1d"),
        Field::new("history_for", Kind::Text, visit.t("Keep the history for"))
            .json_path("history.for")
            .example("7d"),
        Field::new("history_max", Kind::Number, visit.t("Runs in the history"))
            .json_path("history.max_fires")
            .example("1000"),
    ]
}
