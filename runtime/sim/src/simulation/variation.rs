//! Draws the additional delays and cuts of [`Runs::vary_order`](crate::Runs::vary_order). Without that setting, nothing
//! here draws another random number.
//!
//! The usual durations lie in narrow ranges, in which one message never overtakes a chain of three. Real ones have long tails. Each seed
//! therefore picks a few kinds of events that it sometimes delays. It leaves the other kinds fast, so that they can overtake.

use crate::Faults;
use core::time::Duration;
use machine::Rng;

/// The probabilities from which a seed picks one for each kind of delay, in parts per thousand.
const RATES: [u64; 4] = [0, 0, 30, 300];
/// The delays exceed the usual durations several times, but stay well below any sensible timeout.
const DELAY_MAX: Duration = Duration::from_millis(2);
const DISK_DELAY_MAX: Duration = Duration::from_millis(10);
/// A cut near the start or the end of a packet is at most this many bytes away from it. Headers and delimiters are there.
const EDGE_BYTES: u64 = 12;

/// Picks the rates of the harmless faults that the test has not set.
pub(super) fn vary_timing(faults: &mut Faults, mut rng: Rng) {
    let mut pick_rate = || *rng.pick(&RATES).expect("there are rates");
    for (rate, delay_max, short_delay) in [
        (&mut faults.stall, &mut faults.stall_max, DELAY_MAX),
        (&mut faults.slow_turn, &mut faults.slow_turn_max, DELAY_MAX),
        (&mut faults.slow_lane, &mut faults.slow_lane_max, DELAY_MAX),
        (&mut faults.slow_disk, &mut faults.slow_disk_max, DISK_DELAY_MAX),
    ] {
        if *rate == 0 {
            (*rate, *delay_max) = (pick_rate(), short_delay);
        }
    }
    if faults.cut == 0 {
        faults.cut = pick_rate();
    }
}

/// Chooses how many of the `available` bytes a cut packet carries.
pub(super) fn draw_cut(available: usize, varies_order: bool, rng: &mut Rng) -> usize {
    let available = available as u64;
    let edge = rng.between(1, available.min(EDGE_BYTES));
    let size = match varies_order.then(|| rng.below(3)) {
        None | Some(0) => edge,
        Some(1) => (available - edge).max(1),
        Some(_) => rng.between(1, available),
    };
    size as usize
}

/// Chooses the nanoseconds that a blocking closure takes. If the order varies, short durations are as common as long ones, so that a
/// closure can also end before a message or a write does.
pub(super) fn draw_work_nanos(shortest: u64, longest: u64, varies_order: bool, rng: &mut Rng) -> u64 {
    let extra = rng.between(shortest, longest) - shortest;
    shortest + if varies_order { extra >> rng.below(12) } else { extra }
}
