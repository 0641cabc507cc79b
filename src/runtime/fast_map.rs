//! A hash map for the path of every run, where the standard hasher costs a tenth of the time.
//!
//! Its seed is random, and a simulation does not control it: no result may depend on the order of its entries.

pub type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
