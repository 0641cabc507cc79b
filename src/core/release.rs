//! Release numbers: they tell which operations and records a release can read.

/// The number of this release. It grows with every addition to operations or stored records.
pub const RELEASE: u16 = SECOND;
/// Version 0.1.0.
pub const FIRST: u16 = 1;
/// Version 0.2.0.
pub const SECOND: u16 = 2;
