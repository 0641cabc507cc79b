//! A plan lists every change that `apply` then makes.

use hyper::Method;
use rand::seq::IndexedRandom;
use xcron_types::json::diff::changes;

use crate::apply::*;
use crate::flows::call;
use crate::test_clock::client_of;

const TASKS: usize = 12;

/// Gives each field a random one of its values. Null leaves a field out.
fn choose(random: &mut StdRng, choices: &Value) -> Value {
    let mut chosen = json!({});
    for (name, values) in choices.as_object().expect("an object") {
        let value = values
            .as_array()
            .and_then(|values| values.choose(random))
            .expect("a list");
        if !value.is_null() {
            chosen[name] = value.clone();
        }
    }
    chosen
}

fn random_file(random: &mut StdRng, new_calendar: &str) -> Value {
    let urls = ["http://127.0.0.1:9/staging", "http://127.0.0.1:9/production"];
    let sale = json!({"at": "2027-02-01T08:00:00Z"});
    let business = json!({"cron": "0 1 * * *", "calendar": {"name": new_calendar}});
    let shanghai = json!({"cron": "0 1 1 * *", "timezone": "Asia/Shanghai", "end_at": "2028-01-01T00:00:00Z"});

    let mut tasks = Vec::new();
    for number in 0..TASKS {
        let choices = json!({
            "id": [format!("t{number}")], "schedule": [sale, sale, business, shanghai], "name": [null, "a", "b"],
            "labels": [null, {"team": "a"}], "retry": [null, "quick"], "overdue_after": [null, "1h"],
        });
        let mut task = choose(random, &choices);
        let day = if task["schedule"] == business {
            "{{due-1bd:%F}}"
        } else {
            "{{due:%F}}"
        };
        task["callback"] = choose(
            random,
            &json!({
                "url": urls, "template": [true], "body": [{"day": day}, {"day": day, "price": 2}],
                "headers": [null, {"x-api-key": "k"}], "timeout": [null, "9s"],
            }),
        );
        tasks.push(task);
    }

    let flow = choose(
        random,
        &json!({"name": ["f"], "rate": ["1/s", "2/s"], "concurrency": [null, 3]}),
    );
    let channel = choose(
        random,
        &json!({"name": ["c"], "kind": ["webhook"], "url": urls, "sign_with": [null, "a", "b"]}),
    );
    let rule = choose(
        random,
        &json!({"name": ["r"], "channels": [["c"]], "when": [null, {"late": "5m"}], "digest": [null, "5m"]}),
    );
    json!({"calendars": [{"name": new_calendar}], "flows": [flow], "channels": [channel], "alerts": [rule], "tasks": tasks})
}

/// Reads every item, by its name. The channel's URL is hidden, so it is taken from the `file` that was applied.
async fn stored(setup: &Setup, file: &Value) -> Value {
    let mut client = client_of(&setup.node);
    let mut items = json!({});
    for (kind, key) in [
        ("tasks", "id"),
        ("flows", "name"),
        ("channels", "name"),
        ("alerts", "name"),
    ] {
        let list = call(&mut client, Method::GET, &format!("/v1/{kind}"), Value::Null).await;
        for item in list[kind].as_array().expect("a list") {
            items[item[key].as_str().expect("a name")] = item.clone();
        }
    }
    // This rule belongs to no file. It comes with the first channel, and goes when another rule replaces it.
    items.as_object_mut().expect("an object").remove("fallback");
    items["c"]["url or secret"] = file["channels"][0]["url"].clone();
    items
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_an_apply_changes_its_plan_has_listed() {
    let setup = Setup::new();
    let mut random = random(104);
    let mut client = client_of(&setup.node);
    let mut file = random_file(&mut random, "first");
    setup.ends("apply --yes", &file.to_string(), 0, "applied");

    for round in 0..5 {
        for number in (0..TASKS).filter(|_| random.random()) {
            call(
                &mut client,
                Method::POST,
                &format!("/v1/tasks/t{number}/touch"),
                json!({"at": "2027-02-01T20:00:00Z"}),
            )
            .await;
        }
        let before = stored(&setup, &file).await;

        let new_file = random_file(&mut random, &format!("calendar-{round}"));
        let drops_failures = file["alerts"][0]["when"].is_null() && !new_file["alerts"][0]["when"].is_null();
        if drops_failures {
            for command in ["plan", "apply --yes"] {
                setup.ends(command, &new_file.to_string(), 2, "stop reporting failures");
            }
            assert_eq!(stored(&setup, &file).await, before);
            continue;
        }

        file = new_file;
        let plan = setup.ends("plan --json", &file.to_string(), 0, "");
        let steps: Vec<Value> = plan
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect();
        setup.ends("apply --yes", &file.to_string(), 0, "applied");

        for change in changes(&before, &stored(&setup, &file).await).expect("JSON") {
            let (name, field) = change.field.split_once('.').expect("a field of an item");
            let step = steps.iter().find(|step| step["name"] == name).expect(&plan);
            let listed = step["changes"].to_string();

            let is_listed = match field.split('.').next() {
                // These follow from other changes.
                Some("revision" | "used_by") => true,
                // Only a new schedule may affect the runs.
                Some("next_due_at" | "outcomes" | "counts") => listed.contains(r#""field":"schedule."#),
                _ => listed.contains(&format!(r#""field":"{field}""#)),
            };
            assert!(is_listed, "{change:?} is not in {step}");
        }
    }
}

#[test]
fn a_rule_that_the_node_would_refuse_stops_the_apply_before_its_first_write() {
    let setup = Setup::new();
    let channels = "channels: [{name: c, kind: webhook, url: 'http://127.0.0.1:9/'}]";
    setup.ends(
        "apply --yes",
        &format!("{channels}\nalerts: [{{name: r, channels: [c]}}]"),
        0,
        "applied",
    );

    for (when, cause) in [
        ("{late: 5m}", "stop reporting failures"),
        ("{cluster: true}", "no channel of this rule gets"),
    ] {
        let file =
            format!("calendars: [{{name: new}}]\n{channels}\nalerts: [{{name: r, channels: [c], when: {when}}}]");
        for command in ["plan", "apply --yes"] {
            setup.ends(command, &file, 2, cause);
        }
        setup.types("calendar show new", 3, "");
    }
}

#[test]
fn a_file_without_its_flag_gets_a_hint() {
    for command in ["plan", "apply"] {
        crate::harness::command::ends(&format!("{command} jobs.yaml"), 2, "-f jobs.yaml");
    }
}

#[test]
fn a_postponement_lasts_until_the_file_has_a_new_time() {
    let setup = Setup::new();
    let sale = |hour: &str, price: u32| {
        format!(
            "tasks: [{{id: sale, schedule: {{at: '2027-01-01T{hour}:00:00Z'}}, callback: {{url: 'http://127.0.0.1:9/{price}'}}}}]"
        )
    };
    setup.ends("apply --yes", &sale("08", 1), 0, "");
    setup.types("task touch sale --at 2027-01-01T20:00:00Z", 0, "");

    setup.ends("apply --yes", &sale("08", 2), 0, "1 updated");
    setup.types("clock advance --by 9h", 0, "");
    setup.ends("apply --yes", &sale("08", 3), 0, "1 updated");

    setup.ends("plan", &sale("10", 3), 0, "20:00:00 UTC -> 2027-01-01 10:00:00 UTC");
}
