//! The figures of a run beside those of an earlier one, which `--json` has printed.

use std::path::Path;

use anyhow::{Context, ensure};
use comfy_table::{Cell, CellAlignment, Table, presets};
use serde_json::Value;

use xcron_types::text_file::{self, Comments};

/// The figures that are compared, and where a report has them.
const FIGURES: [(&str, &str); 13] = [
    ("tasks", "/tasks"),
    ("creates/s", "/creates/per_s"),
    ("create p50 ms", "/creates/latency_ms/p50"),
    ("create p99 ms", "/creates/latency_ms/p99"),
    ("queries/s", "/queries/per_s"),
    ("update p99 ms", "/beside/update/latency_ms/p99"),
    ("list p99 ms", "/beside/list/latency_ms/p99"),
    ("delete p99 ms", "/beside/delete/latency_ms/p99"),
    ("drained callbacks/s", "/callbacks/drained_per_s"),
    ("lateness p50 ms", "/callbacks/lateness_ms/p50"),
    ("lateness p99 ms", "/callbacks/lateness_ms/p99"),
    ("probe: fdatasync/s", "/probes/mean/fdatasyncs_per_s"),
    ("probe: sink POST/s", "/probes/mean/sink_posts_per_s"),
];

/// Reads an earlier report.
pub fn read(path: &Path) -> anyhow::Result<Value> {
    let text =
        text_file::read(path, Comments::None).with_context(|| format!("--compare: cannot read {}", path.display()))?;
    let report: Value = serde_json::from_str(&text).unwrap_or_default();
    ensure!(
        report["creates"].is_object(),
        "--compare: {} is not a report; create one with `xcron bench --json > FILE`",
        path.display()
    );
    Ok(report)
}

/// The comparison of two reports, with a warning if the earlier one is no fair measure.
pub fn text(before: &Value, now: &Value) -> String {
    let table = table(before, now);
    if before["unoptimised"] == true {
        return format!("{table}\nwarning: the earlier run was made with an unoptimised build\n");
    }
    format!("{table}\n")
}

/// The figures that both reports have.
fn table(before: &Value, now: &Value) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::UTF8_FULL_CONDENSED)
        .set_header(["figure", "before", "now", "now : before"]);
    for (name, at) in FIGURES {
        let [Some(before), Some(now)] = [before, now].map(|report| report.pointer(at)?.as_f64()) else {
            continue;
        };
        let cells = [before, now, now / before].map(|value| {
            let decimals = if value < 100.0 { 2 } else { 0 };
            let text = if value.is_finite() {
                format!("{value:.decimals$}")
            } else {
                "-".to_owned()
            };
            Cell::new(text).set_alignment(CellAlignment::Right)
        });
        table.add_row([Cell::new(name)].into_iter().chain(cells));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::tests::good_run;

    #[test]
    fn the_figures_of_both_runs_are_shown_with_their_ratio() {
        let (before, mut now) = (good_run(), good_run());
        now.creates.per_s *= 2.5;
        let [before, now] = [before, now].map(|run| serde_json::to_value(run).expect("plain structs"));
        let text = table(&before, &now).to_string();
        let row = |name| text.lines().find(|line| line.contains(name));
        assert!(row("creates/s").is_some_and(|row| row.ends_with("2.50 │")), "{text}");
        assert!(
            row("lateness p99").is_some_and(|row| row.ends_with("1.00 │")) && row("queries/s").is_none(),
            "{text}"
        );
    }
}
