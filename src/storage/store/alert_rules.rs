//! Decodes a group's copy of the alert rules. Nearly always all groups store the same bytes, so they share one decoded
//! copy. Otherwise each batch of outcomes, and each edit in each group, would decode the rules of all namespaces.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use xcron_core::auxiliary::AuxRow;
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::stored::RecordError;

const DECODED_MAX: usize = 8;

/// The latest rule sets that were decoded, with their stored bytes.
#[derive(Debug, Default)]
pub struct DecodedRules(Mutex<Vec<(Bytes, Arc<RuleSet>)>>);

impl DecodedRules {
    pub(super) fn decode(&self, bytes: &[u8]) -> Result<Arc<RuleSet>, RecordError> {
        let mut cache = self.0.lock();
        if let Some((_, rules)) = cache.iter().find(|(cached, _)| cached == bytes) {
            return Ok(rules.clone());
        }

        let rules = Arc::new(RuleSet::decode(bytes)?);
        cache.insert(0, (Bytes::copy_from_slice(bytes), rules.clone()));
        cache.truncate(DECODED_MAX);
        Ok(rules)
    }
}
