//! The steps of a batch that read stored tasks. An ordinary create of a new id needs none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::read_final_health;
use crate::http::objections::Objections;
use crate::v1::batch::Batch;
use crate::v1::defaults::complete;
use xcron_cluster::router::CallResult;
use xcron_core::form::read::BatchItem;
use xcron_core::intent::{self, Intent, Written};
use xcron_types::id::TaskId;
use xcron_types::v1::Health;

/// The most stored tasks that one batch reads at the same time.
const READS_AT_ONCE: usize = 64;

impl Batch {
    /// The creates among `items` to which there is an objection.
    pub(super) fn questionable_creates(&self, items: &[Result<BatchItem, ApiError>]) -> Vec<QuestionableCreate> {
        let mut questionable = Vec::new();
        if self.is_import {
            return questionable;
        }

        for (position, item) in items.iter().enumerate() {
            if let Ok(BatchItem::Create(id, definition, _)) = item
                && let Some(objections) = Objections::to_callback(&self.api, &definition.callback)
            {
                let id_from_key = || self.key.map(|_| self.new_id(self.index + position as u64));
                let id = id.clone().or_else(id_from_key);
                questionable.push(QuestionableCreate {
                    position,
                    id,
                    objections,
                });
            }
        }
        questionable
    }

    /// Completes the items whose defaults depend on their stored tasks. Most batches have none. All reads together get a
    /// quarter of the request's time.
    pub(super) fn apply_defaults<'a>(
        &self,
        api: &'a ApiState,
        items: &'a mut [Result<BatchItem, ApiError>],
    ) -> impl Future<Output = ()> + use<'a> {
        let limit = self.context.timeout.map(|limit| limit / 4);
        let began = api.clock.monotonic();

        let mut reads = Vec::new();
        for (index, item) in (self.index..).zip(items) {
            let Ok(BatchItem::Create(id, _, Some(_))) = item else {
                continue;
            };
            let id = id.clone().or_else(|| self.key.map(|_| self.new_id(index)));

            reads.push(async move {
                let waited = api.clock.monotonic().saturating_sub(began);
                let left = limit.map(|limit| limit.saturating_sub(waited));
                if let Ok(BatchItem::Create(_, definition, Some(defaults))) = item
                    && let Err(error) = complete(api, left, id.as_ref(), definition, *defaults).await
                {
                    *item = Err(error);
                }
            });
        }
        stream::iter(reads).buffer_unordered(READS_AT_ONCE).collect::<()>()
    }
}

pub(super) struct QuestionableCreate {
    /// The position among the items that are done together.
    position: usize,
    /// `None` if the task would get a random id.
    id: Option<TaskId>,
    objections: Objections,
}

/// Replaces each of the `questionable` items by its error, unless it repeats a stored task.
pub(super) async fn refuse_questionable(
    api: &ApiState,
    limit: Option<Duration>,
    questionable: Vec<QuestionableCreate>,
    items: &mut [Result<BatchItem, ApiError>],
) {
    let mut checks = Vec::new();
    for QuestionableCreate {
        position,
        id,
        objections,
    } in questionable
    {
        checks.push(async move { (position, objections.refuse_unless_stored(api, limit, id.as_ref()).await) });
    }

    for (position, result) in join_all(checks).await {
        if let Err(error) = result {
            items[position] = Err(error);
        }
    }
}

/// The results of [`read_final_health`], by the position of their requests.
pub(super) type FinalHealths = BTreeMap<usize, Result<Option<Health>, ApiError>>;

/// Finds out which of the tasks that already existed have finished. Reads nothing for a new task.
pub(super) async fn read_finished(
    api: &ApiState,
    limit: Option<Duration>,
    requests: &[intent::Request],
    written: &[CallResult<Written>],
) -> FinalHealths {
    let mut reads = Vec::new();
    for (position, (request, written)) in requests.iter().zip(written).enumerate() {
        if matches!(request.intent, Intent::Create(_)) && matches!(written, Ok(Written { is_new: false, .. })) {
            reads.push(async move { (position, read_final_health(api, limit, &request.id).await) });
        }
    }
    join_all(reads).await.into_iter().collect()
}
