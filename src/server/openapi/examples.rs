//! Renders an operation's first example for the API reference, as a curl command and as a call with each SDK.

use serde_json::Value;

/// Each operation's id, and its call templates for Python, TypeScript and Rust. `@` stands for the path parameter, and
/// `$` for the body. With an empty template, Python and TypeScript use the generic `request` method.
pub(super) const CALLS: [[&str; 4]; 66] = [
    ["postTask", "create_task($)", "tasks.create($)", "tasks().create($)"],
    ["getTask", "get_task(@)", "tasks.get(@)", "tasks().get(@)"],
    ["putTask", "put_task(@, $)", "tasks.put(@, $)", "tasks().put(@, $)"],
    [
        "patchTask",
        "patch_task(@, $)",
        "tasks.patch(@, $)",
        "tasks().update(@, $)",
    ],
    ["dropTask", "delete_task(@)", "tasks.delete(@)", "tasks().delete(@)"],
    ["listTasks", "list_tasks()", "tasks.list().toArray()", "tasks().list()"],
    ["countTasks", "", "", "tasks().count()"],
    [
        "preview",
        "preview_schedule($)",
        "tasks.preview($)",
        "tasks().preview_schedule($)",
    ],
    [
        "explain",
        "explain_task(@)",
        "tasks.explain(@)",
        "explain_task(@, &Default::default())",
    ],
    ["testCallback", "", "", "tasks().test_callback($)"],
    ["runTask", "run_task(@)", "tasks.run(@)", "tasks().run(@)"],
    [
        "pauseTask",
        "pause_task(@, $)",
        "tasks.pause(@, $)",
        "tasks().pause(@, $)",
    ],
    ["resumeTask", "resume_task(@)", "tasks.resume(@)", "tasks().resume(@)"],
    [
        "touchTask",
        "touch_task(@, $)",
        "tasks.touch(@, $)",
        "tasks().touch(@, $)",
    ],
    ["skipNext", "skip_next(@)", "tasks.skipNext(@)", "tasks().skip_next(@)"],
    ["backfill", "", "tasks.backfill(@, $)", "backfill(@, $)"],
    [
        "cancelRun",
        "cancel_run(@)",
        "tasks.cancelRun(@)",
        "cancel_run(@, &Default::default())",
    ],
    ["getSecret", "get_secrets(@)", "", "get_secret(@)"],
    [
        "listRuns",
        "list_runs()",
        "runs.list().toArray()",
        "list_runs(&Default::default())",
    ],
    [
        "listFires",
        "task_history(@)",
        "tasks.history(@).toArray()",
        "list_fires(@)",
    ],
    [
        "listFailed",
        "list_failed()",
        "runs.failed().toArray()",
        "list_failed(&Default::default())",
    ],
    ["resolveFires", "resolve($)", "runs.resolve($)", "resolve_fires($)"],
    ["redrive", "redrive($)", "runs.redrive($)", "redrive($)"],
    ["getStats", "", "", "stats(&Default::default())"],
    ["forecast", "", "", "forecast()"],
    ["batch", "batch($)", "tasks.batch($)", ""],
    ["bulk", "", "", ""],
    ["getOperation", "", "", "get_operation(@)"],
    ["listOperations", "", "", "list_operations()"],
    ["cancelOperation", "", "", "cancel_operation(@)"],
    [
        "putCalendar",
        "put_calendar(@, $)",
        "calendars.put(@, $)",
        "put_calendar(@, $)",
    ],
    ["getCalendar", "get_calendar(@)", "calendars.get(@)", "get_calendar(@)"],
    ["calendars", "list_calendars()", "calendars.list()", "list_calendars()"],
    [
        "deleteCalendar",
        "delete_calendar(@)",
        "calendars.delete(@)",
        "delete_calendar(@)",
    ],
    [
        "putChannel",
        "put_channel(@, $)",
        "channels.put(@, $)",
        "put_channel(@, $)",
    ],
    ["testChannel", "test_channel(@)", "channels.test(@)", "test_channel(@)"],
    ["putAlert", "put_alert(@, $)", "alerts.put(@, $)", "put_alert(@, $)"],
    ["patchChannel", "patch_channel(@, $)", "channels.patch(@, $)", ""],
    ["patchAlert", "patch_alert(@, $)", "alerts.patch(@, $)", ""],
    ["listAlertMessages", "", "", "list_alert_messages(@)"],
    ["channels", "list_channels()", "channels.list()", "list_channels()"],
    ["getChannel", "get_channel(@)", "channels.get(@)", "get_channel(@)"],
    [
        "deleteChannel",
        "delete_channel(@)",
        "channels.delete(@)",
        "delete_channel(@)",
    ],
    ["alerts", "list_alerts()", "alerts.list()", "list_alerts()"],
    ["getAlert", "get_alert(@)", "alerts.get(@)", "get_alert(@)"],
    ["deleteAlert", "delete_alert(@)", "alerts.delete(@)", "delete_alert(@)"],
    ["putFlow", "put_flow(@, $)", "flows.put(@, $)", "put_flow(@, $)"],
    ["patchFlow", "patch_flow(@, $)", "flows.patch(@, $)", ""],
    ["pauseFlow", "pause_flow(@, $)", "flows.pause(@, $)", "pause_flow(@, $)"],
    ["resumeFlow", "resume_flow(@)", "flows.resume(@)", "resume_flow(@)"],
    ["flows", "list_flows()", "flows.list()", "list_flows()"],
    ["getFlow", "get_flow(@)", "flows.get(@)", "get_flow(@)"],
    ["postToken", "", "", "create_token($)"],
    ["whoami", "", "", "whoami()"],
    ["tokens", "", "", "list_tokens()"],
    ["revokeToken", "", "", "revoke_token(@)"],
    ["putNamespace", "", "", "put_namespace(@, $)"],
    ["patchNamespace", "", "", ""],
    ["patchDefaultQuota", "", "", ""],
    ["getNamespace", "", "", "get_namespace(@)"],
    ["namespaces", "", "", "list_namespaces()"],
    ["putDefaultQuota", "", "", "put_default_quota($)"],
    ["getDefaultQuota", "", "", "get_default_quota()"],
    ["limits", "", "", "limits()"],
    ["audit", "", "", "audit()"],
    ["cluster", "", "", "cluster()"],
];

