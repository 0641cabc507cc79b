//! Describes the requests of the original API. `request.rs` reads them with structs of its own; a test compares the names.

use xcron_core::form::table::{FieldKind, Form, FormField, names};
use xcron_core::form::task::{
    self, CONTENT_TYPE, FLOW, HEADERS, HISTORY_KEPT, LABELS, METHOD, NAME, ON_RESULT_CALL, RETRY_RULE, SECRET_HEADERS,
    SIGN_WITH, SUCCESS, TIMEOUT,
};
use xcron_core::task::Delivery;
use xcron_types::limits::{TIMEZONE_BYTES_MAX, URL_BYTES_MAX};

const TASK_ID: FormField = FormField::new(
    "task_id",
    task::ID,
    "Your id for the task. Without it the node makes one",
);

pub(crate) const CREATE: Form = Form::open(
    "CreateTask",
    &[
        FormField::required("type", FieldKind::Integer(1, 2), "1: periodic, 2: once"),
        FormField::required(
            "format",
            FieldKind::Any(&[FieldKind::Text(256), FieldKind::Integer(1_000_000_000, 9_999_999_999)]),
            "Type 1: a crontab line. Type 2: Unix seconds with exactly 10 digits",
        ),
        FormField::new(
            "timezone",
            FieldKind::Text(TIMEZONE_BYTES_MAX),
            "Type 1: the IANA name of the time zone of `format`. Default `UTC`",
        ),
        TASK_ID,
        FormField::required(
            "callback",
            FieldKind::Object(&CALLBACK),
            "The HTTP request that is sent when the task is due",
        ),
        FormField::new(
            "delivery",
            FieldKind::Choice(|| names(&Delivery::ALL)),
            "Default `at_least_once`",
        ),
        NAME,
        LABELS,
        RETRY_RULE,
        FLOW,
        HISTORY_KEPT,
    ],
);
pub(crate) const CALLBACK: Form = Form::open(
    "CreateTaskCallback",
    &[
        FormField::required("url", FieldKind::Text(URL_BYTES_MAX), "`http://` or `https://`"),
        FormField::new("body", FieldKind::Object(&ANY), "A JSON object. Default `{}`"),
        METHOD,
        HEADERS,
        SECRET_HEADERS,
        CONTENT_TYPE,
        TIMEOUT,
        SUCCESS,
        ON_RESULT_CALL,
        SIGN_WITH,
    ],
);
const ANY: Form = Form::open("AnyObject", &[]);
pub(crate) const ID: Form = Form::open(
    "TaskId",
    &[FormField {
        is_required: true,
        ..TASK_ID
    }],
);
