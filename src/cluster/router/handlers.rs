//! Dispatches an encoded request to its handler.

use bytes::Bytes;

use crate::peer::BoxFuture;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Handler, undecodable};
use crate::router::wire::{self, Codec, WriteReplyCodec};
use crate::router::{BackupCursor, alerts, backups, calendars, details, directory, flows, jobs, reads, runs};
use xcron_core::intent::Request;

pub(super) const FEATURES: &[&[Handler]] = &[
    alerts::HANDLERS,
    backups::requests::HANDLERS,
    calendars::HANDLERS,
    crate::router::continuity::HANDLERS,
    crate::router::forecast::exact::HANDLERS,
    crate::router::forecast::sample::HANDLERS,
    details::requests::HANDLERS,
    directory::requests::HANDLERS,
    flows::requests::HANDLERS,
    crate::router::handover::HANDLERS,
    crate::router::health::HANDLERS,
    jobs::requests::HANDLERS,
    crate::router::pending::HANDLERS,
    crate::router::periods::HANDLERS,
    reads::HANDLERS,
    runs::requests::HANDLERS,
];

impl Replicas {
    /// Responds to another node's request.
    pub async fn answer(&self, call: &[u8]) -> Bytes {
        let served = self.serve(call).await;
        served.unwrap_or_else(|refusal| wire::REFUSED.encode(&refusal))
    }

    /// Decodes and handles a request, and returns the encoded reply. The future is boxed, so that callers in other
    /// crates do not compile it again.
    pub(super) fn serve<'a>(&'a self, message: &'a [u8]) -> BoxFuture<'a, Result<Bytes, Refusal>> {
        Box::pin(async move {
            // These four requests name no Raft group, so they are not in the table of handlers.
            if let Some(request) = decode_if_tagged::<Request>(&wire::WRITE, message) {
                let written = self.write(&request).await?;
                return Ok(WriteReplyCodec.encode(&written));
            }
            if let Some(requests) = decode_if_tagged::<Vec<Request>>(&wire::BATCH, message) {
                let results = self.write_all(&Vec::from_iter(&requests)).await;
                return Ok(WriteReplyCodec.encode(&results));
            }
            if let Some(namespaces) = decode_if_tagged::<Vec<String>>(&wire::QUOTA_USAGE_REQUEST, message) {
                let usage = self.quotas().usage_on_this_node(self.groups(), &namespaces);
                return Ok(wire::QUOTA_USAGE_REPLY.encode(&usage));
            }
            if let Some(cursor) = decode_if_tagged::<BackupCursor>(&wire::BACKUP_NEXT, message) {
                let page = self.0.backups.next(self.groups(), &cursor).await?;
                return Ok(wire::BACKUP_PAGE.encode(&page));
            }

            // The handler of any other request is found by the tag at the start of the message.
            let (_tag, handle) = handler(message).ok_or_else(undecodable)?;
            handle(self, message).await
        })
    }
}

/// Decodes `message` as a `T`. Returns `None` if it does not start with `tag`, or is malformed.
fn decode_if_tagged<T>(tag: &impl Codec<T>, message: &[u8]) -> Option<T> {
    tag.decode(message)
}

fn handler(message: &[u8]) -> Option<&'static Handler> {
    let body = message.get(1..)?;
    FEATURES
        .iter()
        .copied()
        .flatten()
        .find(|(tag, _)| body.starts_with(tag))
}
