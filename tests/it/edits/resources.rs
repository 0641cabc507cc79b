//! `set` and `update` of flows, quotas, channels, alert rules and calendars.

use futures_util::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;

use super::*;
use crate::harness::command::TeamTokens;
use crate::harness::random;

async fn shop_with_chat() -> Shop {
    let shop = Shop::open().await;
    shop.send(
        Method::PUT,
        "channels/chat",
        json!({"kind": "webhook", "url": shop.sink.url("/ok")}),
    )
    .await;
    shop
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_changes_one_field_and_a_reset_undoes_it() {
    let shop = shop_with_chat().await;
    let settings = async |path: &str| {
        let mut resource = shop.get(path).await;
        // A namespace's usage appears a moment after its quota.
        resource["pending"].take();
        resource
    };

    for (path, set, flags, option, value) in [
        ("flows/f", "flow set f", "--rate 5/s", "concurrency", "7"),
        (
            "namespaces/n",
            "namespace set n",
            "--creates-per-second 5",
            "task-bytes",
            "7",
        ),
        (
            "default-quota",
            "namespace set-default",
            "--pending 5",
            "task-bytes",
            "7",
        ),
        (
            "channels/chat",
            "channel set chat",
            "--kind webhook",
            "sign-with",
            "shop",
        ),
        (
            "alerts/all",
            "alert set all",
            "--channel chat --digest 5m",
            "no-success-for",
            "26h",
        ),
    ] {
        shop.types(&format!("{set} {flags}"), 0, "");
        let before = settings(path).await;

        let update = set.replace("set", "update");
        let note = format!("{}`", option.replace('-', "_"));
        shop.types(&format!("{update} --{option} {value}"), 0, "");
        shop.types(&format!("{set} --reset {option} --dry-run"), 0, &note);
        shop.types(&format!("{update} --reset {option}"), 0, &note);

        assert_eq!(settings(path).await, before);
    }
}

/// An option of a resource: its flag, its place in the definition, and two values. An optional one can be reset.
struct Setting {
    flag: &'static str,
    pointer: &'static str,
    values: [Value; 2],
    is_optional: bool,
}

struct Resource {
    path: &'static str,
    /// The command, with `VERB` in place of `set` or `update`.
    command: &'static str,
    /// Where a response has the definition, and the fields that are no part of it.
    root: &'static str,
    read_only: &'static [&'static str],
    settings: Vec<Setting>,
}

#[expect(clippy::too_many_lines, reason = "a table")]
fn resources() -> Vec<Resource> {
    let optional = |flag, pointer, values| Setting {
        flag,
        pointer,
        values,
        is_optional: true,
    };
    let required = |flag, pointer, values| Setting {
        flag,
        pointer,
        values,
        is_optional: false,
    };
    let counts = || [json!(700), json!(900)];
    let times = || [json!("5m"), json!("7m")];
    let quota = |path, command| Resource {
        path,
        command,
        root: "/quota",
        read_only: &[],
        settings: vec![
            optional("pending", "/pending", counts()),
            optional("creates-per-second", "/creates_per_second", counts()),
            optional("task-bytes", "/task_bytes", counts()),
            optional("attempts-per-second", "/attempts_per_second", counts()),
            optional("callbacks-in-flight", "/callbacks_in_flight", counts()),
        ],
    };

    vec![
        quota("namespaces/n", "namespace VERB n"),
        quota("default-quota", "namespace VERB-default"),
        Resource {
            path: "flows/f",
            command: "flow VERB f",
            root: "",
            read_only: &["name", "paused", "owner"],
            settings: vec![
                optional("rate", "/rate", [json!("5/s"), json!("7/m")]),
                optional("concurrency", "/concurrency", counts()),
            ],
        },
        Resource {
            path: "channels/mail",
            command: "channel VERB mail",
            root: "",
            read_only: &[
                "name",
                "target",
                "used_by",
                "failing",
                "waiting",
                "last_sent_at",
                "owner",
            ],
            settings: vec![
                required("from", "/from", [json!("a@x.example"), json!("b@x.example")]),
                required("to", "/to", [json!(["c@x.example"]), json!(["d@x.example"])]),
                required("username", "/username", [json!("ann"), json!("bob")]),
            ],
        },
        Resource {
            path: "alerts/all",
            command: "alert VERB all",
            root: "",
            read_only: &["name", "created_at", "owner"],
            settings: vec![
                required("digest", "/digest", times()),
                required("failed-after", "/when/failed/after", [json!(2), json!(3)]),
                optional("late", "/when/late", times()),
                optional("running-longer-than", "/when/running_longer_than", times()),
                optional("no-success-for", "/when/no_success_for", times()),
                optional("incidents", "/when/incidents", [json!(true), json!(false)]),
            ],
        },
        Resource {
            path: "calendars/bank",
            command: "calendar VERB bank",
            root: "",
            read_only: &["name", "owner", "version", "updated_at", "warning"],
            settings: vec![
                required(
                    "valid-until",
                    "/valid_until",
                    [json!("2100-12-31"), json!("2101-12-31")],
                ),
                required("weekend", "/weekend", [json!(["SUN"]), json!(["FRI"])]),
            ],
        },
    ]
}

fn put_at(json: &mut Value, pointer: &str, value: Value) {
    *pointer.split('/').skip(1).fold(json, |object, name| &mut object[name]) = value;
}

/// A null means the same as a missing field.
fn without_nulls(mut json: Value) -> Value {
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
        for value in fields.values_mut() {
            *value = without_nulls(value.take());
        }
    }
    json
}