/// The id and label of each language that readers can choose in the API reference.
pub(super) const SDKS: [(&str, &str); 4] = [
    ("curl", "curl"),
    ("python", "Python"),
    ("typescript", "TypeScript"),
    ("rust", "Rust"),
];

/// Returns an operation's code example for each of [`SDKS`]. An SDK without an example gets the curl command.
pub(super) fn of(path: &str, method: &str, operation: &Value) -> [String; 4] {
    let example = Example::new(path, method, operation);
    let curl = example.curl();
    let Some([_, python, typescript, rust]) = CALLS.iter().find(|[id, ..]| operation["operationId"] == *id) else {
        return std::array::from_fn(|_| curl.clone());
    };

    [
        curl,
        example.python(python),
        example.typescript(typescript),
        example.rust(rust),
    ]
}

/// An example request, which can be written in each language.
struct Example<'a> {
    method: &'a str,
    /// The path, with example values in place of its parameters.
    path: String,
    /// The value of the first path parameter, such as a task id.
    name: &'a str,
    body: Option<&'a Value>,
}

impl<'a> Example<'a> {
    /// Takes the example values from an `operation` of the OpenAPI document.
    fn new(path_template: &str, method: &'a str, operation: &'a Value) -> Self {
        let mut path = path_template.to_owned();
        let mut first_value = None;
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            if parameter["in"] == "path" {
                let name = parameter["name"].as_str().unwrap_or_default();
                let value = parameter["example"].as_str().unwrap_or_default();
                path = path.replace(&format!("{{{name}}}"), value);
                first_value.get_or_insert(value);
            }
        }

