//! Sends the calls for the responses of attempts to the right node.
