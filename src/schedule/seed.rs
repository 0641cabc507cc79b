//! The choices that belong to one task: they look random, and are the same on every node and after every restart.
//!
//! They decide what `~` stands for in a crontab line, and how long a task with `jitter` waits. Tasks depend on them, so the
//! arithmetic is frozen; a test checks it.

use xcron_types::id::TaskKey;

/// The place of the delay among the choices of a task. Those of the fields are below it.
const DELAY: u64 = 1 << 32;

/// Made from a task's id. The default belongs to no task: it is for a line that is looked at by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seed(u64);

impl Seed {
    pub fn of(key: TaskKey) -> Self {
        let [high @ .., _, _, _, _, _, _, _, _] = key.0;
        Self(u64::from_be_bytes(high))
    }

    /// How long after a due time the fire starts, up to `jitter_ms`.
    pub fn delay_ms(self, jitter_ms: u64) -> u64 {
        self.pick(DELAY, jitter_ms.saturating_add(1))
    }

    /// A number below `count`, each with the same chance. `place` tells the choices of one task apart.
    pub(super) fn pick(self, place: u64, count: u64) -> u64 {
        // The finalizer of splitmix64 spreads similar values over all 64 bits.
        let mut mixed = self.0.wrapping_add((place + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let scaled = (u128::from(mixed) * u128::from(count)) >> 64;
        u64::try_from(scaled).expect("it is below count")
    }
}