        let bodies = operation["requestBody"]["content"]["application/json"]["examples"].as_object();
        let first_body = bodies.and_then(|bodies| bodies.values().next());

        Self {
            method,
            path,
            name: first_value.unwrap_or_default(),
            body: first_body.map(|example| &example["value"]),
        }
    }

    fn curl(&self) -> String {
        let Self { method, path, .. } = self;
        let verb = if *method == "GET" {
            String::new()
        } else {
            format!(" -X {method}")
        };
        let data = self.body.map_or_default(|body| format!(" \\\n  -d '{body}'"));
        format!("curl{verb} http://127.0.0.1:8000{path}{data}")
    }

    fn python(&self, template: &str) -> String {
        let Self { method, path, .. } = self;
        let call = match (template, self.body) {
            ("", None) => format!("request(\"{method}\", \"{path}\")"),
            ("", Some(body)) => format!("request(\"{method}\", \"{path}\", json={})", literal(body)),
            (_, body) => self.fill(template, &arguments(body.unwrap_or(&Value::Null))),
        };
        format!("client.{call}")
    }

    fn typescript(&self, template: &str) -> String {
        let Self { method, path, .. } = self;
        let call = match (template, self.body) {
            ("", None) => format!("request(\"{method}\", \"{path}\")"),
            ("", Some(body)) => format!("request(\"{method}\", \"{path}\", {{ body: {body:#} }})"),
            (_, body) => self.fill(template, &format!("{:#}", body.unwrap_or(&Value::Null))),
        };
        format!("await client.{call};")
    }

    fn rust(&self, template: &str) -> String {
        if template.is_empty() {
            return self.curl();
        }

        let call = self.fill(template, "&serde_json::from_str(body)?");
        if template.contains('$') {
            let body = self.body.unwrap_or(&Value::Null);
            format!("let body = r#\"{body}\"#;\nclient.{call}.await?;")
        } else {
            format!("client.{call}.await?;")
        }
    }

    /// Replaces the placeholders in one of the templates of [`CALLS`].
    fn fill(&self, template: &str, body: &str) -> String {
        template.replace('@', &format!("\"{}\"", self.name)).replace('$', body)
    }
}

/// Formats the members of a JSON object as Python keyword arguments.
fn arguments(body: &Value) -> String {
    let Some(members) = body.as_object() else {
        return literal(body);
    };
    let arguments = members.iter().map(|(name, value)| format!("{name}={}", literal(value)));
    arguments.collect::<Vec<_>>().join(", ")
}

/// Formats a JSON value as a Python literal.
fn literal(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(literal).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| format!("{name:?}: {}", literal(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
        Value::Number(_) | Value::String(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_names_a_method_that_its_sdk_has() {
        let python = include_str!("../../sdk/python/src/xcron/_calls.py");
        let typescript = [
            include_str!("../../sdk/typescript/src/tasks.ts"),
            include_str!("../../sdk/typescript/src/resources.ts"),
        ]
        .concat();
        let rust = [
            include_str!("../../client/tasks.rs"),
            include_str!("../../client/operations.rs"),
            include_str!("../../client/admin.rs"),
            include_str!("../../client/alerts.rs"),
            include_str!("../../client/calendars.rs"),
            include_str!("../../client/jobs.rs"),
            include_str!("../../client/runs.rs"),
        ]
        .concat();
        for [_, calls @ ..] in CALLS {
            for (call, source) in calls.into_iter().zip([python, &typescript, &rust]) {
                let call = call.trim_start_matches("tasks().");
                let name = call.split('(').next().and_then(|path| path.rsplit('.').next());
                assert!(
                    call.is_empty() || source.contains(&format!(" {}(", name.expect("a name"))),
                    "{call}"
                );
            }
        }
    }
}
