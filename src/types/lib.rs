//! What the server, the client, the command line and the dashboard share: ids, limits, the requests and responses of the API, and
//! the signatures of callbacks.

mod as_text;
pub mod id;
pub mod instant;
pub mod language;
pub mod limits;
pub mod signature;
pub mod text;
