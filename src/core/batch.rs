//! The body of a request with several runs, and what its response says about each of them.
//!
//! The body is a public interface: `xcron_types::webhook::BatchedRun` describes its items.

use std::collections::HashSet;
use std::fmt::Write as _;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::retry::{TargetAnswer, Wish};
use crate::task::BodyFault;
use xcron_types::id::{FireId, TaskId};
use xcron_types::instant::rfc3339_ms;
use xcron_types::text_file::BYTE_ORDER_MARK;

/// Upper bound on the size of one batch item, excluding its task id and body.
const ITEM_BYTES: usize = 160;

/// One run of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    pub id: FireId,
    pub task: &'a TaskId,
    pub due_ms: u64,
    pub attempt: u16,
    pub generation: u64,
    /// The task's callback body, which must be valid JSON.
    pub body: &'a [u8],
}

/// Upper bound on the bytes that one run of this task adds to a batch request.
pub fn item_bytes(task: &TaskId, body: &[u8]) -> usize {
    ITEM_BYTES + task.id().len() + body.len()
}

/// Whether a callback's body can be part of a batch request.
pub fn is_json(body: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(body).is_ok()
}

/// Builds the JSON array for a batch request. Each run's body is copied byte for byte.
///
/// An item looks like `{"id":"…","task":"…","due":"…","attempt":1,"generation":7,"body":…}`.
pub fn body<'a>(items: impl Iterator<Item = Item<'a>> + Clone) -> Vec<u8> {
    let mut json = Vec::with_capacity(items.clone().map(|item| item_bytes(item.task, item.body)).sum());
    let mut due_formatter = DueTimeFormatter::default();
    // The text of the current item up to its body. The buffer is reused for all items.
    let mut head = String::new();

    json.push(b'[');
    for (index, item) in items.enumerate() {
        if index > 0 {
            json.push(b',');
        }

        head.clear();
        write_item_head(&mut head, &item, due_formatter.format(item.due_ms));

        json.extend_from_slice(head.as_bytes());
        json.extend_from_slice(item.body);
        json.push(b'}');
    }
    json.push(b']');
    json
}

