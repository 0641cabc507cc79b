//! `***` stands for a stored secret and never takes it elsewhere; marked headers stay marked; every stored text has a limit.

use serde_json::{Value, json};

use super::*;
use crate::form::read::refuse_hidden;
use crate::task::{Callback, secret};
use xcron_types::limits::{CONTENT_TYPE_BYTES_MAX, HEADER_BYTES_MAX, URL_BYTES_MAX};

fn task(callback: &Value) -> Vec<u8> {
    let task = json!({"schedule": {"every": "1h"}, "callback": callback});
    task.to_string().into_bytes()
}

fn stored() -> Definition {
    let callback = json!({
        "url": "http://a/?n=1&token=hush1",
        "headers": {"X-Pin": "hush2", "accept": "all"},
        "secret_headers": ["X-PIN", "x-pin"],
        "on_result": {"url": "http://b/?token=hush3"},
    });
    whole(&task(&callback), "default", NOW).expect("valid")
}

/// The callback after a patch of it, as a leader makes it.
fn changed(old: &Definition, callback: &Value) -> Result<Callback, Invalid> {
    let (mut new, _) = patched(old, &json!({ "callback": callback }).to_string(), NOW)?;
    refuse_hidden(&mut new.callback, Some(&old.callback)).map(|()| new.callback)
}

#[test]
fn a_masked_task_that_is_sent_back_is_the_stored_one() {
    let old = stored();
    let shown = show::public_spec(&old, |url| secret::masked(url).into()).expect("JSON");
    let shown = serde_json::to_string(&shown).expect("it encodes");
    assert!(
        !shown.contains("hush") && shown.contains(r#""accept":"all""#),
        "{shown}"
    );
    let put = whole(shown.as_bytes(), "default", NOW).expect("valid");
    for mut new in [put, patched(&old, &shown, NOW).expect("valid").0] {
        refuse_hidden(&mut new.callback.clone(), None).expect_err("nothing is stored");
        refuse_hidden(&mut new.callback, Some(&old.callback)).expect("the same targets");
        assert_eq!(new, old);
    }
}

#[test]
fn a_hidden_parameter_goes_only_to_the_target_that_it_was_given_for() {
    let mut old = stored();
    (old.callback.headers, old.callback.secret_headers) = (Vec::new(), Vec::new());
    for (patch, field) in [
        (json!({"url": "http://a:81/?token=***"}), "callback.url"),
        (json!({"url": "https://a/?token=***"}), "callback.url"),
        (json!({"url": "http://b/?token=***"}), "callback.url"),
        (json!({"url": "http://a/?key=***"}), "callback.url"),
        (
            json!({"on_result": {"url": "http://a/?token=***"}}),
            "callback.on_result.url",
        ),
    ] {
        let refused = changed(&old, &patch).expect_err("refused");
        assert_eq!(refused.field(), Some(field), "{patch}");
    }
    let moved = json!({"url": "http://c/", "on_result": {"url": "http://b/new?token=***"}});
    let told = changed(&old, &moved).expect("its own target stays").on_result;
    assert_eq!(told.expect("it stays").url, "http://b/new?token=hush3");
}

#[test]
fn a_mark_ends_only_with_the_value_that_it_hides() {
    for (patch, marks) in [
        (json!({"timeout": "1s"}), &["x-pin"][..]),
        (json!({"headers": {"x-pin": "new"}}), &["x-pin"]),
        (json!({"secret_headers": null}), &["x-pin"]),
        (json!({"secret_headers": ["accept"]}), &["accept", "x-pin"]),
        (json!({"secret_headers": [], "headers": {"x-pin": "new"}}), &[]),
        (json!({"headers": {"x-pin": null}}), &[]),
    ] {
        let new = changed(&stored(), &patch).expect("valid");
        assert_eq!(new.secret_headers, marks, "{patch}");
    }
    let refused = changed(&stored(), &json!({"secret_headers": ["x-pim"]})).expect_err("misspelt");
    assert_eq!(refused.field(), Some("callback.secret_headers"));
}

#[test]
fn stored_secrets_count_towards_the_limits() {
    let mut old = stored();
    old.callback.headers = vec![("x-pin".to_owned(), "s".repeat(HEADER_BYTES_MAX - 10))];
    let with_header = |bytes: usize| changed(&old, &json!({"headers": {"b": "v".repeat(bytes)}}));
    assert_eq!(with_header(4).expect("it fits").header_bytes(), HEADER_BYTES_MAX);
    assert_eq!(with_header(5).expect_err("too long").field(), Some("callback.headers"));

    old.callback.url = format!("http://a/?key={}", "s".repeat(URL_BYTES_MAX - 15));
    let with_path = |path: &str| changed(&old, &json!({"url": format!("http://a/{path}?key=***")}));
    assert_eq!(with_path("p").expect("it fits").url.len(), URL_BYTES_MAX);
    assert_eq!(with_path("pp").expect_err("too long").field(), Some("callback.url"));
}

#[test]
fn a_patch_may_keep_what_exceeds_a_limit_but_not_add_to_it() {
    let (mut old, long) = (stored(), "x".repeat(10 * CONTENT_TYPE_BYTES_MAX));
    old.callback.content_type = Some(long.clone());
    old.callback.headers[0].1 = "x".repeat(2 * HEADER_BYTES_MAX);
    for patch in [json!({"timeout": "1s"}), json!({ "content_type": long })] {
        let new = changed(&old, &patch).expect("it is kept");
        assert_eq!(new.content_type.as_ref(), Some(&long));
    }
    for patch in [json!({"content_type": long[1..]}), json!({"headers": {"b": ""}})] {
        changed(&old, &patch).expect_err("it is new");
    }
}

mod long {
    use super::*;

    /// A field that is added without a limit fails here.
    #[test]
    fn no_field_stores_an_endless_text_or_list() {
        const LONG: usize = 100_000;
        let all = bounds::fields();
        assert!(all.len() > 50, "{}", all.len());
        let long = "A".repeat(LONG);
        let values = [
            json!(long),
            json!(format!("http://h/{long}")),
            json!(format!("{}1s", "0".repeat(LONG))),
            json!({ "a": long }),
            json!({ &long: "a" }),
            json!([long]),
            json!(vec![200; LONG / 4]),
        ];
        for (place, value) in all
            .iter()
            .flat_map(|(place, _)| values.iter().map(move |value| (place, value)))
        {
            let mut task = json!({"schedule": {"cron": "@daily"}, "callback": {"url": "http://h/"}});
            let mut at = &mut task;
            for key in place {
                at = match key.as_str() {
                    "0" => {
                        *at = json!([{"cron": "0 0 1 1 *"}]);
                        &mut at[0]
                    }
                    "any" | "at" | "after" | "every" => {
                        *at = json!({});
                        &mut at[key]
                    }
                    _ => &mut at[key],
                };
            }
            *at = value.clone();
            let read = batch_item(task.to_string().as_bytes(), &Namespace::default(), NOW);
            assert!(format!("{:?}", read.ok()).len() < 2_000, "{place:?}");
        }
    }
}
