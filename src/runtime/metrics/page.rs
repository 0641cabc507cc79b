//! Renders `/metrics` in either of two formats.
//!
//! The metrics library writes only `OpenMetrics`, so this module rewrites its text. Does no I/O.

use std::fmt::Write;

use crate::metrics::registry::CONTENT_TYPE;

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
    pub fn page(self, encoded: &str) -> String {
        let mut page = String::with_capacity(encoded.len());

        for family in families(encoded) {
            self.write(&mut page, &family);
        }

        if self == Self::OpenMetrics {
            page.push_str("# EOF\n");
        }
        page
    }

    /// Appends one metric to `page`: its `HELP` and `TYPE` lines, and then its series. `name` is empty for series that
    /// the registry has output before any `HELP` line. Only the series are written then.
    fn write(self, page: &mut String, family: &Family<'_>) {
        let Family {
            name,
            help,
            kind,
            series,
        } = family;

        // The series of a counter `calls` is named `calls_total`. OpenMetrics leaves that suffix out of the HELP and
        // TYPE lines, but Prometheus needs it there. Prometheus also has no `info` type, and uses a gauge instead.
        let (suffix, kind) = match (self, *kind) {
            (Self::Prometheus, "counter") => ("_total", *kind),
            (Self::Prometheus, "info") => ("_info", "gauge"),
            _ => ("", *kind),
        };
        if !name.is_empty() {
            // Writing to a `String` cannot fail.
            let _ = writeln!(page, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}");
        }
        for line in series {
            page.extend([line, "\n"]);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Counter, Histogram, Registry};

    #[test]
    fn openmetrics_is_the_text_of_the_registry() {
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
}
