//! `/flows`: targets and flows, what they do now, their limits, and their pauses.

use std::cmp::Reverse;
use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::dashboard::ask::Refused;
use crate::dashboard::fields::encoded;
use crate::dashboard::model::{List, Paused, filter_of, grouped};
use crate::dashboard::visit::{Page, Visit};

/// Further flows are found by their names.
const ROWS_MAX: usize = 50;

#[derive(Template)]
#[template(path = "flows.html")]
struct Flows<'a> {
    v: &'a Visit,
    found: Vec<Flow>,
}

#[derive(Deserialize)]
pub(super) struct Flow {
    pub(super) name: String,
    rate: Option<String>,
    concurrency: Option<u32>,
    pub(super) paused: Option<Paused>,
    pub(super) activity: FlowNow,
}

#[derive(Deserialize)]
pub(super) struct FlowNow {
    per_second: f64,
    in_flight: u64,
    waiting: u64,
    pub(super) breaker: String,
    pub(super) failing: bool,
}

/// Those that need attention first.
pub(super) async fn list(v: &Visit) -> Result<Vec<Flow>, Refused> {
    let mut flows = v.api.get::<List<Flow>>(&v.to("/v1/flows?activity=true")).await?.entries;
    flows.sort_by_key(|flow| Reverse((flow.paused.is_some(), flow.activity.failing)));
    Ok(flows)
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    let mut found = list(&v).await?;
    found.retain(|flow| flow.name.contains(v.fields.get("search")));
    Ok(v.show(v.t("Targets and flows"), &Flows { v: &v, found }))
}

pub(super) async fn change(v: Arc<Visit>) -> Page {
    let (method, rest, body) = match v.fields.get("do") {
        "set" => (Method::PUT, "", v.fields.object(&["rate"], &["concurrency"])),
        "pause" => (Method::POST, "/pause", v.fields.object(&["note"], &[])),
        "resume" => (Method::POST, "/resume", Value::Null),
        _ => return Err(v.no_such_button()),
    };
    let path = v.to(format!("/v1/flows/{}{rest}", encoded(v.fields.get("name"))));
    v.api.change(method, &path, body).await?;
    Ok(v.go("/flows?done=edit"))
}
