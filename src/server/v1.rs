//! The routes under `/v1`, with one module for each resource.

use crate::http::Routes;

pub use batch::BatchPlaces;
pub use forecast::Forecasts;

mod actions;
pub(crate) mod audit;
pub(crate) mod backup;
mod batch;
mod bulk;
pub(crate) mod cluster;
pub(crate) mod directory;
mod events;
mod explain;
pub(crate) mod export;
mod fires;
pub(crate) mod flows;
mod forecast;
pub(crate) mod limits;
mod list;
pub(crate) mod namespaces;
mod operations;
pub(crate) mod page_tokens;
mod paging;
mod redrive;
pub(crate) mod secrets;
mod tasks;
pub(crate) mod tokens;
pub(crate) mod verify;
mod writes;

/// In the order of the OpenAPI document.
pub(crate) fn routes() -> Routes {
    list::routes()
        .merge(tasks::routes())
        .merge(actions::routes())
        .merge(batch::routes())
        .merge(bulk::routes())
        .merge(operations::routes())
        .merge(fires::routes())
        .merge(redrive::routes())
        .merge(explain::routes())
        .merge(events::routes())
        .merge(forecast::routes())
}
