//! Boxes large futures without copying them.

use std::pin::Pin;

/// Like `Box::pin(make())`, but allocates first, so that the compiler can build the future in its box. Otherwise it
/// builds it on the stack and copies all of it, although a new future is mostly uninitialised.
#[inline]
pub fn pin_in_place<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let space = Box::new_uninit();
    Box::into_pin(Box::write(space, make()))
}
