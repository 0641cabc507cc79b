//! A hash map for the hot path of every run, where the standard hasher would take a tenth of the time.
//!
//! The seed is random even in a simulation, so no result may depend on the iteration order.

pub type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
