//! `/flows`: lists the flows (sets of tasks that share a queue and rate limits, by default one per callback host), with
//! their activity, limits and pauses.

use std::cmp::Reverse;
use std::sync::Arc;

use askama::Template;
use xcron_types::flows::{Flow, PauseFlow};

use crate::error::PageError;
use crate::fields::{encode, with_parameter};
use crate::form::{Edits, Form, Kind};
use crate::format::{filter_of, grouped};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use crate::{limits, saved};
use xcron_types::tokens::Scope;

/// Maximum number of flows on the page. The others can be found by searching for their name.
const ROWS_MAX: usize = 50;

#[derive(Template)]
#[template(path = "flows.html")]
struct Flows<'a> {
    v: &'a Visit,
    found: Vec<Flow>,
    form: Form,
}

impl Flows<'_> {
    /// The page of a target, or else the tasks of a named flow, by which runs cannot be filtered. A pattern leads to
    /// its flows.
    fn link(&self, name: &str) -> String {
        if let Some(start) = name.strip_suffix('*') {
            return self.v.link_to(with_parameter("/flows", "search", start));
        }
        match filter_of(name) {
            "target" => self.v.link_to(with_parameter("/flows/target", "target", name)),
            filter => self.v.task_list_url(filter, name),
        }
    }

    fn badge(&self, flow: &Flow) -> Badge {
        let visit = self.v;
        if flow.paused.is_some() {
            return Badge::new("paused", visit.t("Paused"));
        }

        if flow.name.ends_with('*') {
            return Badge::new("idle", visit.t("For each matching flow"));
        }

        match &flow.activity {
            Some(activity) if activity.breaker.as_str() == "open" => Badge::new("bad", visit.t("Not responding")),
            Some(activity) if activity.failing => Badge::new("warn", visit.t("Last callback failed")),
            Some(activity) if activity.breaker.as_str() == "slowed" => Badge::new("warn", visit.t("Throttled")),
            // A target is listed for its limits alone, and then nothing is known about its health.
            Some(activity)
                if flow.learned.is_none() && activity.per_second == 0.0 && filter_of(&flow.name) == "target" =>
            {
                Badge::new("idle", visit.t("No recent callbacks"))
            }
            _ => Badge::new("good", visit.t("Healthy")),
        }
    }
}

/// The link to the form of limits, filled in with those of `flow`. After saving, the form returns to the current page.
pub(crate) fn limits_form(visit: &Visit, flow: &Flow) -> String {
    let back = visit.here_without(&["edit", "back"]);
    let query = encode(&[("edit", &flow.name), ("back", &back)]);
    visit.link_to(format!("/flows?{query}")) + "#set"
}

/// Fetches the flows with their current activity, sorted with paused and failing ones first.
pub(crate) async fn list(visit: &Visit) -> Result<Vec<Flow>, PageError> {
    let request = visit.in_namespace(visit.api.list_flows());
    let mut flows = request.param("activity", true).await?.flows;

    let is_failing = |flow: &Flow| flow.activity.as_ref().is_some_and(|activity| activity.failing);
    flows.sort_by_key(|flow| Reverse((flow.paused.is_some(), is_failing(flow))));
    Ok(flows)
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let mut found = list(&visit).await?;
    found.retain(|flow| flow.name.contains(visit.fields.get("search")));

    let mut form = edits_of_limits(&visit).await?.form;
    if !visit.fields.is("do", "pause") {
        form.mark_error(&visit);
    }
    Ok(visit.show(visit.t("Targets"), &Flows { v: &visit, found, form }))
}

async fn edits_of_limits(visit: &Visit) -> Result<Edits, PageError> {
    let stored = match limits::edited_name(visit) {
        Some(name) => Some(visit.in_namespace(visit.api.get_flow(name)).await?),
        None => None,
    };
    limits::of_flow(visit, stored.as_ref())
}

pub(crate) async fn change(visit: Arc<Visit>) -> PageResult {
    let name = visit.fields.get("name");
    let request = match visit.fields.get("do") {
        "set" if name.is_empty() => return Err(PageError::invalid("name", "is required")),
        "set" => {
            let edits = edits_of_limits(&visit).await?;
            edits.form.publish_labels(&visit);
            let patch = edits.patch(&visit)?;
            visit.api.update_flow(name, &serde_json::Value::Null).json(patch)
        }
        "pause" => {
            let pause = PauseFlow {
                note: visit.fields.given("note").map(str::to_owned),
                until: visit.instant("until")?,
            };
            visit.api.pause_flow(name, &pause)
        }
        "resume" => visit.api.resume_flow(name),
        _ => return Err(visit.unknown_action()),
    };
    let notes = visit.in_namespace(request).await?.notes;
    let next_page = with_parameter(visit.back().unwrap_or("/flows"), "done", "edit");
    Ok(saved::respond(&visit, &notes, &next_page))
}
