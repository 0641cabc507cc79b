//! How nodes work together: `net` connects them, `gossip` finds them, `raft` replicates each group, `placement` moves replicas,
//! `router` takes a request to its group, and `admin` serves the operator.

pub mod admin;
pub mod format1;
pub mod gossip;
pub mod net;
pub mod peer;
pub mod placement;
pub mod raft;
pub mod router;
pub mod supervisor;