/// Appends an item's JSON object to `head`, up to where the value of `body` begins. `due` is the formatted due time.
///
/// The result looks like `{"id":"…","task":"…","due":"…","attempt":1,"generation":7,"body":`.
#[inline]
fn write_item_head(head: &mut String, item: &Item<'_>, due: &str) {
    // The strings are appended directly, which is faster than `write!`. None of them needs JSON escaping.
    head.push_str(r#"{"id":"#);
    write_quoted(head, |text| item.id.write_to(text));

    head.push_str(r#","task":"#);
    write_quoted(head, |text| text.push_str(item.task.id()));

    head.push_str(r#","due":"#);
    write_quoted(head, |text| text.push_str(due));

    let Item {
        attempt, generation, ..
    } = *item;
    write!(head, r#","attempt":{attempt},"generation":{generation},"body":"#).expect("a string takes it");
}

/// Appends whatever `write_content` writes to `text`, in double quotes.
#[inline]
fn write_quoted(text: &mut String, write_content: impl FnOnce(&mut String)) {
    text.push('"');
    write_content(text);
    text.push('"');
}

/// Formats due times, and caches the latest result, because the runs of a batch mostly share their due time.
#[derive(Default)]
struct DueTimeFormatter {
    cached: Option<(u64, String)>,
}

impl DueTimeFormatter {
    /// Returns `due_ms` in RFC 3339 format. Reuses the text of the previous call if that had the same time.
    #[inline]
    fn format(&mut self, due_ms: u64) -> &str {
        if self.cached.as_ref().is_some_and(|(cached_ms, _)| *cached_ms != due_ms) {
            self.cached = None;
        }

        let (_, text) = self.cached.get_or_insert_with(|| (due_ms, rfc3339_ms(due_ms)));
        text
    }
}

/// Returns the run ids in the `failed` list of a successful batch response. `response` is the complete body, and `sent`
/// has the ids of the request.
///
/// Returns an error if the list has anything other than ids from `sent`, and all runs are then retried. Ignoring such
/// entries would hide the failures of a receiver that lists task ids by mistake.
pub fn failed(response: &[u8], sent: impl IntoIterator<Item = FireId>) -> Result<HashSet<FireId>, BodyFault> {
    #[derive(Deserialize)]
    struct Receipt {
        failed: Option<Value>,
    }

    // A response that is not a JSON object has no `failed` list, so all runs have succeeded.
    let response = response.strip_prefix(BYTE_ORDER_MARK).unwrap_or(response);
    if !response.trim_ascii_start().starts_with(b"{") {
        return Ok(HashSet::new());
    }

    let receipt: Receipt = serde_json::from_str(&String::from_utf8_lossy(response)).map_err(|_| BodyFault::NotJson)?;
    let listed = match receipt.failed {
        None => return Ok(HashSet::new()),
        Some(Value::Array(listed)) => listed,
        Some(_) => return Err(BodyFault::BadList),
    };

    let failed: Option<HashSet<FireId>> = listed.iter().map(|id| FireId::parse(id.as_str()?)).collect();
    let failed = failed.ok_or(BodyFault::BadList)?;

    // Every listed id must be one of the request.
    let recognised = sent.into_iter().filter(|id| failed.contains(id)).count();
    if recognised < failed.len() {
        return Err(BodyFault::BadList);
    }
    Ok(failed)
}

/// Rejects a batch response that may conceal a `failed` list: invalid JSON that is declared as JSON (`claims_json`) or
/// contains that key. This happens when PHP prints warnings before the body, for example.
pub fn readable(response: &[u8], claims_json: bool) -> Result<&[u8], BodyFault> {
    let text = String::from_utf8_lossy(response);
    let mut after_mentions = text.split(r#""failed""#).skip(1);
    let may_have_list = claims_json || after_mentions.any(|rest| rest.trim_start().starts_with(':'));

    let is_broken = may_have_list && !text.trim().is_empty() && serde_json::from_str::<IgnoredAny>(&text).is_err();
    if is_broken {
        Err(BodyFault::NotJson)
    } else {
        Ok(response)
    }
}

/// Adjusts the response to a batch so that it cannot end a task. One response covers many tasks, and must not end them
/// all.
pub fn without_end(answer: TargetAnswer, is_success: impl Fn(u16) -> bool) -> TargetAnswer {
    let ignoring_end = |wish| if wish == Wish::EndTask { Wish::Nothing } else { wish };

    match answer {
        // A success stays a success.
        TargetAnswer::Status {
            code,
            retry_after_ms,
            wish,
        } if is_success(code) => TargetAnswer::Status {
            code,
            retry_after_ms,
            wish: ignoring_end(wish),
        },
        // Every failure becomes `Rejected`, which means "failed, whatever the status code". So even a 410 is retried.
        TargetAnswer::Status {
            code,
            retry_after_ms,
            wish,
        }
        | TargetAnswer::Rejected {
            code,
            retry_after_ms,
            wish,
        } => TargetAnswer::Rejected {
            code,
            retry_after_ms,
            wish: ignoring_end(wish),
        },
        // The receiver did not respond, so there is nothing to adjust.
        TargetAnswer::None { .. } => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::id::Namespace;
    use xcron_types::limits::INSTANT_MS_MAX;
    use xcron_types::webhook::BatchedRun;

    fn id(byte: u8) -> FireId {
        [byte; 16].into()
    }

    fn item<'a>(task: &'a TaskId, byte: u8, due_ms: u64, body: &'a str) -> Item<'a> {
        Item {
            id: id(byte),
            task,
            due_ms,
            attempt: 1,
            generation: 7,
            body: body.as_bytes(),
        }
    }

    #[test]
    fn the_body_is_frozen() {
        let namespace = Namespace::parse("shop").expect("a name");
        let task = TaskId::parse("price:1").expect("an id").within(&namespace);
        let items = [item(&task, 1, 0, r#"{"a": 1.50}"#), item(&task, 0xab, 1_001, "null")];
        let json = String::from_utf8(body(items.into_iter())).expect("text");
        let first = r#"{"id":"01010101010101010101010101010101","task":"price:1","due":"1970-01-01T00:00:00.000Z","attempt":1,"generation":7,"body":{"a": 1.50}}"#;
        let second = r#"{"id":"abababababababababababababababab","task":"price:1","due":"1970-01-01T00:00:01.001Z","attempt":1,"generation":7,"body":null}"#;
        assert_eq!(json, format!("[{first},{second}]"));
        let runs: Vec<BatchedRun> = serde_json::from_str(&json).expect("the documented form");
        assert_eq!(runs[1].id, id(0xab).to_string());
    }

    #[test]
    fn the_largest_item_is_within_its_bound() {
        let task = TaskId::parse("t").expect("an id");
        let largest = Item {
            attempt: u16::MAX,
            generation: u64::MAX,
            ..item(&task, 1, INSTANT_MS_MAX, "1")
        };
        assert!(body([largest].into_iter()).len() <= item_bytes(&task, b"1"));
    }

    #[test]
    fn a_response_without_a_list_delivers_all() {
        for response in [
            "",
            "OK",
            "[1]",
            "<html>",
            "{}",
            r#"{"failed":null}"#,
            r#"{"failed":[],"n":2}"#,
        ] {
            assert_eq!(failed(response.as_bytes(), [id(1)]), Ok(HashSet::new()), "{response}");
        }
    }

    #[test]
    fn listed_runs_have_failed() {
        let response = format!("\u{feff} {{\"failed\": [\"{0}\", \"{0}\"]}}\r\n", id(2));
        assert_eq!(failed(response.as_bytes(), [id(1), id(2)]), Ok([id(2)].into()));
    }

    #[test]
    fn a_list_that_cannot_be_used_is_an_error() {
        let unknown = format!(r#"{{"failed":["{}"]}}"#, id(3));
        for response in [
            r#"{"failed":["price:1"]}"#,
            r#"{"failed":[0]}"#,
            r#"{"failed":2}"#,
            &unknown,
        ] {
            assert_eq!(
                failed(response.as_bytes(), [id(1)]),
                Err(BodyFault::BadList),
                "{response}"
            );
        }
        assert_eq!(failed(br#"{"failed":["01"#, [id(1)]), Err(BodyFault::NotJson));
    }

    #[test]
    fn a_response_that_may_hide_a_list_is_no_success() {
        for (response, claims_json, is_readable) in [
            ("ok", false, true),
            ("ok", true, false),
            (" ", true, true),
            ("true", true, true),
            (r#"Warning: {"failed": []}"#, false, false),
        ] {
            assert_eq!(
                readable(response.as_bytes(), claims_json).is_ok(),
                is_readable,
                "{response}"
            );
        }
    }
}
