//! A Bloom filter in memory for a file that was just flushed: tells that the file lacks a key.
//!
//! Every create and every fire looks for a row in all unmerged files. fjall's own filter costs several misses of the processor's cache
//! for each of them, this one a single word (a register-blocked filter; Lang et al., "Performance-optimal filtering", 2019). It is not
//! stored. Made by `flusher.rs`, asked by `runs.rs`.

/// With so many keys in a word, about one of 150 missing keys gets past the filter.
const KEYS_PER_WORD: usize = 4;
const BITS_PER_KEY: u32 = 5;

pub(super) struct Filter(Box<[u64]>);

/// The hash of a key, for this filter and for those of fjall.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(pub(super) u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(lsm_tree::table::filter::standard_bloom::Builder::get_hash(key))
    }

    fn bits(self) -> u64 {
        (0..BITS_PER_KEY).fold(0, |bits, bit| bits | 1 << ((self.0 >> (6 * bit)) % 64))
    }

    fn word(self, words: usize) -> usize {
        usize::try_from(((self.0 >> 32) * words as u64) >> 32).expect("it is below `words`")
    }
}

impl Filter {
    pub(super) fn new(keys: &[KeyHash]) -> Self {
        let mut words = vec![0; keys.len() / KEYS_PER_WORD + 1].into_boxed_slice();
        for key in keys {
            words[key.word(words.len())] |= key.bits();
        }
        Self(words)
    }

    pub(super) fn may_have(&self, key: KeyHash) -> bool {
        key.bits() & !self.0[key.word(self.0.len())] == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_of_the_file_passes_and_few_others_do() {
        let keys: Vec<KeyHash> = (0..20_000_u32).map(|key| KeyHash::of(&key.to_be_bytes())).collect();
        let (own, others) = keys.split_at(10_000);
        let filter = Filter::new(own);
        assert!(own.iter().all(|key| filter.may_have(*key)));
        let passed = others.iter().filter(|key| filter.may_have(**key)).count();
        assert!(passed < 100, "{passed} of 10,000");
    }
}
