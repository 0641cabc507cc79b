//! Passes messages and progress to the program that uses this crate, which decides how to show them.

use std::sync::OnceLock;

static OUTPUT: OnceLock<&'static dyn BackupOutput> = OnceLock::new();

pub trait BackupOutput: Sync {
    /// Shows a warning, or a note such as that a base was saved.
    fn notify(&self, text: &str);

    /// Shows the progress of work with this many steps, until the meter is dropped.
    fn start_progress(&self, steps: u64) -> Box<dyn ProgressMeter>;
}

pub trait ProgressMeter {
    fn advance(&self);

    /// Shows a message without disturbing the meter.
    fn notify(&self, text: &str);
}

/// Sets the output of this process. As with a logger, the first call wins, and nothing is shown before it.
pub fn install(output: &'static dyn BackupOutput) {
    OUTPUT.get_or_init(|| output);
}

pub(crate) fn notify(text: &str) {
    if let Some(output) = OUTPUT.get() {
        output.notify(text);
    }
}

pub(crate) fn start_progress(steps: u64) -> Box<dyn ProgressMeter> {
    match OUTPUT.get() {
        Some(output) => output.start_progress(steps),
        None => Box::new(HiddenMeter),
    }
}

struct HiddenMeter;

impl ProgressMeter for HiddenMeter {
    fn advance(&self) {}

    fn notify(&self, _text: &str) {}
}
