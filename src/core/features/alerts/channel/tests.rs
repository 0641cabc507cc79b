//! Tests of channels and alert rules: their forms, their place in the directory, their messages and the services' replies.

use super::*;
use crate::features::alerts::rule::Rule;
use crate::form;
use xcron_types::json::{Invalid, parse};

mod directory;
mod forms;
mod replies;
mod texts;

const MAIL: &str = r#""kind":"email","from":"x@example.com","to":["a@example.com"]"#;

fn read_channel(json: &str, old: Option<&Channel>) -> Result<Channel, Invalid> {
    form::channel::read(parse(json.as_bytes())?, old)
}

fn channel(kind: ChannelKind, url: &str) -> Channel {
    read_channel(&format!(r#"{{"kind":"{kind}","url":"{url}"}}"#), None).expect("valid")
}

fn read_rule(json: &str) -> Result<Rule, Invalid> {
    form::rule::read_rule(parse(json.as_bytes())?, 7)
}
