//! The writes of one calendar, and the tasks that follow it. Days are counted from the day of the run, 1 March.

/// The ids of these tasks begin like this. They have their own invariants, because their due times depend on the writes.
pub const PREFIX: &str = "calendar-";
/// The task whose body has `last_success`.
pub const WINDOWS: &str = "calendar-windows";
/// The tasks run every so many seconds, in so many minutes from midnight.
pub const STEP_SECS: u64 = 6;
/// See [`STEP_SECS`].
pub const MINUTES: u64 = 4;

/// Which business day a task takes for its date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// That date, or none.
    Skip,
    /// The next one.
    Next,
    /// The previous one.
    Previous,
    /// The first of March.
    First,
}

/// The id, the one date and the choice of each task.
pub const TASKS: [(&str, i64, Choice); 6] = [
    ("calendar-skip", 0, Choice::Skip),
    ("calendar-next", 0, Choice::Next),
    ("calendar-from-yesterday", -1, Choice::Next),
    ("calendar-previous", 0, Choice::Previous),
    ("calendar-from-tomorrow", 1, Choice::Previous),
    ("calendar-first", 0, Choice::First),
];

/// One `PUT` of the calendar, which has no weekend. The first precedes the tasks.
#[derive(Clone, Debug)]
pub struct Write {
    /// Its holidays, from -1 to 1.
    pub holidays: Vec<i64>,
    /// Time at which it was sent.
    pub from_us: u64,
    /// Time of the response, if that says that every group has it.
    pub confirmed_us: Option<u64>,
}
