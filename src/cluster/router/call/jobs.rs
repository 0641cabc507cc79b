//! Sends the calls for long jobs to the right node.
