//! Finds the newest feature (`release.rs`) that a definition uses. The patterns list every field so that a new one
//! cannot be overlooked; fields from release 0.1.0 are ignored.

use crate::release::Feature;
use crate::task::callback::Callback;
use crate::task::definition::{Bounds, Definition, Exclusion, Schedule};
use crate::task::handling::RareCallbackOptions;
use crate::task::secret;
use xcron_schedule::is_classic;
use xcron_types::task::Dialect;

impl Definition {
    /// The newest feature that this definition uses, which a node's release must have to read it.
    pub(crate) fn feature(&self) -> Feature {
        let Self {
            schedule,
            bounds,
            callback,
            owner,
            outset: initial_state,
            period,
            overdue_after_ms,
            retry,
            name: _,
            labels: _,
            misfire: _,
            overlap: _,
            delivery: _,
            flow: _,
            history: _,
            retention_ms: _,
        } = self;

        Feature::newest([
            schedule.feature(bounds),
            callback.feature(),
            Feature::Owners.used_if(owner.is_some()),
            Feature::Periods.used_if(period.is_some()),
            Feature::Overdue.used_if(overdue_after_ms.is_some()),
            Feature::Recovery.used_if(retry.is_some_and(|policy| policy.is_persistent())),
            Feature::InitialState.used_if(initial_state.is_some()),
        ])
    }
}

impl Schedule {
    /// The newest feature that this schedule and its options (`bounds`) use. Nodes whose release lacks that feature
    /// cannot read them.
    pub(crate) fn feature(&self, bounds: &Bounds) -> Feature {
        let Bounds {
            exclude,
            dialect,
            timezone,
            calendar,
            start_ms: _,
            end_ms: _,
            runs_max: _,
            jitter_ms: _,
        } = bounds;

        // `Feature::Schedules` stands for several extensions that arrived together: manual tasks, more cron syntax, and
        // separate time zones.
        let kind = match self {
            Self::Once { .. } | Self::Cron { .. } | Self::After { .. } | Self::Every { .. } | Self::Any(_) => {
                Feature::Base
            }
            Self::Manual => Feature::Schedules,
        };

        // In the first release, only a single cron expression could have a time zone, and its exclusions shared that
        // zone. `Bounds::timezone` is set only for other schedules. Exclusions have a separate zone if the expression
        // overrides its own with `CRON_TZ=`.
        let has_separate_timezone = timezone.is_some() || self.has_exclusion_in_overridden_timezone(bounds);

        Feature::newest([
            kind,
            Feature::FixedDelay.used_if(self.is_fixed_delay()),
            Feature::Schedules.used_if(self.has_newer_cron_syntax(exclude, *dialect)),
            Feature::Schedules.used_if(has_separate_timezone),
            Feature::Calendars.used_if(calendar.is_some()),
        ])
    }

    /// Whether this schedule or its `exclusions` go beyond classic Linux cron syntax, which is all that the first
    /// release knew.
    fn has_newer_cron_syntax(&self, exclusions: &[Exclusion], dialect: Dialect) -> bool {
        let mut cron_lines = self.lines().chain(exclusions.iter().filter_map(Exclusion::line));
        dialect != Dialect::Linux || cron_lines.any(|(expression, _timezone)| !is_classic(expression))
    }
}

impl Callback {
    /// The newest feature that this callback uses. A node's release must have that feature to read it.
    pub(crate) fn feature(&self) -> Feature {
        let Self {
            secret_headers,
            url,
            on_result,
            handling: optional_settings,
            method: _,
            headers: _,
            body: _,
            form: _,
            content_type: _,
            timeout_ms: _,
            success: _,
            sign_with: _,
        } = self;

        // In a URL, `***` stands for a stored secret. Release 0.1.0 would take it literally.
        let has_secrets = !secret_headers.is_empty()
            || secret::has_hidden(url)
            || on_result
                .as_ref()
                .is_some_and(|notification| secret::has_hidden(&notification.url));
        let secrets_feature = Feature::SecretMarks.used_if(has_secrets);

        // The optional settings include response capture, long jobs and placeholders.
        let settings_feature = optional_settings
            .as_deref()
            .map_or(Feature::Base, RareCallbackOptions::feature);
        Feature::newest([secrets_feature, settings_feature])
    }
}

impl RareCallbackOptions {
    /// The newest feature that these callback options use. A node's release must have that feature to read them.
    fn feature(&self) -> Feature {
        let Self {
            capture,
            success_if,
            completion,
            batch_max,
            is_template,
        } = self;

        Feature::newest([
            Feature::Responses.used_if(capture.is_some() || success_if.is_some()),
            Feature::Jobs.used_if(completion.is_some()),
            Feature::BatchDelivery.used_if(batch_max.is_some()),
            Feature::Templates.used_if(*is_template),
        ])
    }
}
