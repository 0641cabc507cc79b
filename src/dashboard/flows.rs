//! `/flows`: lists the flows (sets of tasks that share a queue and rate limits, by default one per callback host), with
//! their activity, limits and pauses.

use std::cmp::Reverse;
use std::sync::Arc;

use askama::Template;
use xcron_types::measured::{MeasuredFlow, MeasuredFlows};

use crate::error::PageError;
use crate::format::{filter_of, grouped};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use xcron_types::flows::Flow;
use xcron_types::tokens::Scope;

/// Maximum number of flows on the page. The others can be found by searching for their name.
const ROWS_MAX: usize = 50;

#[derive(Template)]
#[template(path = "flows.html")]
struct Flows<'a> {
    v: &'a Visit,
    found: Vec<MeasuredFlow>,
}

impl Flows<'_> {
    fn badge(&self, flow: &Flow) -> Badge {
        let v = self.v;
        if flow.paused.is_some() {
            return Badge::new("paused", v.t("Paused"));
        }

        match &flow.activity {
            Some(activity) if activity.breaker.as_str() == "open" => Badge::new("bad", v.t("Not responding")),
            Some(activity) if activity.failing => Badge::new("warn", v.t("Last callback failed")),
            Some(activity) if activity.breaker.as_str() == "slowed" => Badge::new("warn", v.t("Throttled")),
            _ => Badge::new("good", v.t("Healthy")),
        }
    }
}

/// Fetches the flows with their current activity, sorted with paused and failing ones first.
pub(crate) async fn list(v: &Visit) -> Result<Vec<MeasuredFlow>, PageError> {
    let request = v.scoped(v.api.list_flows().decode_as::<MeasuredFlows>());
    let mut flows = request.param("activity", true).await?.flows;

    let is_failing = |flow: &MeasuredFlow| flow.activity.as_ref().is_some_and(|activity| activity.failing);
    flows.sort_by_key(|flow| Reverse((flow.paused.is_some(), is_failing(flow))));
    Ok(flows)
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let mut found = list(&v).await?;
    found.retain(|flow| flow.name.contains(v.fields.get("search")));
    Ok(v.show(v.t("Targets"), &Flows { v: &v, found }))
}

pub(crate) async fn change(v: Arc<Visit>) -> PageResult {
    let name = v.fields.get("name");
    let request = match v.fields.get("do") {
        "set" => v.api.put_flow(name, &v.fields.parse()?),
        "pause" => v.api.pause_flow(name, &v.fields.parse()?),
        "resume" => v.api.resume_flow(name),
        _ => return Err(v.unknown_action()),
    };
    v.scoped(request).await?;
    Ok(v.go("/flows?done=edit"))
}
