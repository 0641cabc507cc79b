//! The tables of the fields of a task. `read.rs` and `schedule.rs` read them, `show.rs` writes them.

use crate::form::table::{FieldKind, Form, FormField, names};
use crate::retry::{AGE_MS_MAX, ATTEMPTS_MAX, DELAY_MS_MAX, RetryPolicy};
use crate::task::{Delivery, Method, MisfirePolicy, Overlap, Verdicts};
use xcron_types::limits::{
    ATTEMPT_TIMEOUT_MS_MAX, CRON_BYTES_MAX, HEADER_BYTES_MAX, HEADERS_MAX, HISTORY_FIRES_MAX, INSTANT_MS_MAX,
    INTERVAL_MS_MIN, JITTER_MS_MAX, LABELS_MAX, NAME_CHARS_MAX, RETENTION_MS_MAX, TIMEZONE_BYTES_MAX, URL_BYTES_MAX,
};

/// The form of a task id.
pub const ID: FieldKind = FieldKind::Pattern("^[A-Za-z0-9._:-]{1,64}$");
/// The form of the name of a namespace.
pub const NAMESPACE: FieldKind = FieldKind::Pattern("^[a-z0-9-]{1,32}$");
/// Longest `after` and `every`, in milliseconds: about 80 years.
pub const INTERVAL_MS_MAX: u64 = INSTANT_MS_MAX / 100;
const STATUS: FieldKind = FieldKind::Any(&[
    FieldKind::Integer(200, 599),
    FieldKind::Pattern("^([245]xx|[2-5][0-9][0-9])$"),
]);

/// The definition of a task, without its id and its pause.
pub const DEFINITION: Form = Form::new("Definition", FIELDS.split_at(2).1);
/// A new task.
pub const TASK: Form = Form::new("NewTask", FIELDS);

/// An item of a batch: a new task, or the id of one to delete.
pub const BATCH_ITEM: Form = Form::new("BatchItem", &BATCH_FIELDS);

const DELETE: FormField = FormField::new("delete", ID, "Alone in its item: deletes the task with this id");
const BATCH_FIELDS: [FormField; FIELDS.len() + 1] = {
    let mut fields = [DELETE; FIELDS.len() + 1];
    let mut at = 0;
    while at < FIELDS.len() {
        fields[at] = FIELDS[at];
        // Not in an item that deletes.
        fields[at].is_required = false;
        at += 1;
    }
    fields
};

const FIELDS: &[FormField] = &[
    FormField::new(
        "id",
        ID,
        "Your id for the task, but not `.` or `..`. Without it the node makes one",
    ),
    FormField::new(
        "paused",
        FieldKind::Null,
        "A new task is not paused. Pause it afterwards, or give it a `schedule.start_at`",
    ),
    FormField::new(
        "namespace",
        NAMESPACE,
        "May repeat the `namespace` of the query string, which decides",
    ),
    NAME,
    LABELS,
    FormField::required("schedule", FieldKind::Object(&SCHEDULE), "When the task is due"),
    FormField::new(
        "misfire",
        FieldKind::Object(&MISFIRE),
        "What happens to due times that passed while no node could fire them",
    ),
    FormField::new(
        "overlap",
        FieldKind::Choice(|| names(&Overlap::ALL)),
        "What happens to a due time while an earlier fire of the task has no outcome: `allow` fires it (default of a one-shot), \
         `skip` skips it, `queue_one` lets it wait (default of a periodic task)",
    ),
    FormField::required(
        "callback",
        FieldKind::Object(&CALLBACK),
        "The HTTP request that is sent when the task is due",
    ),
    RETRY_RULE,
    FormField::new(
        "delivery",
        FieldKind::Choice(|| names(&Delivery::ALL)),
        "`at_least_once` (default): a fire is sent again if its result is unknown. `at_most_once`: it is never sent again after a \
         byte was sent",
    ),
    FLOW,
    FormField::new(
        "retention",
        FieldKind::Duration(0, RETENTION_MS_MAX),
        "How long the task is shown after its last outcome. Default: the setting `retention_secs`",
    ),
    HISTORY_KEPT,
];
pub const FLOW: FormField = FormField::new(
    "flow",
    ID,
    "The name of the limits that the callbacks of this task share with those of other tasks. Default: all callbacks to one \
     target share theirs",
);
pub const HISTORY_KEPT: FormField = FormField::new(
    "history",
    FieldKind::Object(&HISTORY),
    "How much of its history the task keeps",
);
pub const HISTORY: Form = Form::new(
    "History",
    &[
        FormField::new(
            "for",
            FieldKind::Duration(1, RETENTION_MS_MAX),
            "How far it reaches back. Default `7d`",
        ),
        FormField::new(
            "max_fires",
            FieldKind::Integer(1, HISTORY_FIRES_MAX as u64),
            "Number of outcomes, about. Default 1000",
        ),
    ],
);
pub const NAME: FormField = FormField::new("name", FieldKind::Text(NAME_CHARS_MAX), "A name for people");
pub const LABELS: FormField = FormField::new(
    "labels",
    FieldKind::Texts(LABELS_MAX),
    "To find tasks, such as `{\"team\":\"billing\"}`",
);
pub const RETRY_RULE: FormField = FormField::new(
    "retry",
    FieldKind::Any(&[
        FieldKind::Choice(|| names(&RetryPolicy::PRESETS)),
        FieldKind::Object(&RETRY),
    ]),
    "How often a failed fire is attempted again: `none`, `quick`, `patient`, or a rule of your own",
);

