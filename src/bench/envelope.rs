//! The envelope of the `/xcron/*` answers, with the fields that the bench needs.

use std::borrow::Cow;

use serde::Deserialize;

/// An answer. Other fields are ignored.
#[derive(Debug, Deserialize)]
pub struct Envelope<'a> {
    /// 0 is success.
    pub code: i64,
    /// The error message. Absent on success.
    #[serde(borrow, default)]
    pub message: Option<Cow<'a, str>>,
    /// Present on success.
    #[serde(borrow, default)]
    pub data: Option<Data<'a>>,
}

/// The fields of `data` that the bench reads.
#[derive(Debug, Deserialize)]
pub struct Data<'a> {
    /// The task's id.
    #[serde(borrow, default)]
    pub task_id: Option<Cow<'a, str>>,
}

impl<'a> Envelope<'a> {
    /// Reads an envelope. The error shows the start of the answer.
    pub fn parse(answer: &'a [u8]) -> Result<Self, String> {
        serde_json::from_slice(answer).map_err(|error| {
            let start = String::from_utf8_lossy(&answer[..answer.len().min(80)]).into_owned();
            format!("the response is not an xcron envelope ({error}): {start:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_fields_does_not_matter() {
        let text = r#"{"data":{"task_id":"a\"b","more":[1]},"uuid":"u","code":0}"#;
        let envelope = Envelope::parse(text.as_bytes()).expect("an envelope");
        assert_eq!(envelope.code, 0);
        assert_eq!(envelope.data.and_then(|data| data.task_id).as_deref(), Some("a\"b"));
        let refused = Envelope::parse(br#"{"uuid":"u","code":1003,"message":"no url"}"#).expect("an envelope");
        assert_eq!((refused.code, refused.message.as_deref()), (1003, Some("no url")));
    }

    #[test]
    fn an_invalid_answer_is_shown() {
        for text in ["", "<html>", r#"{"code":"0"}"#, r#"{"data":{}}"#] {
            let error = Envelope::parse(text.as_bytes()).expect_err(text);
            assert!(error.contains("not an xcron envelope"), "{error}");
        }
    }
}
