//! Tells the tasks of the original API from the others. Its clients do not deduplicate, so its runs reach their handler
//! at most six times, and never concurrently.
//!
//! A stored task names its API only if its other fields suggest the wrong one. A recurring task that the original API
//! could have created is presumed to come from it, and any other task from `/v1`.

use crate::task::{Api, BodyForm, Bounds, Definition, Misfire, Overlap, Schedule};

impl Definition {
    pub fn api(&self) -> Api {
        self.unexpected_api.unwrap_or_else(|| self.presumed_api())
    }

    /// Call this when all other fields are set.
    pub fn set_api(&mut self, api: Api) {
        self.unexpected_api = (api != self.presumed_api()).then_some(api);
    }

    /// Keeps the API of the `old` definition, which this one replaces, unless the task has outgrown the original API.
    pub(crate) fn keep_api_of(&mut self, old: &Self) {
        let stays_timer = !self.schedule.is_periodic() && !old.schedule.is_periodic();
        if old.api() == Api::Original && (stays_timer || self.presumed_api() == Api::Original) {
            self.set_api(Api::Original);
        }
    }

    /// Whether a run starts on time even while an earlier request of the task is in flight.
    pub fn allows_concurrent_runs(&self) -> bool {
        self.overlap == Overlap::Allow && self.schedule.is_periodic() && self.api() == Api::V1
    }

    fn presumed_api(&self) -> Api {
        let callback = &self.callback;
        let has_original_schedule = matches!(self.schedule, Schedule::Cron { .. })
            && self.overlap == Overlap::Allow
            && self.misfire == Misfire::default()
            && self.bounds == Bounds::default();
        let has_original_callback =
            callback.form == BodyForm::Json && callback.body.starts_with(b"{") && callback.handling.is_none();

        if has_original_schedule && has_original_callback {
            Api::Original
        } else {
            Api::V1
        }
    }
}
