//! Requests to a Raft group, and how they are routed to a replica. A feature declares its request types with
//! [`requests!`], and `handlers.rs` lists the features.
//!
//! A request is encoded even if this node serves it, so it cannot behave differently on one node and on many.

use bytes::Bytes;

use crate::peer::BoxFuture;
use crate::raft::{Group, Groups};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::wire::Codec;
use xcron_types::id::{GroupId, TaskKey};

pub(super) trait GroupRequest {
    type Reply;

    fn outgoing(&self, groups: &Groups) -> Outgoing;

    fn encode(&self) -> Bytes;

    fn codec() -> impl Codec<Self::Reply>;
}

/// Which replica serves a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Served by the leader. The request must be idempotent, because it is retried when no response arrives.
    Write,
    /// Served by the leader, once it has applied every write that was acknowledged before.
    Linearizable,
    /// Served by the leader immediately, without a read barrier.
    Leader,
    /// Served by the leader if one is known, and otherwise by any replica.
    Newest,
    /// Served by this node's replica if there is one, and otherwise by any replica.
    Nearest,
}

/// An encoded request with its routing information. The type is not generic, so the code that sends requests is
/// compiled only once.
pub(super) struct Outgoing {
    pub(super) message: Bytes,
    pub(super) route: Route,
    pub(super) group: GroupId,
}

/// A request's wire tag, and the function that handles the request.
pub(super) type Handler = (&'static [u8], Serve);
type Serve = for<'a> fn(&'a Replicas, &'a [u8]) -> BoxFuture<'a, Result<Bytes, Refusal>>;

/// A value that determines which group a request goes to: a group id or a task key.
pub(super) trait Home {
    fn group(&self, groups: &Groups) -> GroupId;
}

impl Home for GroupId {
    fn group(&self, _: &Groups) -> GroupId {
        *self
    }
}

impl Home for TaskKey {
    fn group(&self, groups: &Groups) -> GroupId {
        groups.group_of(*self)
    }
}

impl Replicas {
    /// Returns this node's replica of the group, if it may serve a request with this route. Waits for a read barrier if
    /// the route is linearizable.
    pub(super) fn serving(&self, route: Route, id: GroupId) -> BoxFuture<'_, Result<Group, Refusal>> {
        Box::pin(async move {
            if matches!(route, Route::Newest | Route::Nearest) {
                return self.held(id).await;
            }
            let group = self.led(id)?;
            if route == Route::Linearizable {
                self.barrier(&group).await?;
            }
            Ok(group)
        })
    }
}

pub(super) fn undecodable() -> Refusal {
    Refusal::Failed("another node cannot decode the request".to_owned())
}

/// Declares request types, and a `HANDLERS` table for them. Inside the expressions, a request's fields are available as
/// references.
///
/// - `wire`: the request's tag, and the [`Codec`] of its reply. Never reuse a tag.
/// - `to`: the request's [`Route`] and its [`Home`].
/// - `serve`: computes the reply. It may await, and use the two names at the top: the node's [`Replicas`], and the
///   replica of the group.
macro_rules! requests {
    (|$replicas:ident, $group:ident| $(
        $(#[$about:meta])*
        $name:ident($($field:ident: $type:ty),*) -> $reply:ty {
            wire: ($tag:expr, $codec:expr),
            to: ($route:expr, $home:expr),
            serve: $serve:expr,
        }
    )+) => {
        use $crate::router::rpc::{self, Home as _};
        use $crate::router::wire::Codec;

        $(
            $(#[$about])*
            pub(in crate::router) struct $name($(pub(in crate::router) $type),*);

            #[allow(unused_variables, reason = "few fields decide the route")]
            impl rpc::GroupRequest for $name {
                type Reply = $reply;

                fn outgoing(&self, groups: &$crate::raft::Groups) -> rpc::Outgoing {
                    let Self($($field),*) = self;
                    rpc::Outgoing { message: self.encode(), route: $route, group: $home.group(groups) }
                }

                fn encode(&self) -> bytes::Bytes {
                    let Self($($field),*) = self;
                    $crate::router::wire::tagged($tag, &($($field,)*))
                }

                fn codec() -> impl Codec<$reply> {
                    $codec
                }
            }
        )+

        #[allow(unused_variables, reason = "not every request reads its group")]
        pub(in crate::router) const HANDLERS: &[rpc::Handler] = &[$((&$tag, |$replicas, message| Box::pin(async move {
            let ($($field,)*): &($($type,)*) = &$tag.decode(message).ok_or_else(rpc::undecodable)?;
            let $group = &$replicas.serving($route, $home.group($replicas.groups())).await?;
            let reply: &$reply = &$serve;
            Ok($codec.encode(reply))
        }))),+];
    };
}

pub(super) use requests;
