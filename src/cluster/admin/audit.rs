//! Searches the audit logs of the other nodes. A search and its result are JSON that only the server reads.

use std::time::Duration;

use futures_util::future::join_all;

use crate::admin::Cluster;
use crate::admin::roster::OtherNode;
use crate::admin::status::{self, Answer, Request};
use crate::net::Service;
use crate::peer::Call;
use xcron_types::audit::MissingReason;
use xcron_types::id::NodeId;

/// Longer than a node waits for its files after a start.
const SEARCH_DEADLINE: Duration = Duration::from_secs(4);

/// Another node's result of a search, or why there is none.
pub struct AuditReply {
    pub node: NodeId,
    pub name: Option<String>,
    pub page: Result<String, MissingReason>,
}

impl Cluster {
    /// Has a reply for every other node that is known, including those that are down.
    pub(super) async fn search_other_audit_logs(&self, search: String) -> Vec<AuditReply> {
        let request = Request::Audit(search);
        let replies = self.other_nodes().into_iter().map(async |other| AuditReply {
            node: other.node,
            page: self.search_audit_log(&other, &request).await,
            name: other.name,
        });
        join_all(replies).await
    }

    async fn search_audit_log(&self, other: &OtherNode, request: &Request) -> Result<String, MissingReason> {
        let routes = &self.0.routes;
        let view = self.0.view.borrow().clone();
        let silence = if other.has_left {
            MissingReason::Left
        } else {
            MissingReason::NotResponding
        };

        let member = view.members.get(&other.node);
        if !member.is_some_and(|member| routes.links.is_running(member)) {
            return Err(silence);
        }

        let call = routes.call(other.node, Service::Cluster, status::encode(request), SEARCH_DEADLINE);
        let Ok(answer) = call.await else {
            return Err(silence);
        };
        match status::decode(&answer) {
            Ok(Answer::Audit(page)) => Ok(page),
            // A node responds with no bytes to a request that it does not know.
            _ => Err(MissingReason::OtherRelease),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_frozen() {
        assert_eq!(*status::encode(&Request::Audit("a".into())), [1, 16, 1, b'a']);
        assert_eq!(*status::encode(&Answer::Audit("a".into())), [1, 16, 1, b'a']);
    }
}
