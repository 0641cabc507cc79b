//! A hash map with a fast hasher, for code that executes for every run. There, the standard hasher would account for a
//! tenth of the processing time.
//!
//! The seed is random even in a simulation, so no result may depend on the iteration order.

pub type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