impl Resource {
    /// The stored settings, without what changes by itself.
    async fn read(&self, shop: &Shop) -> Value {
        let response = shop.get(self.path).await;
        let mut settings = response.pointer(self.root).expect("a definition").clone();
        for name in ["version", "updated_at", "waiting"] {
            settings[name].take();
        }
        without_nulls(settings)
    }

    /// Sets or resets one option in a random way, and returns what must be stored afterwards.
    async fn edit(&self, shop: &Shop, dice: &mut StdRng, mut expected: Value) -> Value {
        let setting = &self.settings[dice.random_range(0..self.settings.len())];
        let is_reset = setting.is_optional && dice.random_bool(0.25);
        let value = if is_reset {
            Value::Null
        } else {
            setting.values[dice.random_range(0..2)].clone()
        };
        put_at(&mut expected, setting.pointer, value.clone());

        // A calendar has neither `update` nor `PATCH`.
        let ways = if self.path.starts_with("calendars") { 2 } else { 4 };
        match ["set", "PUT", "update", "PATCH"][dice.random_range(0..ways)] {
            "PUT" => {
                let mut definition = expected.clone();
                let fields = definition.as_object_mut().expect("an object");
                fields.retain(|name, _| !self.read_only.contains(&name.as_str()));
                shop.send(Method::PUT, self.path, without_nulls(definition)).await;
            }
            "PATCH" => {
                let mut patch = json!({});
                put_at(&mut patch, setting.pointer, value);
                shop.send(Method::PATCH, self.path, patch).await;
            }
            verb => {
                let option = if is_reset {
                    format!("--reset {}", setting.flag)
                } else {
                    format!("--{}={}", setting.flag, value.to_string().replace(['"', '[', ']'], ""))
                };
                shop.types(&format!("{} {option}", self.command.replace("VERB", verb)), 0, "");
            }
        }
        without_nulls(expected)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_way_of_editing_a_resource_changes_what_it_does_not_name() {
    const EDITS: usize = 150;

    let shop = Shop::open().await;
    let mail = json!({
        "kind": "email", "url": "smtp://127.0.0.1:9", "from": "x@x.example", "to": ["y@x.example"],
        "username": "x", "password": "secret", "starttls": false,
    });
    shop.send(Method::PUT, "channels/mail?owner=repo", mail).await;
    let rule = json!({"channels": ["mail"], "match": {"labels": {"team": "a"}}});
    shop.send(Method::PUT, "alerts/all?owner=repo", rule).await;
    shop.types("calendar set bank --holiday 2100-03-02 --valid-until 2100-12-31", 0, "");
    shop.types("flow pause f --note maintenance", 0, "");

    let resources = resources();
    let mut expected = join_all(resources.iter().map(|resource| resource.read(&shop))).await;
    let mut dice = random(118);
    for edit in 0..EDITS {
        let index = dice.random_range(0..resources.len());
        expected[index] = resources[index].edit(&shop, &mut dice, expected[index].clone()).await;

        let stored = join_all(resources.iter().map(|resource| resource.read(&shop))).await;
        assert_eq!(stored, expected, "edit {edit}, of {}", resources[index].path);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_cannot_trade_failure_alerts_for_a_new_condition() {
    let shop = shop_with_chat().await;
    shop.types("alert set all --channel chat", 0, "");

    let rule = json!({"channels": ["chat"], "when": {"no_success_for": "26h"}}).to_string();
    let reply = client_of(&shop.node).request(Method::PUT, "/v1/alerts/all", rule).await;

    let text = reply.expect("a response").text();
    assert!(text.contains("would stop reporting failures"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_is_ignored_and_heard_again_keeps_its_tasks() {
    let shop = shop_with_chat().await;
    shop.types("alert set a --channel chat --task t --late 5m", 0, "");

    shop.types("alert set a --ignore", 0, "");
    assert_eq!(shop.get("alerts/a").await["when"], json!({"ignore": true}));

    shop.types("alert set a --channel chat", 0, "");
    let rule = shop.get("alerts/a").await;
    assert_eq!(
        (&rule["match"]["tasks"], &rule["when"]["failed"]["after"]),
        (&json!(["t"]), &json!(1))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_of_different_fields_all_count() {
    let shop = Shop::open().await;
    let limits = ["pending", "creates_per_second", "task_bytes", "attempts_per_second"];

    join_all(limits.map(|limit| shop.send(Method::PATCH, "namespaces/n", json!({limit: 7})))).await;

    let quota = &shop.get("namespaces/n").await["quota"];
    assert!(limits.iter().all(|limit| quota[limit] == 7), "{quota}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_update_does_not_extend_a_teams_rule_to_the_cluster() {
    let shop = shop_with_chat().await;
    let team = TeamTokens::new(shop.node.url()).operate;
    shop.types("alert set operator --channel chat --label a=b", 0, "");
    shop.types_with_token(&team, "alert set wide --channel chat", 0, "");
    shop.types_with_token(&team, "alert set narrow --channel chat --label a=b", 0, "");
    shop.types("alert update wide --cluster", 2, "a team's rule");

    for (rule, covers_cluster) in [("operator", true), ("wide", false), ("narrow", false)] {
        shop.types(&format!("alert update {rule} --late 5m --reset label"), 0, "");

        // Only a rule that covers the cluster can stop doing so.
        let path = format!("alerts/{rule}?dry_run=true");
        let preview = shop
            .send(Method::PATCH, &path, json!({"when": {"cluster": false}}))
            .await;
        assert_eq!(
            preview["notes"].to_string().contains("no longer"),
            covers_cluster,
            "{rule}"
        );
    }
}
