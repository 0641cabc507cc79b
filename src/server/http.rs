//! What all routes share: connections, limits on bodies and rates, errors, and the routes for monitoring.

pub(crate) mod bodies;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod context;
pub(crate) mod error;
pub(crate) mod guard;
pub(crate) mod health;
pub(crate) mod metrics;
pub(crate) mod monitoring;
pub(crate) mod problem;
pub(crate) mod rate;
pub(crate) mod response_memory;
pub(crate) mod routes;
pub(crate) mod search;
pub(crate) mod server;
pub(crate) mod shares;
pub(crate) mod tls;
pub(crate) mod waiting;
