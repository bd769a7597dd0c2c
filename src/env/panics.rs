//! Keeps panics that repeat after a restart out of a program's log.
//!
//! After a restart, a leader applies the commands since its last snapshot again. If a command made the state machine
//! panic before, it does so again, and the program's panic hook would print the same message and backtrace after each
//! restart.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::sync::Once;
use std::thread;

thread_local! {
    /// The last panic message that was held back; `None` while the program's panic hook handles all panics.
    static HELD: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Wraps the program's panic hook, so that [`holding_panics`] has an effect.
pub fn wrap_hook() {
    static ONCE: Once = Once::new();
    // A thread that is panicking cannot change the hook.
    if thread::panicking() {
        return;
    }
    ONCE.call_once(|| {
        let hook = take_hook();
        set_hook(Box::new(move |panic| {
            let hold = |held: &RefCell<Option<String>>| match &mut *held.borrow_mut() {
                None => false,
                Some(last) => {
                    *last = panic.to_string();
                    true
                }
            };
            if !HELD.try_with(hold).unwrap_or_default() {
                hook(panic);
            }
        }));
    });
}

/// Calls `work`. If `work` catches a panic, the program's panic hook does not handle this panic. If `work` itself
/// panics, the message is logged, and the panic propagates.
pub fn holding_panics<T>(work: impl FnOnce() -> T) -> T {
    HELD.set(Some(String::new()));
    let done = catch_unwind(AssertUnwindSafe(work));
    let held = HELD.take().filter(|message| !message.is_empty());
    done.unwrap_or_else(|panic| {
        // If the hook was not wrapped, it has handled this panic.
        held.into_iter().for_each(|message| tracing::error!("{message}"));
        resume_unwind(panic)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a fault of the program")]
    fn a_panic_that_nobody_catches_keeps_its_message() {
        wrap_hook();
        holding_panics(|| {
            let caught = catch_unwind(|| panic!("a fault of the state machine"));
            assert!(caught.is_err());
            panic!("a fault of the program");
        })
    }
}
