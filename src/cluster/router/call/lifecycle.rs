//! Sends the calls for deleting and reviving tasks to the right node.
