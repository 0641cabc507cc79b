//! Relays a call through a third node while the direct link to its destination is broken. Only client requests and
//! cluster administration are relayed, over a single hop. Raft traffic is not, because Raft works without a link
//! between every pair of nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use crate::admin::links::Links;
use crate::admin::status::{self, Answer, Relayed, RelayedCall, Request};
use crate::gossip::ClusterView;
use crate::net::{CallError, Lane, Service};
use crate::peer::{BoxFuture, Call};
use xcron_types::id::NodeId;

/// Calls other nodes, directly if possible and otherwise through a relay node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Routes {
    pub direct: Arc<dyn Call>,
    pub links: Arc<Links>,
    pub view: watch::Receiver<Arc<ClusterView>>,
}

impl Routes {
    /// Sends an administrative request to `node`. Returns `None` if no decodable response arrives within `deadline`.
    pub(super) async fn ask(&self, node: NodeId, request: &Request, deadline: Duration) -> Option<Answer> {
        let answer = self
            .call(node, Service::Cluster, status::encode(request), deadline)
            .await;
        status::decode(&answer.ok()?).ok()
    }

    /// Acts as the relay: forwards another node's call to its destination, and returns the result.
    pub(super) async fn pass_on(&self, call: RelayedCall) -> Relayed {
        let service = if call.is_for_router {
            Service::Router
        } else {
            Service::Cluster
        };
        let deadline = Duration::from_millis(call.deadline_ms.into());

        match self.direct.call(call.to, service, call.request.into(), deadline).await {
            Ok(answer) => Relayed::Answered(answer.into()),
            Err(CallError::NotSent(reason)) => Relayed::NotSent(reason),
            Err(CallError::Unknown(reason)) => Relayed::Unknown(reason),
        }
    }
}

impl Call for Routes {
    /// Calls `to` directly, or through a third node while the direct link is broken. Raft traffic is never relayed.
    fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let relay = self.links.relay_for(&self.view.borrow(), to);
        let relay = match relay {
            Some(relay) if service != Service::Raft => relay,
            _ => return self.direct.call(to, service, request, deadline),
        };

        // The relay must time out before this node does. It may then report that it never sent the request, whereas a
        // timeout here would leave the outcome unknown.
        let relay_deadline = deadline * 9 / 10;

        // The relay gets the call wrapped in a cluster administration request.
        let request = status::encode(&Request::Relay(RelayedCall {
            to,
            // Only `Service::Router` and `Service::Cluster` are relayed, so a flag can tell them apart.
            is_for_router: service == Service::Router,
            deadline_ms: u32::try_from(relay_deadline.as_millis()).unwrap_or(u32::MAX),
            request: request.into(),
        }));

        Box::pin(async move {
            let answer = self.direct.call(relay, Service::Cluster, request, deadline).await?;
            match status::decode(&answer) {
                Ok(Answer::Relayed(Relayed::Answered(answer))) => Ok(answer.into()),
                Ok(Answer::Relayed(Relayed::NotSent(reason))) => Err(CallError::NotSent(reason)),
                Ok(Answer::Relayed(Relayed::Unknown(reason))) => Err(CallError::Unknown(reason)),
                _ => Err(CallError::Unknown("the answer of the relay cannot be read".into())),
            }
        })
    }

    fn tell(&self, to: NodeId, lane: Lane, notice: Bytes) {
        self.direct.tell(to, lane, notice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;

    fn routes(direct: impl Call) -> Routes {
        Routes {
            direct: Arc::new(direct),
            links: Arc::default(),
            view: watch::channel(Arc::new(view(1, 1..=3))).1,
        }
    }

    /// A fake network. `To3` is used by node 1, which reaches only node 3. `To2` is used by node 3, and holds node 2's
    /// response.
    #[derive(Debug)]
    enum Wire {
        To3(Routes),
        To2(Result<Bytes, CallError>),
    }

    impl Call for Wire {
        fn call(
            &self,
            to: NodeId,
            service: Service,
            sent: Bytes,
            _: Duration,
        ) -> BoxFuture<'_, Result<Bytes, CallError>> {
            Box::pin(async move {
                match (self, to, service, status::decode(&sent)) {
                    (Self::To3(relay), 3, Service::Cluster, Ok(Request::Relay(call))) => {
                        Ok(status::encode(&Answer::Relayed(relay.pass_on(call).await)))
                    }
                    (Self::To2(result), 2, Service::Router, _) if sent == "write" => result.clone(),
                    _ => Err(CallError::NotSent("cut".into())),
                }
            })
        }

        fn tell(&self, _: NodeId, _: Lane, _: Bytes) {}
    }

    #[tokio::test]
    async fn a_relayed_call_says_whether_it_may_have_been_executed() {
        for result in [
            Ok(Bytes::from("done")),
            Err(CallError::NotSent("refused".into())),
            Err(CallError::Unknown("late".into())),
        ] {
            let first = routes(Wire::To3(routes(Wire::To2(result.clone()))));
            for _ in 0..2 {
                first.links.record(&view(1, 1..=3), [(2, false), (3, true)]);
            }
            let called = first.call(2, Service::Router, "write".into(), Duration::from_secs(1));
            assert_eq!(called.await, result);
        }
    }

    #[test]
    fn the_bytes_are_frozen() {
        let request = Request::Relay(RelayedCall {
            to: 2,
            is_for_router: true,
            deadline_ms: 9,
            request: vec![7],
        });
        assert_eq!(*status::encode(&request), [1, 4, 2, 1, 9, 1, 7]);
        for (relayed, variant) in [
            (Relayed::Answered(vec![b'a']), 0),
            (Relayed::NotSent("a".into()), 1),
            (Relayed::Unknown("a".into()), 2),
        ] {
            assert_eq!(*status::encode(&Answer::Relayed(relayed)), [1, 4, variant, 1, b'a']);
        }
    }
}
