//! Renders `/metrics` in either of two formats, with or without the deprecated names of renamed metrics.
//!
//! The metrics library writes only `OpenMetrics`, so this module rewrites its text. Does no I/O.

use std::fmt::Write;

use crate::metrics::registry::CONTENT_TYPE;

/// A metric that is recorded in milliseconds or microseconds, and exported in seconds under another name, because
/// Prometheus prefers base units.
struct RenamedMetric {
    recorded_name: &'static str,
    recorded_unit: &'static str,
    units_per_second: f64,
    name: &'static str,
}

const RENAMED: [RenamedMetric; 5] = [
    RenamedMetric {
        recorded_name: "xcron_api_batch_pause_ms",
        recorded_unit: "milliseconds",
        units_per_second: 1e3,
        name: "xcron_api_batch_pause_seconds",
    },
    RenamedMetric {
        recorded_name: "xcron_api_give_way_ms",
        recorded_unit: "milliseconds",
        units_per_second: 1e3,
        name: "xcron_api_give_way_seconds",
    },
    RenamedMetric {
        recorded_name: "xcron_clock_offset_ms",
        recorded_unit: "milliseconds",
        units_per_second: 1e3,
        name: "xcron_clock_offset_seconds",
    },
    RenamedMetric {
        recorded_name: "xcron_fires_behind_ms",
        recorded_unit: "milliseconds",
        units_per_second: 1e3,
        name: "xcron_fires_behind_seconds",
    },
    RenamedMetric {
        recorded_name: "xcron_log_latest_sync_us",
        recorded_unit: "microseconds",
        units_per_second: 1e6,
        name: "xcron_log_latest_sync_seconds",
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageFormat {
    OpenMetrics,
    /// The Prometheus text format, version 0.0.4.
    Prometheus,
}

/// One metric, with the output lines of its time series (one per combination of labels).
#[derive(Debug, Default)]
struct Family<'a> {
    name: &'a str,
    help: &'a str,
    kind: &'a str,
    series: Vec<&'a str>,
}

impl PageFormat {
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => CONTENT_TYPE,
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Converts `encoded`, the output of a [`Registry`](crate::metrics::Registry), to this format.
    ///
    /// A few metrics are recorded in milliseconds or microseconds. They are converted to seconds and renamed, for
    /// example from `xcron_clock_offset_ms` to `xcron_clock_offset_seconds`.
    pub fn page(self, encoded: &str) -> String {
        let mut page = String::with_capacity(encoded.len());

        for family in families(encoded) {
            if let Some(renamed) = RENAMED.iter().find(|metric| metric.recorded_name == family.name) {
                self.write_in_seconds(&mut page, &family, renamed);
            } else {
                self.write(&mut page, family.name, family.help, family.kind, &family.series);
            }
        }

        if self == Self::OpenMetrics {
            page.push_str("# EOF\n");
        }
        page
    }

    /// Appends a renamed metric to `page` with its values converted to seconds.
    fn write_in_seconds(self, page: &mut String, family: &Family<'_>, renamed: &RenamedMetric) {
        let help = family.help.replace(renamed.recorded_unit, "seconds");
        let series: Vec<_> = family
            .series
            .iter()
            .filter_map(|line| line_in_seconds(line, renamed))
            .collect();
        self.write(page, renamed.name, &help, family.kind, &series);
    }

    /// Appends one metric to `page`: its `HELP` and `TYPE` lines, and then its series. `name` is empty for series that
    /// the registry has output before any `HELP` line. Only the series are written then.
    fn write(self, page: &mut String, name: &str, help: &str, kind: &str, series: &[impl AsRef<str>]) {
        // The series of a counter `calls` is named `calls_total`. OpenMetrics leaves that suffix out of the HELP and
        // TYPE lines, but Prometheus needs it there. Prometheus also has no `info` type, and uses a gauge instead.
        let (suffix, kind) = match (self, kind) {
            (Self::Prometheus, "counter") => ("_total", kind),
            (Self::Prometheus, "info") => ("_info", "gauge"),
            _ => ("", kind),
        };
        if !name.is_empty() {
            // Writing to a `String` cannot fail.
            let _ = writeln!(page, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}");
        }
        for line in series {
            page.extend([line.as_ref(), "\n"]);
        }
    }
}

/// Splits the registry's output into metric families, each starting at a `# HELP` line. The first family has no
/// name. It holds any series that come before the first such line.
fn families(encoded: &str) -> Vec<Family<'_>> {
    let mut families = Vec::new();
    let mut current = Family::default();

    for line in encoded.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            families.push(std::mem::take(&mut current));
            // `rest` is "<name> <help text>".
            (current.name, current.help) = rest.split_once(' ').unwrap_or((rest, ""));
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            // `rest` is "<name> <kind>".
            current.kind = rest.rsplit(' ').next().unwrap_or_default();
        } else if !line.starts_with('#') {
            current.series.push(line);
        }
    }

    families.push(current);
    families
}

/// Rewrites one series of a renamed metric with its new name, and with its value in seconds.
fn line_in_seconds(line: &str, renamed: &RenamedMetric) -> Option<String> {
    let (labels, value) = line.strip_prefix(renamed.recorded_name)?.rsplit_once(' ')?;
    let seconds = value.parse::<f64>().ok()? / renamed.units_per_second;
    Some(format!("{}{labels} {seconds}", renamed.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Counter, Gauge, Histogram, Registry};

    #[test]
    fn openmetrics_is_the_text_of_the_registry_if_nothing_is_renamed() {
        let mut registry = Registry::default();
        Counter::register(&mut registry, "calls", "Calls.").inc();
        Histogram::register(&mut registry, "sizes", "Sizes.", &[1.0]).observe_size(3);
        let encoded = registry.encode();
        assert_eq!(PageFormat::OpenMetrics.page(&encoded), encoded);
    }

    #[test]
    fn the_older_format_describes_counters_and_infos_by_their_series() {
        let mut registry = Registry::default();
        Counter::register(&mut registry, "calls", "Calls.").inc();
        let page = PageFormat::Prometheus.page(&registry.encode());
        let calls = "# HELP xcron_calls_total Calls.\n# TYPE xcron_calls_total counter\nxcron_calls_total 1\n";
        assert!(page.ends_with(calls), "{page}");
        assert!(
            page.contains("# TYPE xcron_build_info gauge\nxcron_build_info{"),
            "{page}"
        );
    }

    #[test]
    fn a_renamed_metric_appears_only_in_seconds() {
        let mut registry = Registry::default();
        Gauge::register(&mut registry, "clock_offset_ms", "Offset, in milliseconds.").set(-5);
        Gauge::register(&mut registry, "log_latest_sync_us", "Sync.").set(250);
        Counter::register(&mut registry, "api_give_way_ms", "Time.").add(1_500);
        let new = [
            "# HELP xcron_clock_offset_seconds Offset, in seconds.",
            "xcron_clock_offset_seconds -0.005",
            "xcron_log_latest_sync_seconds 0.00025",
            "xcron_api_give_way_seconds_total 1.5",
        ];
        let old = [
            "xcron_clock_offset_ms -5",
            "xcron_log_latest_sync_us 250",
            "xcron_api_give_way_ms_total 1500",
        ];
        for format in [PageFormat::OpenMetrics, PageFormat::Prometheus] {
            let page = format.page(&registry.encode());
            let has = |wanted: &str| page.lines().any(|line| line == wanted);
            assert_eq!((new.map(has), old.map(has)), ([true; 4], [false; 3]), "{page}");
        }
    }
}
