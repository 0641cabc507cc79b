//! `machines_replaced_in_turn` with five machines: a new node then takes only some of its predecessor's votes, and other replicas move
//! too.

pub(super) use crate::scenarios::machines_replaced_in_turn::play;
