//! A request to a group. A feature declares its own with [`requests!`], and `handlers.rs` lists the features.
//!
//! A request is encoded even if this node serves it, so it cannot behave differently on one node and on many.

use bytes::Bytes;

use crate::peer::BoxFuture;
use crate::raft::{Group, Groups};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::wire::Codec;
use xcron_core::release::Feature;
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
    /// The leader. Without a response the result is unknown, and the request is repeated: it must be idempotent.
    Write,
    /// The leader, once it has applied everything that was acknowledged before.
    Linearizable,
    /// The leader, at once.
    Leader,
    /// The leader if one is known, else any replica.
    Newest,
    /// This node's replica if it has one, else any.
    Nearest,
}

/// An encoded request. From here on nothing is generic, so the code is compiled once.
pub(super) struct Outgoing {
    pub(super) message: Bytes,
    pub(super) feature: Feature,
    pub(super) route: Route,
    pub(super) group: GroupId,
}

/// The tag of a request, and what serves it.
pub(super) type Handler = (&'static [u8], Serve);
type Serve = for<'a> fn(&'a Replicas, &'a [u8]) -> BoxFuture<'a, Result<Bytes, Refusal>>;

/// What names a group.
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
    /// This node's replica, if it may serve the route.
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

/// Declares requests, and `HANDLERS` for them. The expressions see references to a request's fields.
///
/// - `wire`: its tag, the [`Codec`] of its reply, and the [`Feature`] that a node needs to decode it.
/// - `to`: its [`Route`] and its [`Home`].
/// - `serve`: its reply. This may await, and use the two names at the top: the node's [`Replicas`], and the replica of the group.
macro_rules! requests {
    (|$replicas:ident, $group:ident| $(
        $(#[$about:meta])*
        $name:ident($($field:ident: $type:ty),*) -> $reply:ty {
            wire: ($tag:expr, $codec:expr, $feature:expr),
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
                    rpc::Outgoing { message: self.encode(), feature: $feature, route: $route, group: $home.group(groups) }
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
