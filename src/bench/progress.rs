//! Shows the progress of a phase on stderr: a bar on a terminal, otherwise a line every few seconds.

use std::io::IsTerminal;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::units::thousands;
use xcron_runtime::clock::Clock;

const LINE_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct ProgressLine {
    label: &'static str,
    total: u64,
    /// `None` if stderr is not a terminal.
    bar: Option<ProgressBar>,
    clock: Arc<dyn Clock>,
    last_line: Duration,
}

impl ProgressLine {
    /// How often a phase should call [`ProgressLine::show`].
    pub const TICK: Duration = Duration::from_millis(100);

    pub fn new(label: &'static str, total: u64, clock: &Arc<dyn Clock>) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
            let template = "{prefix:>10} [{bar:40}] {human_pos}/{human_len} {per_sec} {msg}";
            let style = ProgressStyle::with_template(template).expect("the template is a valid constant");
            bar.set_style(style);
            bar.set_prefix(label);
            bar
        });
        Self {
            label,
            total,
            bar,
            clock: Arc::clone(clock),
            last_line: clock.monotonic(),
        }
    }

    /// Shows `done` steps, with `note` beside them.
    pub fn show(&mut self, done: u64, note: &str) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
            bar.set_message(note.to_owned());
        } else if self.clock.monotonic().saturating_sub(self.last_line) >= LINE_EVERY {
            self.line(done, note);
        }
    }

    pub fn finish(&mut self, done: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
            bar.abandon();
        } else {
            self.line(done, "");
        }
    }

    fn line(&mut self, done: u64, note: &str) {
        self.last_line = self.clock.monotonic();
        let line = format!(
            "{}: {} of {} {note}",
            self.label,
            thousands(done),
            thousands(self.total)
        );
        drop(writeln!(std::io::stderr(), "{}", xcron_types::text::escaped(&line)));
    }
}