const CRON: FormField = FormField::new(
    "cron",
    FieldKind::Text(CRON_BYTES_MAX),
    "Due by this crontab line, such as `30 1 * * MON-FRI`",
);
const TIMEZONE: FormField = FormField::new(
    "timezone",
    FieldKind::Text(TIMEZONE_BYTES_MAX),
    "The IANA name of the time zone of `cron`, such as `Europe/Berlin`. Default `UTC`",
);
const AT: FormField = FormField::new("at", FieldKind::Instant, "Due once, at this instant");
const EVERY: FormField = FormField::new(
    "every",
    FieldKind::Duration(INTERVAL_MS_MIN, INTERVAL_MS_MAX),
    "Due again and again, so far apart",
);
const ANCHOR: FormField = FormField::new(
    "anchor",
    FieldKind::Instant,
    "The due times of `every` count through this instant",
);

pub const SCHEDULE: Form = Form::new(
    "Schedule",
    &[
        CRON,
        TIMEZONE,
        AT,
        FormField::new(
            "after",
            FieldKind::Duration(0, INTERVAL_MS_MAX),
            "Due once, so long after the task was accepted",
        ),
        EVERY,
        ANCHOR,
        FormField::new("start_at", FieldKind::Instant, "No due time before this instant"),
        FormField::new("end_at", FieldKind::Instant, "No due time at this instant or later"),
        FormField::new(
            "any",
            FieldKind::List(&FieldKind::Object(&LISTED)),
            "Due whenever one of these schedules is",
        ),
        FormField::new(
            "exclude",
            FieldKind::List(&FieldKind::Object(&EXCLUSION)),
            "Due times that are passed over",
        ),
        FormField::new(
            "jitter",
            FieldKind::Duration(0, JITTER_MS_MAX),
            "Each fire starts up to so long after its due time; how long after, the id of the task decides",
        ),
        FormField::new(
            "max_runs",
            FieldKind::Integer(1, 4_294_967_295),
            "Most fires that had an attempt",
        ),
    ],
)
.with_one_of(&["cron", "at", "after", "every", "any"]);
/// A schedule in a list.
pub const LISTED: Form =
    Form::new("ListedSchedule", &[CRON, TIMEZONE, AT, EVERY, ANCHOR]).with_one_of(&["cron", "at", "every"]);
pub const EXCLUSION: Form = Form::new(
    "Exclusion",
    &[
        CRON,
        TIMEZONE,
        FormField::new("from", FieldKind::Instant, "A span from this instant on"),
        FormField::new("to", FieldKind::Instant, "and before this one"),
    ],
)
.with_one_of(&["cron", "from"]);

pub const MISFIRE: Form = Form::new(
    "Misfire",
    &[
        FormField::new(
            "policy",
            FieldKind::Choice(|| names(&MisfirePolicy::ALL)),
            "Of a periodic task: `latest` (default) fires the latest missed due time, `skip` none, `all` each of them",
        ),
        FormField::new(
            "grace",
            FieldKind::Duration(1, RETENTION_MS_MAX),
            "A fire that would begin later than this after its due time is skipped",
        ),
    ],
);

