//! The bodies of the requests that create tasks, one by one or many at once, and the results of a batch.

use std::io::Write;

use crate::ledger::CreateAnswer;
use xcron_types::instant::rfc3339_ms;
use xcron_types::problem::{Certainty, Problem};
use xcron_types::v1::{BatchResponse, BatchResult, TaskRevision};

/// What became of a task.
pub fn outcome(result: &BatchResult) -> CreateAnswer {
    match &result.problem {
        None => CreateAnswer::Acked,
        Some(problem) if problem.certainty == Certainty::Unknown => CreateAnswer::Unknown,
        Some(_) => CreateAnswer::Refused,
    }
}

/// What all tasks of a run have in common. The bodies are written as text, which leaves more of the machine to the nodes.
pub struct CreateBodies {
    /// The callback URL without the number of the task.
    pub url: String,
    pub callback_body: String,
    /// The field `delivery` with its comma, or nothing.
    pub delivery: &'static str,
    /// `callback.batch.max`. With it, the number of a task is in its body, and not in its URL.
    pub callback_batch: Option<u16>,
}

impl CreateBodies {
    /// The body of a createTask for the task with this number and due time, in Unix seconds.
    pub fn single(&self, index: u32, due_s: u64) -> Vec<u8> {
        let Self {
            url,
            callback_body,
            delivery,
            ..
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
            callback_batch,
        } = self;
        let mut json = b"[".to_vec();
        // Many tasks are due in the same second.
        let mut at = (0, String::new());
        for (index, due_ms) in tasks {
            if at.0 != due_ms {
                at = (due_ms, rfc3339_ms(due_ms));
            }
            let (comma, at) = (if json.len() > 1 { "," } else { "" }, &at.1);
            let task = format_args!(r#"{comma}{{"schedule":{{"at":"{at}"}},{delivery}"callback":{{"url":"{url}"#);
            match callback_batch {
                None => write!(json, r#"{task}{index}","body":{callback_body}}}}}"#),
                Some(max) => write!(
                    json,
                    r#"{task}","batch":{{"max":{max}}},"body":[{index},{callback_body}]}}}}"#
                ),
            }
            .expect("writing to a Vec does not fail");
        }
        json.push(b']');
        json
    }
}

/// The response of `/v1/tasks` as the result of one task.
pub fn result(response: &[u8]) -> Result<BatchResult, String> {
    let (status, id, problem) = if let Ok(TaskRevision { id, .. }) = serde_json::from_slice(response) {
        (201, Some(id), None)
    } else {
        let problem = serde_json::from_slice::<Problem>(response);
        let problem = problem.map_err(|error| format!("the response is neither a task nor a problem: {error}"))?;
        (problem.status, None, Some(problem))
    };
    let mut result = BatchResult::default();
    result.status = status;
    result.id = id;
    result.problem = problem;
    Ok(result)
}

/// The results of `count` tasks. The error shows the start of the response.
pub fn results(response: &[u8], count: usize) -> Result<Vec<BatchResult>, String> {
    let start = || String::from_utf8_lossy(&response[..response.len().min(200)]).into_owned();
    match serde_json::from_slice(response) {
        Ok(BatchResponse { results, .. }) if results.len() == count => Ok(results),
        Ok(BatchResponse { results, .. }) => Err(format!("{} results for {count} tasks", results.len())),
        Err(error) => Err(format!("the response has no results ({error}): {:?}", start())),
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
            callback_batch: None,
            url: "http://127.0.0.1:9/".to_owned(),
            callback_body: "{}".to_owned(),
            delivery: r#""delivery":"at_most_once","#,
        };
        let json = bodies.batch([(0, 4_000_000_000), (1, 4_000_000_001)].into_iter());
        let items: Vec<&serde_json::value::RawValue> = serde_json::from_slice(&json).expect("an array");
        for (item, url) in items.iter().zip(["http://127.0.0.1:9/0", "http://127.0.0.1:9/1"]) {
            let Ok(BatchItem::Create(None, definition, _)) =
                batch_item(item.get().as_bytes(), &Namespace::default(), 0)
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
            {"index":1,"status":504,"id":"b","problem":{"status":504,"code":"unknown","detail":"lost","certainty":"unknown"}},
            {"index":2,"status":422,"id":"c","problem":{"status":422,"code":"past","detail":"past","certainty":"not_done"}}]}"#;
        let answers: Vec<_> = results(answer, 3).expect("results").iter().map(outcome).collect();
        assert_eq!(
            answers,
            [CreateAnswer::Acked, CreateAnswer::Unknown, CreateAnswer::Refused]
        );
        assert!(results(answer, 2).is_err());
        assert!(results(b"<html>", 1).expect_err("no results").contains("<html>"));
    }
}
