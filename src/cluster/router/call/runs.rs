//! Sends the calls for the list of runs to the right node.
