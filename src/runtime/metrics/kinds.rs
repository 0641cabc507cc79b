//! The kinds of metrics, as cheap handles. Counting allocates only for the first use of a label value, and only kinds with labels
//! take a lock.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::{counter, gauge, histogram};

use crate::metrics::registry::Registry;

/// A value that only grows. The encoder adds `_total` to its name.
#[derive(Clone, Debug, Default)]
pub struct Counter(counter::Counter);

impl Counter {
    pub fn register(registry: &mut Registry, name: &str, help: &str) -> Self {
        Self(registry.add(name, help, counter::Counter::default()))
    }

    pub fn inc(&self) {
        self.0.inc();
    }

    pub fn add(&self, count: u64) {
        self.0.inc_by(count);
    }

    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// A value that goes up and down.
#[derive(Clone, Debug)]
pub struct Gauge {
    value: gauge::Gauge,
    #[cfg(any(test, feature = "testing"))]
    held: counter::Counter,
}

impl Gauge {
    pub fn register(registry: &mut Registry, name: &str, help: &str) -> Self {
        Self {
            value: registry.add(name, help, gauge::Gauge::default()),
            #[cfg(any(test, feature = "testing"))]
            held: counter::Counter::default(),
        }
    }

    /// Sets a whole number, or 1 and 0 for true and false. A value that is too large becomes the largest possible one.
    pub fn set(&self, value: impl TryInto<i64>) {
        self.value.set(value.try_into().unwrap_or(i64::MAX));
    }

    pub fn get(&self) -> i64 {
        self.value.get()
    }

    /// Adds one until the guard is dropped.
    pub fn hold(&self) -> Held {
        self.value.inc();
        #[cfg(any(test, feature = "testing"))]
        self.held.inc();
        Held(self.value.clone())
    }

    /// Number of guards that were created.
    #[cfg(any(test, feature = "testing"))]
    pub fn held(&self) -> u64 {
        self.held.get()
    }
}

/// One counted item of a [`Gauge`]. Dropping it subtracts one.
#[derive(Debug)]
pub struct Held(gauge::Gauge);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// A total of durations, in seconds. The encoder adds `_total` to its name.
#[derive(Clone, Debug)]
pub struct SecondsCounter(counter::Counter<f64, AtomicU64>);

impl SecondsCounter {
    pub fn register(registry: &mut Registry, name: &str, help: &str) -> Self {
        Self(registry.add(name, help, counter::Counter::default()))
    }

    pub fn add(&self, duration: Duration) {
        self.0.inc_by(duration.as_secs_f64());
    }

    pub fn get(&self) -> f64 {
        self.0.get()
    }
}

/// A number of seconds that goes up and down, and may be negative.
#[derive(Clone, Debug)]
pub struct SecondsGauge(gauge::Gauge<f64, AtomicU64>);

impl SecondsGauge {
    pub fn register(registry: &mut Registry, name: &str, help: &str) -> Self {
        Self(registry.add(name, help, gauge::Gauge::default()))
    }

    pub fn set(&self, duration: Duration) {
        self.0.set(duration.as_secs_f64());
    }

    /// Sets an offset, which a `Duration` cannot express if it is negative.
    #[expect(clippy::cast_precision_loss, reason = "exact for 285,000 years")]
    pub fn set_millis(&self, offset_ms: i64) {
        self.0.set(offset_ms as f64 / 1e3);
    }

    /// The current value, or zero if that is negative.
    pub fn get(&self) -> Duration {
        Duration::try_from_secs_f64(self.0.get()).unwrap_or_default()
    }
}

/// Counts how many durations or sizes fall into each bucket.
#[derive(Clone, Debug)]
pub struct Histogram(histogram::Histogram);

impl Histogram {
    pub fn register(registry: &mut Registry, name: &str, help: &str, buckets: &'static [f64]) -> Self {
        Self(registry.add(name, help, Buckets(buckets).new_metric()))
    }

    /// For metrics whose names end in `_seconds`.
    pub fn observe(&self, duration: Duration) {
        self.0.observe(duration.as_secs_f64());
    }

    /// For counts and bytes. Exact below 2^32, which is above every bounded batch.
    pub fn observe_size(&self, size: usize) {
        self.0.observe(u32::try_from(size).map_or(f64::INFINITY, f64::from));
    }

    /// Number of observations.
    #[cfg(any(test, feature = "testing"))]
    pub fn count(&self) -> u64 {
        let lines = shown(&self.0);
        let count = lines.iter().find_map(|line| line.strip_prefix("_count "));
        count.expect("every histogram has one").parse().expect("a number")
    }
}

/// The values of a metric's labels. They are texts and numbers of the program and never come from a client, so there are few.
pub trait Labels: Copy + Debug + 'static {
    /// The names of the labels, in the same order.
    type Names: Copy + Debug;
    type Set: Clone + Debug + Eq + Hash + EncodeLabelSet + Send + Sync + 'static;

