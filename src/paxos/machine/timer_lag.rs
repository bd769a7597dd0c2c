//! Connects the timers of a `KvStore` to the clock that the host keeps for them.
//!
//! [`due`](crate::StateMachine::due) gets the date, but these timers must not count an outage. The store may lie inside
//! any state machine, which passes on only the date. So the difference travels beside the call. It shapes only what a
//! primary proposes: no step of the protocol, and no `apply`, reads it.

use std::cell::Cell;

thread_local! {
    static LAG: Cell<i64> = const { Cell::new(0) };
    static IS_USED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `call` with timers that are this many milliseconds behind the date. Also returns whether it has met any timers.
pub fn with_timer_lag<T>(lag: i64, call: impl FnOnce() -> T) -> (T, bool) {
    LAG.set(lag);
    IS_USED.set(false);
    let result = call();
    LAG.set(0);
    (result, IS_USED.get())
}

/// Returns the time of the timers at this date, in milliseconds. Call it only if there are timers.
pub fn timer_time(date: u64) -> u64 {
    IS_USED.set(true);
    date.saturating_sub_signed(LAG.get())
}
