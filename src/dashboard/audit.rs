//! `/audit`: the audit log of all nodes.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::format::grouped;
use crate::visit::{PageResult, Visit};
use xcron_types::audit::{AuditFilter, AuditKind, AuditLog, MissingNode, MissingReason};

const ROWS: usize = 100;

#[derive(Template)]
#[template(path = "audit.html")]
struct Audit<'a> {
    v: &'a Visit,
    log: AuditLog,
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let given = |name| visit.fields.given(name).map(str::to_owned);
    let kind = match visit.fields.given("kind") {
        None => Some(AuditKind::Change),
        Some("all") => None,
        Some(kind) => {
            let unknown = |_| PageError::bad_request("`kind` must be change, read, refused or all");
            Some(kind.parse().map_err(unknown)?)
        }
    };
    let filter = AuditFilter {
        kind,
        who: given("who"),
        task: given("task"),
        in_namespace: given("in_namespace"),
        search: given("search"),
        node: given("node"),
        since: visit.instant("since")?,
        until: visit.instant("until")?,
    };

    let mut request = visit.api.audit().query(&filter).page_size(ROWS);
    if let Some(token) = visit.fields.given("page_token") {
        request = request.param("page_token", token);
    }
    let log = request.await?;
    Ok(visit.show(visit.t("Audit log"), &Audit { v: &visit, log }))
}

impl Audit<'_> {
    fn why(&self, missing: &MissingNode) -> String {
        let v = self.v;
        let phrase = match missing.reason {
            MissingReason::OtherRelease => v.t("Entries of node {} are missing: it runs another release."),
            MissingReason::Starting => v.t("Entries of node {} are missing: it is still reading its files."),
            MissingReason::Unreadable => v.t("Entries of node {} are missing: it cannot read its files."),
            MissingReason::Left => v.t("Entries of node {} are missing: it has left the cluster."),
            MissingReason::NotResponding | MissingReason::Unknown => {
                v.t("Entries of node {} are missing: it does not respond.")
            }
        };
        phrase.with(&missing.node).to_string()
    }
}
