//! Dispatches an encoded request to its handler.

use bytes::Bytes;

use crate::peer::BoxFuture;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Handler, undecodable};
use crate::router::wire::{self, Codec, WithVerdicts};
use crate::router::{alerts, backups, calendars, details, directory, flows, jobs, reads, runs};
use xcron_core::intent::Request;

pub(super) const FEATURES: &[&[Handler]] = &[
    alerts::HANDLERS,
    backups::requests::HANDLERS,
    calendars::HANDLERS,
    crate::router::continuity::HANDLERS,
    crate::router::forecast::sample::HANDLERS,
    details::requests::HANDLERS,
    directory::requests::HANDLERS,
    flows::requests::HANDLERS,
    crate::router::health::HANDLERS,
    jobs::requests::HANDLERS,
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
            // For each deleted task, this codec also encodes whether its callback had been sent.
            let write_reply_codec = WithVerdicts;

            // These four requests do their own routing, so they are not in the table of handlers.
            if let Some(request) = wire::WRITE.decode(message) {
                let written = self.write(&request).await?;
                return Ok(write_reply_codec.encode(&written));
            }
            if let Some(batch) = Codec::<Vec<Request>>::decode(&wire::BATCH, message) {
                let results = self.write_all(&Vec::from_iter(&batch)).await;
                return Ok(write_reply_codec.encode(&results));
            }
            if let Some(namespaces) = Codec::<Vec<String>>::decode(&wire::USAGE, message) {
                // Report how much of each namespace's quota is used on this node.
                let usage_on_this_node = self.quotas().own(self.groups(), &namespaces);
                return Ok(wire::USAGES.encode(&usage_on_this_node));
            }
            if let Some(cursor) = wire::BACKUP_NEXT.decode(message) {
                let page = self.0.backups.next(self.groups(), &cursor).await?;
                return Ok(wire::BACKUP_PAGE.encode(&page));
            }

            // The handler of any other request is found by the tag at the start of the message.
            let (_tag, handle) = handler(message).ok_or_else(undecodable)?;
            handle(self, message).await
        })
    }
}

fn handler(message: &[u8]) -> Option<&'static Handler> {
    let body = message.get(1..)?;
    FEATURES
        .iter()
        .copied()
        .flatten()
        .find(|(tag, _)| body.starts_with(tag))
}
