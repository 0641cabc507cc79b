//! Divides a fixed capacity fairly among namespaces.
//!
//! With fixed shares, a few namespaces could take everything. Here a share shrinks as the capacity runs out, so some
//! stays free for others.

use std::collections::BTreeMap;

use xcron_types::limits::FREE_PER_PLACE_HELD;

/// Whether a namespace that holds `own` slots may take one more, when `all` of the `total` slots are in use.
pub const fn has_room(own: usize, all: usize, total: usize) -> bool {
    all < total && (own == 0 || (own + 1) * FREE_PER_PLACE_HELD < total - all)
}

/// Tracks how much of a shared resource each holder uses. For resources that namespaces queue for, see
/// `runtime/fair_queue.rs`.
#[derive(Debug)]
pub struct FairShare<K> {
    used: usize,
    /// The amount that each holder uses. Holders that use nothing have no entry.
    held: BTreeMap<K, usize>,
}

impl<K> Default for FairShare<K> {
    fn default() -> Self {
        Self {
            used: 0,
            held: BTreeMap::new(),
        }
    }
}

impl<K: Ord> FairShare<K> {
    pub fn used(&self) -> usize {
        self.used
    }

    pub fn holders(&self) -> usize {
        self.held.len()
    }

    pub fn held_by(&self, holder: &K) -> usize {
        self.held.get(holder).copied().unwrap_or(0)
    }

    /// The part of `total` that other holders do not use. A share is a fixed fraction of this, so the number of holders
    /// need not be known.
    pub fn left_for(&self, holder: &K, total: usize) -> usize {
        total.saturating_sub(self.used - self.held_by(holder))
    }

    /// Whether a request that already uses `held` may take `more`. Its holder is limited to `percent` of what the
    /// others leave free, except that a holder's only request may use all of that.
    pub fn fits(&self, holder: &K, held: usize, more: usize, (total, percent): (usize, usize)) -> bool {
        let held_by_holder = self.held_by(holder);
        let left = self.left_for(holder, total);

        let is_only_request = held_by_holder == held;
        let limit = if is_only_request { left } else { left * percent / 100 };
        held_by_holder + more <= limit
    }

    /// Records that `holder` uses `amount` more, without checking its share.
    pub fn add(&mut self, holder: K, amount: usize) {
        if amount > 0 {
            self.used += amount;
            *self.held.entry(holder).or_default() += amount;
        }
    }

    pub fn remove(&mut self, holder: &K, amount: usize) {
        self.used -= amount;
        match self.held.get_mut(holder) {
            Some(held) if *held > amount => *held -= amount,
            _ => drop(self.held.remove(holder)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of slots that each namespace gets if each in turn takes as many as it can.
    fn greedy(total: usize) -> Vec<usize> {
        let mut all = 0;
        let next = || {
            let own = (0..total).take_while(|own| has_room(*own, all + own, total)).count();
            all += own;
            (own > 0).then_some(own)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn each_namespace_gets_a_quarter_of_what_the_others_have_left() {
        assert_eq!(greedy(1_000)[..3], [250, 187, 140]);
        assert_eq!(greedy(32)[..3], [8, 6, 4]);
    }

    #[test]
    fn many_namespaces_are_needed_to_take_all_places_and_none_is_given_twice() {
        for (total, namespaces) in [(1_000, 20), (32, 10)] {
            let shares = greedy(total);
            assert_eq!(shares.iter().sum::<usize>(), total);
            assert!(shares.len() > namespaces, "{shares:?}");
        }
    }

    #[test]
    fn each_holder_gets_its_part_of_what_the_others_leave() {
        let (mut shares, limit) = (FairShare::default(), (1_600, 25));
        let take_all = |name| {
            while shares.fits(&name, 0, 1, limit) {
                shares.add(name, 1);
            }
            shares.held_by(&name)
        };
        assert_eq!(["a", "b", "c"].map(take_all), [400, 300, 225]);
        assert!(shares.fits(&"d", 0, 675, limit) && !shares.fits(&"d", 0, 676, limit));
        shares.remove(&"a", 400);
        assert_eq!((shares.used(), shares.holders()), (525, 2));
    }
}
