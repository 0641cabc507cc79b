//! The stored forms of the enums in a task's definition. Each converts from and into its namesake in [`crate::v1`].
//!
//! Unlike those, they are exhaustive, so that a new variant makes the compiler find every decision of the engine about
//! it. Variants are stored by position, so add new ones only at the end.

use crate::{named_enum, v1};

macro_rules! stored_enums {
    ($($(#[derive($derive:path)])? pub enum $type:ident { $($(#[$meta:meta])* $variant:ident = $name:literal,)* })*) => {$(
        named_enum! {
            /// The stored form of the enum with this name in the module `v1`.
            $(#[derive($derive)])?
            pub enum $type { $($(#[$meta])* $variant = $name,)* }
            schema = v1::$type;
        }

        impl From<v1::$type> for $type {
            fn from(value: v1::$type) -> Self {
                match value { $(v1::$type::$variant => Self::$variant,)* }
            }
        }

        impl From<$type> for v1::$type {
            fn from(value: $type) -> Self {
                match value { $($type::$variant => Self::$variant,)* }
            }
        }
    )*};
}

stored_enums! {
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
    pub enum Capture {
        #[default]
        Failures = "failures",
        Always = "always",
        Never = "never",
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
