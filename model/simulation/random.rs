//! Distributions from which runs draw their numbers.

use std::time::Duration;

use fastrand::Rng;

/// Draws a number from a range, so that each order of magnitude is equally likely.
pub fn magnitude(random: &mut Rng, min: u64, max: u64) -> u64 {
    let low = (min.max(1) as f64).ln();
    let high = (max.max(1) as f64).ln();
    let drawn = (low + random.f64() * (high - low)).exp().round() as u64;
    drawn.clamp(min, max)
}

/// Draws a [`magnitude`] of microseconds.
pub fn micros(random: &mut Rng, min: u64, max: u64) -> Duration {
    Duration::from_micros(magnitude(random, min, max))
}

/// Draws a [`magnitude`] of milliseconds.
pub fn millis(random: &mut Rng, min: u64, max: u64) -> Duration {
    Duration::from_millis(magnitude(random, min, max))
}

/// Draws a time between zero and `max`.
pub fn up_to(random: &mut Rng, max: Duration) -> Duration {
    max.mul_f64(random.f64())
}

/// Returns true in one of so many calls, on average.
pub fn one_in(random: &mut Rng, calls: u32) -> bool {
    random.u32(..calls) == 0
}

/// Draws one of these options, of which there must be at least one.
pub fn one_of<T: Clone>(random: &mut Rng, options: &[T]) -> T {
    options[random.usize(..options.len())].clone()
}
