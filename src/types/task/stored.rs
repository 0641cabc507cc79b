//! The closed enums that the engine stores and matches on. Each converts from and into its namesake in [`crate::v1`].
//!
//! Variants are stored by position, and released programs match on them, so these enums never change.

use crate::{named_enum, v1};

macro_rules! closed_enums {
    ($($(#[derive($derive:path)])? pub enum $type:ident { $($(#[$meta:meta])* $variant:ident = $name:literal,)* $(_ => $unknown:ident,)? })*) => {$(
        named_enum! {
            /// The closed form of the enum with this name in the module `v1`.
            $(#[derive($derive)])?
            pub enum $type { $($(#[$meta])* $variant = $name,)* $(_ => $unknown,)? }
            schema = v1::$type;
        }

        impl From<v1::$type> for $type {
            fn from(value: v1::$type) -> Self {
                match value { $(v1::$type::$variant => Self::$variant,)* $(v1::$type::$unknown => Self::$unknown,)? }
            }
        }

        impl From<$type> for v1::$type {
            fn from(value: $type) -> Self {
                match value { $($type::$variant => Self::$variant,)* $($type::$unknown => Self::$unknown,)? }
            }
        }
    )*};
}

closed_enums! {
    #[derive(Default)]
    pub enum MisfirePolicy {
        #[default]
        Latest = "latest",
        Skip = "skip",
        All = "all",
    }

    #[derive(Default)]
    pub enum Overlap {
        #[default]
        Allow = "allow",
        Skip = "skip",
        QueueOne = "queue_one",
    }

    #[derive(Default)]
    pub enum Delivery {
        #[default]
        AtLeastOnce = "at_least_once",
        AtMostOnce = "at_most_once",
    }

    #[derive(Default)]
    pub enum Dialect {
        #[default]
        Linux = "linux",
        Quartz = "quartz",
        Spring = "spring",
        Aws = "aws",
    }

    #[derive(Default)]
    pub enum OnHoliday {
        #[default]
        Skip = "skip",
        Next = "next",
        Previous = "previous",
    }

    #[derive(Default)]
    pub enum Capture {
        #[default]
        Failures = "failures",
        Always = "always",
        Never = "never",
    }

    pub enum NotifyOn {
        Delivered = "delivered",
        Failed = "failed",
        Skipped = "skipped",
    }

    #[derive(Default)]
    pub enum Method {
        #[default]
        Post = "POST",
        Put = "PUT",
        Patch = "PATCH",
        Delete = "DELETE",
        Get = "GET",
        Head = "HEAD",
    }

    #[derive(Default)]
    pub enum Health {
        #[default]
        Scheduled = "scheduled",
        Running = "running",
        Retrying = "retrying",
        Failing = "failing",
        Paused = "paused",
        Succeeded = "succeeded",
        Failed = "failed",
        Skipped = "skipped",
        _ => Unknown,
    }

    #[derive(Default)]
    pub enum TaskStatus {
        #[default]
        Pending = "pending",
        Finished = "finished",
        _ => Unknown,
    }

    pub enum StatusFilter {
        Pending = "pending",
        Paused = "paused",
        Finished = "finished",
    }

    #[derive(Default)]
    pub enum Trigger {
        #[default]
        Schedule = "schedule",
        Manual = "manual",
        Backfill = "backfill",
        Redrive = "redrive",
        Result = "result",
        _ => Unknown,
    }

    pub enum ResolvedBy {
        Redrive = "redrive",
        Backfill = "backfill",
        LaterRun = "later_run",
        LateSuccess = "late_success",
        Person = "person",
        _ => Unknown,
    }

    pub enum PeriodUnit {
        Day = "day",
        BusinessDay = "business_day",
        Week = "week",
        Month = "month",
    }
}

impl Overlap {
    /// Returns the default policy of the `/v1` API: `QueueOne` for a recurring task, and `Allow` for a one-shot.
    pub fn standard(is_recurring: bool) -> Self {
        if is_recurring { Self::QueueOne } else { Self::Allow }
    }
}

impl Method {
    /// Whether a callback without a body of its own gets the body `{}`.
    pub fn has_body(self) -> bool {
        matches!(self, Self::Post | Self::Put | Self::Patch)
    }
}
