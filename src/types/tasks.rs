//! Requests and responses of `/v1/tasks`.
