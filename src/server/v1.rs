//! The routes under `/v1`, with one module for each resource.

use crate::http::Routes;

pub use batch::BatchPlaces;
pub use channels::ChannelParts;
pub use forecast::Forecasts;
pub use jobs::Jobs;
pub use test_call::TestCalls;

mod actions;
mod alerts;
mod audit;
mod backup;
mod batch;
mod bulk;
mod bursts;
mod calendars;
pub(crate) mod channels;
mod clock;
mod cluster;
mod defaults;
pub(crate) mod directory;
mod editor;
mod events;
mod explain;
mod export;
mod fallback_rule;
mod fires;
mod flows;
mod forecast;
mod generations;
pub(crate) mod health;
mod holds;
mod jobs;
mod limits;
mod list;
mod merge_patch;
mod namespaces;
mod operations;
pub(crate) mod page_tokens;
mod paging;
mod periods;
mod reads;
mod redrive;
mod replacement;
mod resource;
mod runs;
pub(crate) mod secrets;
mod started_run;
mod stats;
mod tasks;
mod test_call;
mod tokens;
mod writes;

/// In the order of the OpenAPI document.
#[inline]
pub(crate) fn routes() -> Routes {
    list::routes()
        .merge(tasks::routes())
        .merge(actions::routes())
        .merge(periods::routes())
        .merge(jobs::routes())
        .merge(batch::routes())
        .merge(bulk::routes())
        .merge(operations::routes())
        .merge(fires::routes())
        .merge(redrive::routes())
        .merge(health::routes())
        .merge(runs::routes())
        .merge(stats::routes())
        .merge(explain::routes())
        .merge(test_call::routes())
        .merge(events::routes())
        .merge(forecast::routes())
        .merge(calendars::routes())
        .merge(flows::routes())
        .merge(channels::routes())
        .merge(alerts::routes())
        .merge(namespaces::routes())
        .merge(limits::routes())
        .merge(audit::routes())
        .merge(tokens::routes())
        .merge(secrets::routes())
        .merge(export::routes())
        .merge(backup::routes())
        .merge(cluster::routes())
        .merge(generations::routes())
        .merge(holds::routes())
        .merge(clock::routes())
}
