//! The base of all metrics: the registry, the kinds of metrics, histogram buckets, and the figures of the process.
//!
//! Owns how metrics are declared and encoded. Each module declares its own with `declare!` in its `metrics.rs`;
//! `node/metrics.rs` creates all of them in one registry. Imports no other module.

pub mod buckets;
mod kinds;
mod page;
mod process;
mod registry;

pub use kinds::{Counter, Counters, Gauge, Gauges, Held, Histogram, Histograms, Labels, SecondsCounter, SecondsGauge};
pub use page::PageFormat;
pub use registry::{CONTENT_TYPE, Registry};

/// Declares the metrics of a module: a struct of handles, with `new(&mut Registry)`. The comment on a field is the help text of
/// the metric on `/metrics`. After the kind come the name, and the further arguments of the kind's `register`: label names, or
/// buckets.
///
/// `Default` creates handles without a shared registry, for tests and for tools that run without a node.
#[macro_export]
macro_rules! declare {
    (
        $(#[$about:meta])*
        pub struct $metrics:ident {
            $($(#[doc = $help:literal])+ $field:ident: $kind:ty = $name:literal $(, $more:expr)*;)+
        }
    ) => {
        $(#[$about])*
        #[derive(Debug)]
        pub struct $metrics {
            $($(#[doc = $help])+ pub $field: $kind,)+
        }

        impl $metrics {
            /// Creates the metrics and adds them to `registry`.
            pub fn new(registry: &mut $crate::metrics::Registry) -> Self {
                Self { $($field: <$kind>::register(registry, $name, concat!($($help),+) $(, $more)*),)+ }
            }
        }

        impl Default for $metrics {
            fn default() -> Self {
                Self::new(&mut $crate::metrics::Registry::default())
            }
        }
    };
}
pub use declare;
