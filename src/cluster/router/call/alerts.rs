//! Sends the calls for alerts to the right node.
