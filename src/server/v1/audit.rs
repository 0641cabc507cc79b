//! `GET /v1/audit`: the audit logs of all nodes, as one list.
//!
//! Each node searches the entries in its memory for one page, which is bounded in count and bytes. This node merges those pages.

use std::cmp::Reverse;

use axum::extract::State;
use futures_util::future::join;
use hyper::Uri;

use crate::auth::audit::listed::{NodePage, Position, Search};
use crate::http::{ApiError, Json, Operation, Page, Query, Routes, next_page};
use crate::v1::page_tokens::PageTokens;
use crate::{ApiState, Shared};
use xcron_types::audit::{AuditFilter, AuditLog, MissingNode, MissingReason};
use xcron_types::common::PageQuery;
use xcron_types::id::NodeHex;
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::tokens::Scope;

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default().route(&LIST, list)
}

static LIST: Operation = Operation {
    id: "audit",
    summary: "List the audit log",
    description: "Returns the entries of all nodes, newest first, and by default 1,000 on a page. Each node lists its last 10,000 \
                  changes, 1,000 reads and 1,000 denied requests. The caller with the most entries loses them first. `audit.log` and \
                  `refused.log` in its data directory hold more. Writes to timers are recorded only if `audit_writes` is set.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/audit")
};

/// One node's part of a page.
struct NodePart {
    id: String,
    name: Option<String>,
    page: NodePage,
}

async fn list(
    State(api): Shared,
    uri: Uri,
    Query(filter): Query<AuditFilter>,
    Query(paging): Query<PageQuery>,
) -> Result<Page<Json<AuditLog>>, ApiError> {
    if let (Some(since), Some(until)) = (filter.since, filter.until)
        && since > until
    {
        return Err(ApiError::malformed("`since` must not be after `until`"));
    }

    let filter_text = xcron_types::query::encode(&filter);
    let tokens = PageTokens::new(&api, format!("audit {:x} {filter_text}", api.cluster.id()));
    let before = match paging.token() {
        Some(token) => Some(tokens.read(token, |position| serde_json::from_str(position).ok())?),
        None => None,
    };
    let limit = paging.page_size.map_or(LIST_TASKS_MAX, |_| paging.size());
    let search = Search { filter, before, limit };

    let mut parts = search_all_nodes(&api, &search).await;
    if let Some(wanted) = &search.filter.node {
        parts.retain(|part| part.id.starts_with(wanted) || part.name.as_ref() == Some(wanted));
        if parts.is_empty() {
            let message =
                format!("invalid `node`: no node has the name or id {wanted:?}; GET /v1/cluster lists the nodes");
            return Err(ApiError::malformed(message));
        }
    }

    let (mut log, last) = merge(parts, limit);
    log.next_page_token =
        last.map(|last| tokens.token(&serde_json::to_string(&last).expect("plain structs always encode")));
    let link = log.next_page_token.as_ref().map(|token| next_page(&uri, token));
    Ok(Page(Json(log), link))
}

async fn search_all_nodes(api: &ApiState, search: &Search) -> Vec<NodePart> {
    let own_node = api.cluster.own_node().unwrap_or_default();
    let request = serde_json::to_string(search).expect("plain structs always encode");
    let (own_page, replies) = join(
        api.audit.search(own_node, search),
        api.cluster.search_other_audit_logs(request),
    )
    .await;

    let own_id = NodeHex(own_node).to_string();
    let mut parts = vec![NodePart {
        name: api.cluster.names().remove(&own_id),
        id: own_id,
        page: own_page,
    }];
    for reply in replies {
        let page = reply
            .page
            .and_then(|page| serde_json::from_str(&page).map_err(|_| MissingReason::OtherRelease));
        parts.push(NodePart {
            id: NodeHex(reply.node).to_string(),
            name: reply.name,
            page: page.unwrap_or_else(|reason| NodePage {
                missing: Some(reason),
                ..NodePage::default()
            }),
        });
    }
    parts
}

/// Merges the nodes' pages into one. Also returns the position of its last entry, if more entries follow.
fn merge(parts: Vec<NodePart>, limit: usize) -> (AuditLog, Option<Position>) {
    let mut log = AuditLog::default();
    let mut entries = Vec::new();
    // A node with more entries has told nothing of the time before its last one, so the page must end there.
    let mut earliest_complete = None;

    for NodePart { id, name, page } in parts {
        let node = name.unwrap_or(id);
        log.omitted += page.omitted;
        if page.has_more {
            earliest_complete = earliest_complete.max(page.entries.last().map(|(position, _)| *position));
        }
        for (position, mut entry) in page.entries {
            entry.node = Some(node.clone());
            entries.push((position, entry));
        }
        if let Some(reason) = page.missing {
            log.missing_nodes.push(MissingNode { node, reason });
        }
    }

    let has_more = earliest_complete.is_some() || entries.len() > limit;
    entries.retain(|(position, _)| Some(*position) >= earliest_complete);
    entries.sort_unstable_by_key(|(position, _)| Reverse(*position));
    entries.truncate(limit);

    let last = entries.last().map(|(position, _)| *position);
    log.entries = entries.into_iter().map(|(_, entry)| entry).collect();
    (log, if has_more { last } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::audit::listed::tests::entry;

    fn part(node: u64, times_ms: &[u64], has_more: bool) -> NodePart {
        let positions = times_ms.iter().map(|&at_ms| Position { at_ms, node, number: 0 });
        NodePart {
            id: node.to_string(),
            name: None,
            page: NodePage {
                entries: positions.map(|position| (position, entry("change", "", 0))).collect(),
                has_more,
                ..NodePage::default()
            },
        }
    }

    /// The node of each entry, and the time at which the next page continues.
    fn merged(parts: Vec<NodePart>, limit: usize) -> (String, Option<u64>) {
        let (log, last) = merge(parts, limit);
        let nodes = log.entries.into_iter().filter_map(|entry| entry.node).collect();
        (nodes, last.map(|last| last.at_ms))
    }

    #[test]
    fn the_newest_entries_of_all_nodes_fill_a_page() {
        let parts = || vec![part(1, &[9, 5], false), part(2, &[7, 3], false)];
        assert_eq!(merged(parts(), 3), ("121".to_owned(), Some(5)));
        assert_eq!(merged(parts(), 4), ("1212".to_owned(), None));
    }

    #[test]
    fn a_page_ends_where_a_node_has_cut_its_own() {
        let parts = vec![part(1, &[9, 5], false), part(2, &[7], true)];
        assert_eq!(merged(parts, 10), ("12".to_owned(), Some(7)));
    }
}