pub const CALLBACK: Form = Form::new(
    "Callback",
    &[
        FormField::required(
            "url",
            FieldKind::Text(URL_BYTES_MAX),
            "Where the request goes: `http://` or `https://`. A token with the scope `read` sees the secrets in its query as `***`",
        ),
        METHOD,
        HEADERS,
        SECRET_HEADERS,
        FormField::new(
            "body",
            FieldKind::Json,
            "The body of the request: any JSON. It is sent byte for byte as you wrote it. Default `{}`",
        ),
        FormField::new(
            "body_text",
            FieldKind::Text(BODY_CHARS_MAX),
            "In place of `body`: a text",
        ),
        FormField::new(
            "body_base64",
            FieldKind::Pattern(BASE64),
            "In place of `body`: bytes in base64",
        ),
        CONTENT_TYPE,
        TIMEOUT,
        SUCCESS,
        SIGN_WITH,
        ON_RESULT_CALL,
    ],
);
pub const SIGN_WITH: FormField = FormField::new(
    "sign_with",
    ID,
    "Signs the requests with the secret of this name, by the rules of Standard Webhooks. `xcron secret` prints it",
);
pub const ON_RESULT_CALL: FormField = FormField::new(
    "on_result",
    FieldKind::Object(&ON_RESULT),
    "A second call, which tells you of the outcome of each fire",
);
pub const ON_RESULT: Form = Form::new(
    "OnResult",
    &[
        FormField::required(
            "url",
            FieldKind::Text(URL_BYTES_MAX),
            "Where the outcome is sent in a `POST`",
        ),
        FormField::new(
            "when",
            FieldKind::List(&FieldKind::Choice(|| names(&Verdicts::TOLD))),
            "The outcomes that are told. Default: all of these",
        ),
    ],
);
const BODY_CHARS_MAX: usize = xcron_types::limits::BODY_BYTES_MAX;
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
pub const METHOD: FormField = FormField::new("method", FieldKind::Choice(|| names(&Method::ALL)), "Default `POST`");
pub const HEADERS: FormField = FormField::new(
    "headers",
    FieldKind::Texts(HEADERS_MAX),
    "Your own headers. Answers show the values of secret ones as `***`",
);
pub const SECRET_HEADERS: FormField = FormField::new(
    "secret_headers",
    FieldKind::List(&FieldKind::Text(HEADER_BYTES_MAX)),
    "The names of those of your headers that are secret although their names do not tell",
);
pub const CONTENT_TYPE: FormField = FormField::new(
    "content_type",
    FieldKind::Pattern("^[ -~]+$"),
    "The type of the body, in at most 1,024 bytes. Default: `application/json`, or what fits the kind of body",
);
pub const TIMEOUT: FormField = FormField::new(
    "timeout",
    FieldKind::Duration(1, ATTEMPT_TIMEOUT_MS_MAX),
    "Longest time of an attempt. Default: the setting `fire.timeout_ms`",
);
pub const SUCCESS: FormField = FormField::new(
    "success",
    FieldKind::List(&STATUS),
    "The statuses that mean \"delivered\", such as `[\"2xx\", 409]`. Default `[\"2xx\"]`",
);

pub const RETRY: Form = Form::new(
    "Retry",
    &[
        FormField::new(
            "max_attempts",
            FieldKind::Integer(1, ATTEMPTS_MAX as u64),
            "The first included. Default 6",
        ),
        FormField::new(
            "initial_delay",
            FieldKind::Duration(1, DELAY_MS_MAX),
            "Before the second attempt. Default `5s`",
        ),
        FormField::new(
            "factor",
            FieldKind::Decimal(1, 10),
            "From one delay to the next, with at most two decimals. Default 3",
        ),
        FormField::new(
            "max_delay",
            FieldKind::Duration(1, DELAY_MS_MAX),
            "The longest delay. Default `10m`",
        ),
        FormField::new(
            "jitter",
            FieldKind::Pattern("^(100|[0-9]?[0-9])%$"),
            "The part of each delay that is random. Default `20%`",
        ),
        FormField::new(
            "max_age",
            FieldKind::Duration(1, AGE_MS_MAX),
            "No attempt begins later than this after the due time. Default: no such limit",
        ),
    ],
);
