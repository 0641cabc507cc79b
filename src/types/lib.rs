//! What the server, the client, the command line and the dashboard share: ids, limits, the requests and responses of the API, and
//! the signatures of callbacks.

pub mod alerts;
mod as_text;
pub mod audit;
pub mod backup;
pub mod calendars;
pub mod clock;
pub mod cluster;
pub mod common;
pub mod events;
pub mod explain;
pub mod failures;
pub mod fires;
pub mod flows;
pub mod forecast;
pub mod id;
pub mod imports;
pub mod instant;
pub mod jobs;
pub mod json;
pub mod language;
pub mod limits;
pub mod measured;
pub mod namespaces;
pub mod operations;
pub mod problem;
pub mod query;
pub mod resources;
pub mod runs;
pub mod signature;
pub mod task;
pub mod tasks;
pub mod test_call;
pub mod text;
pub mod text_file;
pub mod tokens;
pub mod webhook;
