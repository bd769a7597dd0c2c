//! Tells whether a state machine leaves a method of its trait at the default.
//!
//! Rust cannot be asked for this, and every result of a default is also a possible result of an
//! implementation. So the default leaves a note. No step of the protocol reads these notes.

use std::cell::Cell;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Footprint,
    MayGrow,
}

thread_local! {
    static LAST: Cell<Option<Method>> = const { Cell::new(None) };
}

#[inline]
pub(super) fn note(method: Method) {
    LAST.set(Some(method));
}

/// Whether `call` ends up in the default of this method.
pub(super) fn runs_default<T>(method: Method, call: impl FnOnce() -> T) -> bool {
    LAST.set(None);
    call();
    LAST.get() == Some(method)
}
