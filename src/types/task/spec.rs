//! The builder methods of [`TaskSpec`], and its conversion from [`NewTask`], the older type for creating a task.

use crate::json::{Duration, Patch, RawJson};
use crate::periods::{Needs, PeriodPolicy};
use crate::task::callback::Callback;
use crate::task::definition::{Definition, Delivery, History, Misfire, NewTask, Overlap, TaskSpec};
use crate::task::retry::RetryRule;
use crate::task::schedule::Schedule;
use crate::tasks::PauseRequest;

macro_rules! setters {
    ($($method:ident($field:ident: $type:ty),)*) => {$(
        #[doc = concat!("Sets [`", stringify!($field), "`](Self::", stringify!($field), ").")]
        #[must_use]
        pub fn $method(mut self, $field: impl Into<$type>) -> Self {
            self.$field = Some($field.into());
            self
        }
    )*};
}

impl TaskSpec {
    /// The names of the task fields that were added after [`Definition`] was released, and that it therefore lacks.
    pub const LATER_FIELDS: &[&str] = &["period", "needs", "overdue_after"];

    /// A task with a generated id, and the defaults for everything else.
    pub fn new(schedule: Schedule, callback: Callback) -> Self {
        Definition::new(schedule, callback).into()
    }

    setters! {
        with_id(id: String),
        with_name(name: String),
        with_misfire(misfire: Misfire),
        with_overlap(overlap: Overlap),
        with_retry(retry: RetryRule),
        with_delivery(delivery: Delivery),
        with_flow(flow: String),
        with_owner(owner: String),
        with_retention(retention: Duration),
        with_history(history: History),
        with_period(period: PeriodPolicy),
        with_overdue_after(overdue_after: Duration),
    }

    /// Adds a label.
    #[must_use]
    pub fn with_label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// Adds a task to [`needs`](Self::needs).
    #[must_use]
    pub fn with_parent(mut self, id: impl Into<String>) -> Self {
        self.needs.get_or_insert_with(Needs::default).tasks.push(id.into());
        self
    }

    /// Creates the task paused.
    #[must_use]
    pub fn with_pause(mut self, pause: &PauseRequest) -> Self {
        self.paused = RawJson::of(pause).expect("a time and a string always encode").into();
        self
    }

    /// Clears `id`, `namespace` and `paused`. A response uses them to describe the task, but sent back in a request
    /// they would act as instructions.
    pub(crate) fn without_state(mut self) -> Self {
        (self.id, self.namespace, self.paused) = (None, None, Patch::Keep);
        self
    }
}

impl From<NewTask> for TaskSpec {
    fn from(mut task: NewTask) -> Self {
        Self {
            id: task.id.take(),
            paused: std::mem::take(&mut task.paused),
            progress: task.progress.take(),
            namespace: task.namespace.take(),
            ..Definition::from(task).into()
        }
    }
}
