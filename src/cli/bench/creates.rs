//! The bodies of the requests that create tasks, one by one or many at once, and the results of a batch.

use std::borrow::Cow;
use std::io::Write;

use serde::Deserialize;

use crate::cli::bench::ledger::CreateAnswer;
use xcron_types::instant::rfc3339_ms;

#[derive(Deserialize)]
struct Answer<'a> {
    #[serde(borrow)]
    results: Vec<ItemResult<'a>>,
}

/// The result of one task. Other fields are ignored.
#[derive(Debug, Deserialize)]
pub struct ItemResult<'a> {
    pub status: u16,
    #[serde(borrow, default)]
    pub id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    pub problem: Option<ItemProblem<'a>>,
}

#[derive(Debug, Deserialize)]
pub struct ItemProblem<'a> {
    #[serde(borrow)]
    pub detail: Cow<'a, str>,
    /// `not_done` or `unknown`.
    #[serde(borrow)]
    certainty: Cow<'a, str>,
}

impl ItemResult<'_> {
    pub fn answer(&self) -> CreateAnswer {
        match &self.problem {
            None => CreateAnswer::Acked,
            Some(problem) if problem.certainty == "unknown" => CreateAnswer::Unknown,
            Some(_) => CreateAnswer::Refused,
        }
    }
}

/// What all tasks of a run have in common.
pub struct CreateBodies {
    /// The callback URL without the number of the task.
    pub url: String,
    pub callback_body: String,
    /// The field `delivery` with its comma, or nothing.
    pub delivery: &'static str,
}

impl CreateBodies {
    /// The body of a createTask for the task with this number and due time, in Unix seconds.
    pub fn single(&self, index: u32, due_s: u64) -> Vec<u8> {
        let Self {
            url,
            callback_body,
            delivery,
        } = self;
        let mut json = Vec::with_capacity(128 + url.len() + callback_body.len());
        write!(
            json,
            r#"{{"type":2,"format":"{due_s}",{delivery}"callback":{{"url":"{url}{index}","body":{callback_body}}}}}"#
        )
        .expect("writing to a Vec does not fail");
        json
    }

    /// The body of a request to `/v1/tasks`. The due time is in Unix milliseconds.
    pub fn exact(&self, index: u32, due_ms: u64) -> Vec<u8> {
        let array = self.batch([(index, due_ms)].into_iter());
        array[1..array.len() - 1].to_vec()
    }

    /// The body of a batch with these tasks.
    pub fn batch(&self, tasks: impl Iterator<Item = (u32, u64)>) -> Vec<u8> {
        let Self {
            url,
            callback_body,
            delivery,
        } = self;
        let mut json = b"[".to_vec();
        // Many tasks are due in the same second.
        let mut at = (0, String::new());
        for (index, due_ms) in tasks {
            if at.0 != due_ms {
                at = (due_ms, rfc3339_ms(due_ms));
            }
            let (comma, at) = (if json.len() > 1 { "," } else { "" }, &at.1);
            write!(
                json,
                r#"{comma}{{"schedule":{{"at":"{at}"}},{delivery}"callback":{{"url":"{url}{index}","body":{callback_body}}}}}"#
            )
            .expect("writing to a Vec does not fail");
        }
        json.push(b']');
        json
    }
}

/// The answer of `/v1/tasks` as the result of one task.
pub fn result(answer: &[u8]) -> Result<ItemResult<'_>, String> {
    #[derive(Deserialize)]
    struct Task<'a> {
        #[serde(borrow)]
        id: Cow<'a, str>,
    }
    let read = match serde_json::from_slice(answer) {
        Ok(problem) => serde_json::from_slice(answer).map(|result| ItemResult {
            problem: Some(problem),
            ..result
        }),
        Err(_) => serde_json::from_slice(answer).map(|Task { id }| ItemResult {
            status: 201,
            id: Some(id),
            problem: None,
        }),
    };
    read.map_err(|error| format!("the answer is neither a task nor a problem: {error}"))
}

/// The results of `count` tasks. The error shows the start of the answer.
pub fn results(answer: &[u8], count: usize) -> Result<Vec<ItemResult<'_>>, String> {
    let start = || String::from_utf8_lossy(&answer[..answer.len().min(200)]).into_owned();
    match serde_json::from_slice::<Answer<'_>>(answer) {
        Ok(Answer { results }) if results.len() == count => Ok(results),
        Ok(Answer { results }) => Err(format!("{} results for {count} tasks", results.len())),
        Err(error) => Err(format!("the answer has no results ({error}): {:?}", start())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::form::read::{BatchItem, batch_item};
    use xcron_types::id::Namespace;

    #[test]
    fn a_node_can_read_the_tasks() {
        let bodies = CreateBodies {
            url: "http://127.0.0.1:9/".to_owned(),
            callback_body: "{}".to_owned(),
            delivery: r#""delivery":"at_most_once","#,
        };
        let json = bodies.batch([(0, 4_000_000_000), (1, 4_000_000_001)].into_iter());
        let items: Vec<&serde_json::value::RawValue> = serde_json::from_slice(&json).expect("an array");
        for (item, url) in items.iter().zip(["http://127.0.0.1:9/0", "http://127.0.0.1:9/1"]) {
            let Ok(BatchItem::Create(None, definition)) = batch_item(item.get().as_bytes(), &Namespace::default(), 0)
            else {
                panic!("{item}");
            };
            assert_eq!(definition.callback.url, url);
        }
        assert_eq!(items.len(), 2);
    }

    #[test]
    fn each_result_says_what_became_of_its_task() {
        let answer = br#"{"results":[{"index":0,"status":201,"id":"a","revision":1},
            {"index":1,"status":504,"id":"b","problem":{"detail":"lost","certainty":"unknown"}},
            {"index":2,"status":422,"id":"c","problem":{"detail":"past","certainty":"not_done"}}]}"#;
        let answers: Vec<_> = results(answer, 3)
            .expect("results")
            .iter()
            .map(ItemResult::answer)
            .collect();
        assert_eq!(
            answers,
            [CreateAnswer::Acked, CreateAnswer::Unknown, CreateAnswer::Refused]
        );
        assert!(results(answer, 2).is_err());
        assert!(results(b"<html>", 1).expect_err("no results").contains("<html>"));
    }
}
