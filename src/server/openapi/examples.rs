//! Renders an operation's first example for the API reference, as a curl command and as a call with each SDK.

use serde_json::Value;

/// Each operation's id, and its call templates for Python, TypeScript and Rust. `@` stands for the path parameter, and
/// `$` for the body. With an empty template, Python and TypeScript use the generic `request` method.
pub(super) const CALLS: [[&str; 4]; 61] = [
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
    ["pauseFlow", "pause_flow(@, $)", "flows.pause(@, $)", "pause_flow(@, $)"],
    ["resumeFlow", "resume_flow(@)", "flows.resume(@)", "resume_flow(@)"],
    ["flows", "list_flows()", "flows.list()", "list_flows()"],
    ["getFlow", "get_flow(@)", "flows.get(@)", "get_flow(@)"],
    ["postToken", "", "", "create_token($)"],
    ["whoami", "", "", "whoami()"],
    ["tokens", "", "", "list_tokens()"],
    ["revokeToken", "", "", "revoke_token(@)"],
    ["putNamespace", "", "", "put_namespace(@, $)"],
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
pub(super) fn of(path: &str, method: &str, call: &Value) -> [String; 4] {
    let mut parameters = call["parameters"].as_array().into_iter().flatten();
    let named = parameters.find(|parameter| parameter["in"] == "path");
    let name = named
        .and_then(|parameter| parameter["example"].as_str())
        .unwrap_or_default();
    let in_path = named
        .into_iter()
        .chain(parameters.filter(|parameter| parameter["in"] == "path"));
    let path = in_path.fold(path.to_owned(), |path, named| {
        path.replace(
            &format!("{{{}}}", named["name"].as_str().unwrap_or_default()),
            named["example"].as_str().unwrap_or_default(),
        )
    });
    let examples = call["requestBody"]["content"]["application/json"]["examples"].as_object();
    let body = examples
        .and_then(|examples| examples.values().next())
        .map(|example| &example["value"]);
    let verb = if method == "GET" {
        String::new()
    } else {
        format!(" -X {method}")
    };
    let data = body.map(|body| format!(" \\\n  -d '{body}'")).unwrap_or_default();
    let curl = format!("curl{verb} http://127.0.0.1:8000{path}{data}");
    let Some([_, python, typescript, rust]) = CALLS.iter().find(|[id, ..]| call["operationId"] == *id) else {
        return [(); 4].map(|()| curl.clone());
    };
    let filled = |pattern: &str, body: String| pattern.replace('@', &format!("\"{name}\"")).replace('$', &body);
    let any = body.unwrap_or(&Value::Null);
    let python = match (*python, body) {
        ("", None) => format!("request(\"{method}\", \"{path}\")"),
        ("", Some(body)) => format!("request(\"{method}\", \"{path}\", json={})", literal(body)),
        (pattern, _) => filled(pattern, arguments(any)),
    };
    let typescript = match (*typescript, body) {
        ("", None) => format!("request(\"{method}\", \"{path}\")"),
        ("", Some(body)) => format!("request(\"{method}\", \"{path}\", {{ body: {body:#} }})"),
        (pattern, _) => filled(pattern, format!("{any:#}")),
    };
    let rust = match *rust {
        "" => curl.clone(),
        pattern if pattern.contains('$') => {
            let call = filled(pattern, "&serde_json::from_str(body)?".to_owned());
            format!("let body = r#\"{any}\"#;\nclient.{call}.await?;")
        }
        pattern => format!("client.{}.await?;", filled(pattern, String::new())),
    };
    [
        curl,
        format!("client.{python}"),
        format!("await client.{typescript};"),
        rust,
    ]
}

/// Formats the members of a JSON object as Python keyword arguments.
fn arguments(body: &Value) -> String {
    let argument = |(name, value)| format!("{name}={}", literal(value));
    body.as_object().map_or_else(
        || literal(body),
        |members| members.iter().map(argument).collect::<Vec<_>>().join(", "),
    )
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
