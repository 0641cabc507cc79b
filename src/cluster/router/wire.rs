//! The bytes of requests between nodes and of their responses: a version, a tag, and a value in postcard.
//!
//! Tags and values are frozen, because the other node may run another release.

use bytes::Bytes;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Serialize};

use crate::router::refusal::Refusal;
use xcron_core::directory::Directory;
use xcron_core::intent::Written;
use xcron_core::stored;
use xcron_core::task::TaskView;
use xcron_types::tasks::Fired;

pub(super) const MESSAGE_V1: u8 = 1;
/// The tags of the requests that name no group. `requests!` declares all others.
pub(super) const WRITE: [u8; 1] = [0];
pub(super) const BATCH: [u8; 1] = [10];
pub(super) const QUOTA_USAGE_REQUEST: [u8; 1] = [17];
pub(super) const BACKUP_NEXT: [u8; 1] = [19];

/// The tags of the responses that several requests share.
pub(super) const REFUSED: [u8; 1] = [3];
pub(super) const QUOTA_USAGE_REPLY: [u8; 1] = [12];
pub(super) const BACKUP_PAGE: [u8; 1] = [13];

/// The form of a value on the wire. Usually it is a tag.
pub(super) trait Codec<T> {
    fn encode(&self, value: &T) -> Bytes;

    fn decode(&self, message: &[u8]) -> Option<T>;
}

/// [`Codec::encode`] for a value that borrows.
pub(super) fn tagged<const N: usize>(tag: [u8; N], value: &impl Serialize) -> Bytes {
    let mut message = Vec::with_capacity(192);
    message.push(MESSAGE_V1);
    message.extend(tag);
    postcard::to_extend(value, &mut message).expect("plain structs encode into memory");
    message.into()
}

impl<T: Serialize + DeserializeOwned, const N: usize> Codec<T> for [u8; N] {
    fn encode(&self, value: &T) -> Bytes {
        tagged(*self, value)
    }

    fn decode(&self, message: &[u8]) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(message.strip_prefix(&[MESSAGE_V1])?.strip_prefix(self)?).ok()?;
        rest.is_empty().then_some(value)
    }
}

/// The directory in its stored form, or for `None` this tag.
pub(super) struct DirectoryOr(pub(super) u8);

impl Codec<Option<Directory>> for DirectoryOr {
    fn encode(&self, value: &Option<Directory>) -> Bytes {
        match value {
            Some(directory) => [7].encode(&Bytes::from(stored::encode_directory(directory))),
            None => [self.0].encode(&()),
        }
    }

    fn decode(&self, message: &[u8]) -> Option<Option<Directory>> {
        match Codec::<Bytes>::decode(&[7], message) {
            Some(bytes) => stored::decode_directory(&bytes).ok().map(Some),
            None => [self.0].decode(message).map(|()| None),
        }
    }
}

/// The results of writes. The verdicts of deletes go beside them, under tags of their own.
pub(super) struct WriteReplyCodec;

impl Codec<Written> for WriteReplyCodec {
    fn encode(&self, written: &Written) -> Bytes {
        written
            .fired
            .map_or_else(|| [0].encode(written), |fired| tagged([19], &(written, fired)))
    }

    fn decode(&self, message: &[u8]) -> Option<Written> {
        let deleted = |(written, fired)| with_verdict(written, Some(fired));
        [0].decode(message).or_else(|| [19].decode(message).map(deleted))
    }
}

pub(super) type BatchResults = Vec<Result<Written, Refusal>>;

impl Codec<BatchResults> for WriteReplyCodec {
    fn encode(&self, results: &BatchResults) -> Bytes {
        let verdicts = results.iter().map(|result| result.as_ref().ok()?.fired);
        if verdicts.clone().any(|fired| fired.is_some()) {
            tagged([20], &(results, verdicts.collect::<Vec<_>>()))
        } else {
            [9].encode(results)
        }
    }

    fn decode(&self, message: &[u8]) -> Option<BatchResults> {
        [9].decode(message).or_else(|| {
            let (results, verdicts): (BatchResults, Vec<_>) = [20].decode(message)?;
            let results = results.into_iter().zip(verdicts);
            Some(
                results
                    .map(|(result, fired)| Ok(with_verdict(result?, fired)))
                    .collect(),
            )
        })
    }
}

fn with_verdict(written: Written, fired: Option<Fired>) -> Written {
    Written { fired, ..written }
}

/// If a response cannot be decoded, the result of its request is unknown.
pub(super) fn unreadable() -> Refusal {
    tracing::warn!("cannot decode another node's response");
    Refusal::Unknown
}

/// A task and its state, which are sent in their stored forms.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SentTask(pub(super) TaskView);

impl Serialize for SentTask {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = [stored::encode_task(&self.0.task), stored::encode_state(&self.0.state)];
        rows.map(Bytes::from).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SentTask {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (task, state) = Deserialize::deserialize(deserializer)?;
        Ok(Self(TaskView {
            task: stored::decode_task(task).map_err(D::Error::custom)?,
            state: stored::decode_state(state).map_err(D::Error::custom)?,
        }))
    }
}

#[cfg(test)]
mod tests;
