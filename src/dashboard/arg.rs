//! Lets functions that templates call accept `T`, `&T` or `&&T` alike, because Askama passes arguments behind a varying
//! number of references.

use jiff::civil::{Date, Weekday};

use xcron_types::alerts::ChannelKind;
use xcron_types::json::Timestamp;
use xcron_types::v1::{RunState, Trigger};

pub(crate) trait Arg<T> {
    fn value(&self) -> T;
}

impl<T, A: Arg<T>> Arg<T> for &A {
    fn value(&self) -> T {
        A::value(self)
    }
}

macro_rules! plain {
    ($($type:ty),*) => {$(
        impl Arg<$type> for $type {
            fn value(&self) -> Self {
                *self
            }
        }
    )*};
}

plain!(
    u64,
    usize,
    f64,
    Timestamp,
    Date,
    Weekday,
    Trigger,
    RunState,
    ChannelKind
);
