//! The `webhooks` of the OpenAPI document: the requests that a node sends to receivers.

use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use crate::http::signature::JSON;
use xcron_types::alerts::AlertNotification;
use xcron_types::webhook::{
    BATCH_HEADERS, BatchReceipt, BatchedRun, JOB_HEADERS, REQUEST_HEADERS, RESPONSE_HEADERS, ResultNotification,
    SIGNATURE,
};

/// Describes the requests that a node sends to receivers, as the `webhooks` object of the OpenAPI document.
#[inline]
pub(super) fn webhooks(generator: &mut SchemaGenerator) -> Value {
    let common_parameters: Vec<_> = REQUEST_HEADERS.iter().map(required_header).collect();

    json!({
        "callback": callback(&common_parameters),
        "batch": batched_callback(generator),
        "alert": alert(generator),
        "result": result_notification(&common_parameters, generator),
    })
}

/// Describes the request that delivers one run, as an OpenAPI path item. `common_parameters` are the headers that it
/// shares with result notifications.
#[inline]
fn callback(common_parameters: &[Value]) -> Value {
    let optional_parameters = JOB_HEADERS
        .iter()
        .chain(xcron_types::webhook::PERIOD_HEADERS.iter())
        .chain(xcron_types::webhook::RESTORE_HEADERS.iter())
        .map(optional_header);
    let callback_parameters: Vec<_> = common_parameters.iter().cloned().chain(optional_parameters).collect();

    let response_headers = RESPONSE_HEADERS.iter().map(|(name, description)| {
        let header = json!({"description": description, "schema": {"type": "string"}});
        ((*name).to_owned(), header)
    });
    let response_headers: Map<_, _> = response_headers.collect();

    json!({"post": {
        "operationId": "callback",
        "summary": "A task is due",
        "description": "Sent to `callback.url`. The task chooses the method, the body and further headers. By default it is a `POST` of \
                        JSON, delivered at least once.",
        "parameters": callback_parameters,
        "requestBody": {"description": "`callback.body`, byte for byte.", "content": {JSON: {"schema": {}}}},
        "responses": {
            "2XX": {"description": "The run is delivered. `callback.success` can list other statuses.", "headers": response_headers},
            "202": {"description": "With `callback.completion`, the job is running. Otherwise like `2XX`.", "headers": response_headers},
            "410": {"description": "The run has failed, and is not retried. The task goes on.", "headers": response_headers},
            "default": {"description": "The attempt is retried, honouring `Retry-After`.", "headers": response_headers},
        },
    }})
}

/// Describes the request that sends an alert to a webhook channel, as an OpenAPI path item.
#[inline]
fn alert(generator: &mut SchemaGenerator) -> Value {
    json!({"post": {
        "operationId": "alert",
        "summary": "An alert rule has a message",
        "description": "Sent to the `url` of a channel of the kind `webhook`, at least once.",
        "parameters": [
            required_header(&("webhook-id", "Identifies the message, and is the same on every attempt. Deduplicate on it.")),
            required_header(&("webhook-timestamp", "The start of the attempt, in Unix seconds.")),
            optional_header(&(SIGNATURE, "Standard Webhooks signatures, separated by spaces. Only with `sign_with`.")),
            required_header(&("xcron-namespace", "The namespace of the rule.")),
        ],
        "requestBody": {"required": true, "content": {JSON: {"schema": generator.subschema_for::<AlertNotification>()}}},
        "responses": {
            "2XX": {"description": "The message is delivered."},
            "default": {"description": "The attempt has failed. The next one honours `Retry-After`."},
        },
    }})
}

/// Describes the request that announces a run's outcome, as an OpenAPI path item. `common_parameters` are the headers
/// that it shares with callbacks.
#[inline]
fn result_notification(common_parameters: &[Value], generator: &mut SchemaGenerator) -> Value {
    json!({"post": {
        "operationId": "result",
        "summary": "A run has an outcome",
        "description": "Sent to `callback.on_result.url`, with a `webhook-id` of its own and up to 3 attempts.",
        "parameters": common_parameters,
        "requestBody": {"required": true, "content": {JSON: {"schema": generator.subschema_for::<ResultNotification>()}}},
        "responses": {
            "2XX": {"description": "The notification is delivered."},
            "default": {"description": "The attempt has failed."},
        },
    }})
}

/// Describes the request that delivers several runs at once, as an OpenAPI path item.
///
/// Tasks with `callback.batch` send this request to their usual URL, instead of one request per run.
///
/// The responses have no entry for 410. That status fails a single run for good, but a batch is retried as after any
/// other error.
#[inline]
fn batched_callback(generator: &mut SchemaGenerator) -> Value {
    let run_count_header = BATCH_HEADERS[0];
    let timeout_header = BATCH_HEADERS[1];

    json!({"post": {
        "operationId": "callbackBatch",
        "summary": "Several tasks are due",
        "description": "Sent to `callback.url` instead of `callback` if the tasks have `callback.batch`.",
        "parameters": [
            required_header(&("webhook-id", "Identifies this request. Deduplicate on the `id` of each run instead.")),
            required_header(&("webhook-timestamp", "The start of the attempt, in Unix seconds.")),
            required_header(&(SIGNATURE, "Standard Webhooks signatures, separated by spaces.")),
            required_header(&("xcron-namespace", "The namespace of the tasks.")),
            required_header(&run_count_header),
            optional_header(&timeout_header),
        ],
        "requestBody": {"required": true, "content": {JSON: {"schema": generator.subschema_for::<Vec<BatchedRun>>()}}},
        "responses": {
            "2XX": {
                "description": "The runs are delivered, except those that the optional body lists.",
                "content": {JSON: {"schema": generator.subschema_for::<BatchReceipt>()}},
            },
            "default": {"description": "Each run is retried, honouring `Retry-After`. No response ends a task."},
        },
    }})
}

fn required_header(header: &(&str, &str)) -> Value {
    parameter(header, true)
}

fn optional_header(header: &(&str, &str)) -> Value {
    parameter(header, false)
}

fn parameter((name, description): &(&str, &str), is_required: bool) -> Value {
    json!({"name": name, "in": "header", "required": is_required, "description": description, "schema": {"type": "string"}})
}
