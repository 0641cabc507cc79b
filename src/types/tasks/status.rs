//! Whether a deleted task has sent its callback.

use crate::named_enum;

named_enum! {
    /// Whether a deleted task's callback was sent. Refers to the latest run that was due, or to the next run if none
    /// was. `no`: no request was sent, and none ever will be. `yes`: a response was recorded, whatever its status.
    /// `maybe`: a request may have been sent, and may still arrive.
    pub enum Fired {
        /// No request was sent, and none ever will be.
        No = "no",
        /// A response was recorded, whatever its status.
        Yes = "yes",
        /// A request may have been sent, and may still arrive.
        Maybe = "maybe",
    }
}
