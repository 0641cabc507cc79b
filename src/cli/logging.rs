//! The log: one line for each event on stderr, as text or JSON. Started once by `cli/serve.rs`.
//!
//! Logging never blocks the node. If a line cannot be written (full disk, closed pipe, slow reader), it is lost:
//! `logging/lines.rs`.
//!
//! Events contain text from clients, such as ids, URLs and time zones. Control characters in it are escaped, so that a client
//! cannot end a line, forge one, or control a terminal.

use std::io::{self, Write};
use std::sync::OnceLock;

use anyhow::Context;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;

use crate::exit::usage;
use lines::Lines;
use xcron_server::config::{Log, LogFormat};
use xcron_storage::store::fjall_kv::OPENING_THREAD;
use xcron_types::text::escaped;

mod lines;
#[cfg(feature = "otel")]
mod otlp;

/// Longest line in bytes. Longer ones are cut.
const LINE_BYTES_MAX: usize = 8 << 10;

/// The queue of log lines. Set when the log has started.
static LINES: OnceLock<Lines> = OnceLock::new();

/// Starts the log. An error if it was started before, or if no thread can be started.
pub(super) fn start(log: &Log) -> anyhow::Result<()> {
    check_targets(&log.filter)?;
    let filter = EnvFilter::builder().parse(&log.filter)?;
    let report_lost = |lines| tracing::warn!(lines, "lines of the log were lost: they could not be written");
    let lines = Lines::start(io::stderr(), report_lost).context("cannot start the log's thread")?;
    let lines = LINES.get_or_init(|| lines);
    // Colours are control characters, which are escaped.
    let builder = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        // These errors would go to stderr, which has just failed.
        .log_internal_errors(false)
        .with_writer(|| OneLine(lines.clone()));
    let written = match log.format {
        LogFormat::Text => builder.boxed(),
        LogFormat::Json => builder.json().boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(written.with_filter(filter));
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_traced = is_set("OTEL_EXPORTER_OTLP_ENDPOINT") || is_set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    #[cfg(feature = "otel")]
    let subscriber = subscriber.with(is_traced.then(otlp::layer).transpose().context("cannot send traces")?);
    let started = subscriber.try_init();
    if is_traced && !cfg!(feature = "otel") {
        tracing::warn!("no traces are sent: this program was built without --features otel");
    }
    std::panic::set_hook(Box::new(|panic| {
        // The store's library can panic on damaged files. The node reports that as damage.
        if std::thread::current().name() == Some(OPENING_THREAD) {
            tracing::debug!(%panic, "the store's library has panicked on its files");
        } else {
            tracing::error!(%panic, "a part of the node has panicked; please report this");
        }
    }));
    started.map_err(|error| anyhow::anyhow!("cannot start the log: {error}"))
}

/// Refuses a filter with a target under which nothing is logged, such as `xcron::raft`. A target is a module path,
/// such as `xcron_cluster::raft`. The only exception is `xcron::spans`.
pub(super) fn check_targets(filter: &str) -> anyhow::Result<()> {
    for directive in filter.split(',') {
        let target = directive.split(['=', '[']).next().unwrap_or_default().trim();
        if target.starts_with("xcron::") && !"xcron::spans".starts_with(target) {
            return Err(usage(format!(
                "log.filter = {filter:?}: nothing is logged under {target}: name the module as log lines show it, \
                 such as xcron_cluster::raft or xcron_server::http, or write xcron for all modules"
            )));
        }
    }
    Ok(())
}

/// Waits until all lines are written, but not for ever: stderr may have a reader that has stopped.
pub(super) fn flush() {
    #[cfg(feature = "otel")]
    otlp::flush();
    if let Some(lines) = LINES.get() {
        lines.flush();
    }
}

/// Writes each buffer as one line. The subscriber passes one event in each buffer.
struct OneLine(Lines);

impl Write for OneLine {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.push(line(event));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An event as a line: escaped and cut.
fn line(event: &[u8]) -> Vec<u8> {
    let mut line = clean(&String::from_utf8_lossy(event));
    if line.len() > LINE_BYTES_MAX {
        line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
        line.push_str("...\n");
    }
    line.into_bytes()
}

/// Escapes each control character except the final line feed. A line of JSON stays JSON.
fn clean(event: &str) -> String {
    let (line, end) = event.strip_suffix('\n').map_or((event, ""), |line| (line, "\n"));
    escaped(line).into_owned() + end
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use xcron_types::text::is_control;

    #[test]
    fn a_clean_line_is_unchanged() {
        assert_eq!(clean("zürich 料金 \"quoted\"\n"), "zürich 料金 \"quoted\"\n");
        assert_eq!(clean(""), "");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            clean("a\nb\r\t\u{1b}[2J\u{9b}\u{7f}\0\n"),
            "a\\nb\\r\\t\\u001b[2J\\u009b\\u007f\\u0000\n"
        );
        assert_eq!(clean("x\u{2028}y\u{202e}z"), "x\\u2028y\\u202ez");
    }

    #[test]
    fn a_long_line_is_cut() {
        let long = line(format!("{}\n", "ü".repeat(LINE_BYTES_MAX)).as_bytes());
        assert!(long.len() <= LINE_BYTES_MAX + 4 && long.ends_with("ü...\n".as_bytes()));
        assert_eq!(line(b"short\n"), b"short\n");
    }

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_event_with_a_client_s_text_is_one_line() {
        let written = Shared::default();
        let lines = Lines::start(written.clone(), |_| {}).expect("a thread");
        let writing = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(move || OneLine(writing.clone()))
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(task_id = %"a\nERROR forged", "created {}", "\u{1b}[31mred\n");
        });
        lines.flush();
        let text = String::from_utf8(written.0.lock().clone()).expect("a log is text");
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(!text.trim_end_matches('\n').contains(is_control), "{text}");
        assert!(text.contains("ERROR forged"), "{text}");
    }

    #[test]
    fn a_target_that_selects_nothing_is_refused() {
        for filter in [
            "info",
            "xcron=debug",
            "info,xcron::spans=debug",
            "xcron_cluster::raft=debug",
        ] {
            check_targets(filter).expect(filter);
        }
        for filter in ["info, xcron::raft=debug", "xcron::raft", "xcron::raft[a]=debug"] {
            let error = check_targets(filter).expect_err(filter);
            assert!(error.to_string().contains("under xcron::raft:"), "{error}");
        }
    }
}