    fn with(self, names: Self::Names) -> Self::Set;
}

impl Labels for &'static str {
    type Names = &'static str;
    type Set = [(&'static str, &'static str); 1];

    fn with(self, name: Self::Names) -> Self::Set {
        [(name, self)]
    }
}

impl Labels for (&'static str, u16) {
    type Names = (&'static str, &'static str);
    type Set = ([(&'static str, &'static str); 1], [(&'static str, u16); 1]);

    fn with(self, names: Self::Names) -> Self::Set {
        ([(names.0, self.0)], [(names.1, self.1)])
    }
}

/// A counter for each label value. A value is visible after its first count.
#[derive(Clone, Debug)]
pub struct Counters<L: Labels = &'static str> {
    names: L::Names,
    family: Family<L::Set, counter::Counter>,
}

impl<L: Labels> Counters<L> {
    pub fn register(registry: &mut Registry, name: &str, help: &str, names: L::Names) -> Self {
        let family = registry.add(name, help, Family::default());
        Self { names, family }
    }

    pub fn inc(&self, values: L) {
        self.family.get_or_create(&values.with(self.names)).inc();
    }

    /// The counter of one label value. It is visible from now on, and counting needs no lock.
    pub fn of(&self, values: L) -> Counter {
        Counter(self.family.get_or_create_owned(&values.with(self.names)))
    }

    /// The count of one label value, visible or not.
    #[cfg(any(test, feature = "testing"))]
    pub fn get(&self, values: L) -> u64 {
        let counter = self.family.get(&values.with(self.names));
        counter.map_or(0, |counter| counter.get())
    }

    /// The lines of `/metrics` for this metric, without its name.
    #[cfg(any(test, feature = "testing"))]
    pub fn series(&self) -> Vec<String> {
        let lines = shown(&self.family);
        let mut series: Vec<String> = lines.iter().map(|line| line.replace("_total", "")).collect();
        series.sort();
        series
    }
}

/// A gauge for each value of one label. The values are names that operators choose, and of a bounded number.
#[derive(Clone, Debug)]
pub struct Gauges {
    label: &'static str,
    family: Family<[(&'static str, String); 1], gauge::Gauge>,
}

impl Gauges {
    pub fn register(registry: &mut Registry, name: &str, help: &str, label: &'static str) -> Self {
        let family = registry.add(name, help, Family::default());
        Self { label, family }
    }

    /// The gauge of one value. It is visible from now on, until [`Self::remove`].
    pub fn of(&self, value: &str) -> Gauge {
        Gauge {
            value: self.family.get_or_create_owned(&[(self.label, value.to_owned())]),
            #[cfg(any(test, feature = "testing"))]
            held: counter::Counter::default(),
        }
    }

    pub fn clear(&self) {
        self.family.clear();
    }

    pub fn remove(&self, value: &str) {
        self.family.remove(&[(self.label, value.to_owned())]);
    }
}

/// A histogram for each value of one label.
#[derive(Clone, Debug)]
pub struct Histograms {
    label: &'static str,
    family: Family<[(&'static str, &'static str); 1], histogram::Histogram, Buckets>,
}

impl Histograms {
    pub fn register(
        registry: &mut Registry,
        name: &str,
        help: &str,
        label: &'static str,
        buckets: &'static [f64],
    ) -> Self {
        let family = registry.add(name, help, Family::new_with_constructor(Buckets(buckets)));
        Self { label, family }
    }

    pub fn observe(&self, value: &'static str, duration: Duration) {
        let series = self.family.get_or_create(&value.with(self.label));
        series.observe(duration.as_secs_f64());
    }

    /// The histogram of one label value. It is visible from now on, and observing needs no lookup.
    pub fn of(&self, value: &'static str) -> Histogram {
        Histogram(self.family.get_or_create_owned(&value.with(self.label)))
    }

    /// Whether something with this label was observed.
    #[cfg(any(test, feature = "testing"))]
    pub fn has(&self, value: &'static str) -> bool {
        self.family.get(&value.with(self.label)).is_some()
    }
}

/// The lines of `/metrics` for a metric, without its name.
#[cfg(any(test, feature = "testing"))]
fn shown(metric: &(impl prometheus_client::registry::Metric + Clone)) -> Vec<String> {
    let mut registry = Registry::default();
    registry.add("shown", "", metric.clone());
    let text = registry.encode();
    let lines = text.lines().filter_map(|line| line.strip_prefix("xcron_shown"));
    lines.map(str::to_owned).collect()
}

#[derive(Clone, Copy, Debug)]
struct Buckets(&'static [f64]);

impl MetricConstructor<histogram::Histogram> for Buckets {
    fn new_metric(&self) -> histogram::Histogram {
        histogram::Histogram::new(self.0.iter().copied())
    }
}
