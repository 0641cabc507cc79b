//! The bounds on the share of replicas and leaderships that one node gets.

/// Largest share of one node, in percent of the mean.
pub const MOST_PERCENT: usize = 105;
/// Smallest share of one node, in percent of the mean.
pub const LEAST_PERCENT: usize = 95;

/// The largest share of `parts` for one of `nodes`.
pub(super) fn max_share_per_node(parts: usize, nodes: usize) -> usize {
    (parts * MOST_PERCENT).div_ceil(100 * nodes)
}

/// The smallest share of `parts` that one of `nodes` should have.
pub(super) fn min_share_per_node(parts: usize, nodes: usize) -> usize {
    parts * LEAST_PERCENT / (100 * nodes)
}
