//! How a run ended, and the enums that the engine stores. The definition of a task is in [`crate::v1`].

mod notification;
mod outcome;
mod stored;

pub use crate::v1::Outcome;
pub use notification::ResultNotification;
pub use outcome::Verdict;
pub use stored::{Capture, Delivery, Dialect, Method, MisfirePolicy, Overlap};
