//! Requests and responses of `/v1/cluster`, and the health of a node.
