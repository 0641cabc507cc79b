//! How namespaces divide a fixed number of places.
//!
//! With fixed shares a few namespaces could take all places. Here a share shrinks as the places run out, so some stay free.

use xcron_types::limits::FREE_PER_PLACE_HELD;

/// Whether a namespace that holds `own` places may take one more, while all namespaces together hold `all` of `total`.
pub const fn has_room(own: usize, all: usize, total: usize) -> bool {
    all < total && (own == 0 || (own + 1) * FREE_PER_PLACE_HELD < total - all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What each namespace gets if they take all that they can, one after the other.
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
}
