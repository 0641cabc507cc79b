//! Random tasks in every state get random edits, each in a random way. What an edit does not name is unchanged, and no
//! run is sent again.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::StdRng;
use xcron_types::json::merge::merge;
use xcron_types::v1::TaskSpec;

use super::long::every_state::populate;
use super::*;
use crate::harness::random;

const ROUNDS: u32 = 3;
/// The fields of a task that only an edit which names them may change.
const FIELDS: [&str; 9] = [
    "name",
    "labels",
    "schedule",
    "callback",
    "retry",
    "delivery",
    "period",
    "paused",
    "created_at",
];

struct Edit {
    patch: Value,
    /// The same edit for `xcron task update`.
    flags: String,
    moves_runs: bool,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Patch,
    Command,
    WriteBack,
    Sdk,
    Bulk,
}

fn is_one_shot(task: &Value) -> bool {
    task["schedule"]["at"].is_string() || task["schedule"]["after"].is_string()
}

fn random_edit(random: &mut StdRng, task: &Value, round: u32) -> Edit {
    let edit = |patch, flags, moves_runs| Edit {
        patch,
        flags,
        moves_runs,
    };
    let schedule = |field: &str, flag: &str, value: String, moves_runs| {
        edit(
            json!({"schedule": {field: value}}),
            format!("--{flag} {value}"),
            moves_runs,
        )
    };

    let has = |field: &str| !task["schedule"][field].is_null();
    match random.random_range(0..6) {
        0 => edit(json!({"name": format!("n{round}")}), format!("--name n{round}"), false),
        1 => {
            let body = json!({format!("round{round}"): 1});
            edit(
                json!({"callback": {"body": body}}),
                format!("--merge-body {body}"),
                false,
            )
        }
        2 if is_one_shot(task) => schedule("timezone", "timezone", "Asia/Tokyo".to_owned(), false),
        2 if has("cron") => schedule("jitter", "jitter", format!("{}s", round + 1), true),
        _ if has("after") => schedule("after", "after", format!("{}m", 21 + round), true),
        _ if has("at") => schedule("at", "at", format!("2027-01-01T01:0{round}:00.000Z"), true),
        _ if has("cron") => schedule("cron", "cron", "@daily".to_owned(), true),
        _ if has("fixed_delay") => schedule("every", "fixed-delay", format!("{}m", 21 + round), true),
        _ if has("every") => schedule("every", "every", format!("{}m", 21 + round), true),
        _ => schedule("timezone", "timezone", "Asia/Tokyo".to_owned(), false),
    }
}

/// Makes the edit, and returns whether it was accepted. `wanted` is the task with the edit.
async fn make(shop: &Shop, way: Way, edit: &Edit, wanted: &Value) -> bool {
    let id = wanted["id"].as_str().expect("an id");
    let path = format!("tasks/{id}");
    let command = |line: String| xcron(&line, &[("XCRON_API", shop.node.url())]).0 == 0;

    match way {
        Way::Patch => shop.refusal(Method::PATCH, &path, edit.patch.clone()).await.is_none(),
        Way::Command => command(format!("task update {id} {}", edit.flags)),
        Way::WriteBack => shop.refusal(Method::PUT, &path, wanted.clone()).await.is_none(),
        Way::Sdk => {
            let tasks = shop.node.client().tasks();
            let mut read = tasks.get(id).await.expect(id).definition;
            let edited: TaskSpec = serde_json::from_str(&wanted.to_string()).expect("a task");
            read.name = edited.name;
            read.schedule = edited.schedule;
            read.callback = edited.callback;
            tasks.put(id, &read).await.is_ok()
        }
        Way::Bulk => {
            command(format!("task update-many --label id={id} --patch {} --yes", edit.patch))
                && shop.get(&path).await["revision"] != wanted["revision"]
        }
    }
}

async fn edit_and_check(shop: &Shop, random: &mut StdRng, id: &str, round: u32) -> bool {
    let path = format!("tasks/{id}");
    let before = shop.get(&path).await;
    let edit = random_edit(random, &before, round);
    let ways = [Way::Patch, Way::Command, Way::WriteBack, Way::Sdk, Way::Bulk];
    // A bulk update takes no schedule.
    let way = ways[random.random_range(0..ways.len() - usize::from(edit.patch["schedule"].is_object()))];
    let about = format!("{way:?} of {} on {before}", edit.patch);

    let wanted: Value = serde_json::from_str(&merge(&before.to_string(), &edit.patch.to_string())).expect("JSON");
    let is_accepted = make(shop, way, &edit, &wanted).await;
    let after = shop.get(&path).await;
    if !is_accepted {
        assert_eq!(after, before, "{about}");
        let has_next_run = before["next_due_at"].is_string();
        assert!(!has_next_run, "neither a pause nor a skip may block the {about}");
        return false;
    }

    for field in FIELDS {
        assert_eq!(after[field], wanted[field], "{field} after the {about}");
    }
    // An edit of a paused recurring task moves it past the due times of the pause.
    if !edit.moves_runs && (is_one_shot(&before) || before["paused"].is_null()) {
        assert_eq!(after["next_due_at"], before["next_due_at"], "{about}");
    }
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_changes_only_what_it_names_and_sends_no_run_again() {
    let shop = Shop::open().await;
    let mut random = random(118);
    let ids = populate(&shop, &mut random).await;
    for id in &ids {
        let mut task = shop.get(&format!("tasks/{id}")).await;
        task["labels"] = json!({"id": id});
        shop.send(Method::PUT, &format!("tasks/{id}"), task).await;
    }

    let mut verdicts = BTreeSet::new();
    for round in 0..ROUNDS {
        for id in &ids {
            verdicts.insert(edit_and_check(&shop, &mut random, id, round).await);
            if random.random_ratio(1, 6) {
                let touch = json!({"after": "15m"});
                shop.refusal(Method::POST, &format!("tasks/{id}/touch"), touch).await;
            }
        }
        shop.advance(12).await;
    }
    assert_eq!(verdicts.len(), 2, "some edits are accepted, and some refused");
    shop.advance(60).await;

    for id in &ids {
        let task = shop.get(&format!("tasks/{id}")).await;
        let arrivals = shop.sink.of(id);
        let runs: BTreeSet<_> = arrivals.iter().map(|arrival| &arrival.fire).collect();
        let due_times: BTreeSet<_> = arrivals.iter().map(|arrival| arrival.due_ms).collect();

        let runs_max = if is_one_shot(&task) {
            Some(1)
        } else {
            task["schedule"]["max_runs"].as_u64()
        };
        assert!(
            runs_max.is_none_or(|most| runs.len() as u64 <= most),
            "{runs:?} of {task}"
        );
        assert_eq!(runs.len(), due_times.len(), "a due time was sent under two ids: {task}");
    }
}
