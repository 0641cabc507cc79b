//! `/failed`: the failed fires of all tasks. The marked ones can be sent again, or all since an instant after a dry run.

use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::dashboard::ask::Refused;
use crate::dashboard::model::{FailedFire, List};
use crate::dashboard::visit::{Page, Visit};

/// The parameters of `GET /v1/fires` that this page hands on.
const FILTERS: &[&str] = &["since", "label", "target"];
/// The most that one call of the API sends again.
const AT_ONCE: usize = 1_000;

#[derive(Template)]
#[template(path = "failed.html")]
struct Failed<'a> {
    v: &'a Visit,
    /// `None` if the list was refused: the filters stay, so that they can be corrected.
    page: Option<List<FailedFire>>,
    query: String,
}

/// Its form names each fire, so none is sent that has failed since the person has seen the number.
#[derive(Template)]
#[template(path = "redrive.html")]
struct Confirm<'a> {
    v: &'a Visit,
    dry_run: List<FailedFire>,
}

#[derive(Deserialize)]
struct SentAgain {
    redriven: u64,
    refused: Vec<IgnoredAny>,
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    v.who.as_ref().map_err(Clone::clone)?;
    let query = v.fields.query(FILTERS);
    let page = v
        .api
        .list(
            &v.to(format!("/v1/fires?verdict=failed&{query}")),
            v.fields.get("page_token"),
            1,
        )
        .await;
    let page = page.map_err(|refused| v.refuse(refused)).ok();
    Ok(v.show(v.t("Failed fires"), &Failed { v: &v, page, query }))
}

pub(super) async fn send_again(v: Arc<Visit>) -> Page {
    let query = v.fields.query(FILTERS);
    if v.fields.is("do", "all") {
        let path = v.to(format!("/v1/fires?verdict=failed&page_size={AT_ONCE}&{query}"));
        let dry_run = v.api.list(&path, "", 1).await?;
        return Ok(v.show(v.t("Dry run"), &Confirm { v: &v, dry_run }));
    }
    let chosen = v.fields.all("fire").filter_map(|fire| fire.split_once(' '));
    let fires: Vec<Value> = chosen
        .map(|(task, fire)| json!({ "task": task, "fire_id": fire }))
        .collect();
    if fires.is_empty() {
        return Err(Refused::new(v.t("Mark the fires that are to be sent again.")));
    }
    let (body, key) = (
        json!({ "fires": fires }).to_string(),
        [("idempotency-key", v.fields.get("key"))],
    );
    let sent: SentAgain = v.api.send(Method::POST, &v.to("/v1/fires:redrive"), body, &key).await?;
    Ok(v.go(format!(
        "/failed?sent={}&refused={}&{query}",
        sent.redriven,
        sent.refused.len()
    )))
}
