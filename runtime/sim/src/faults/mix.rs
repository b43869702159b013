//! Draws the faults of one seed from a preset, and the pace of its node faults.
//!
//! All faults at full strength keep a program from doing the work in which its bugs hide. Each seed therefore gets only some of them
//! (Groce and others, *Swarm Testing*, 2012). It also gets its own time scale, because a preset cannot know that of the program.

use crate::Faults;
use core::time::Duration;
use machine::Rng;
use machine::time::nanos;

/// A seed has each kind of fault with one of these probabilities, in parts per thousand.
const SHARES: [u64; 3] = [200, 500, 800];
/// A seed multiplies each rate by one of these numbers of quarters.
const STRENGTHS: [u64; 4] = [1, 4, 4, 12];
/// A seed halves all times of its node faults this often.
const PACES: [u32; 6] = [0, 0, 1, 2, 4, 6];
/// The rates that [`Faults::all_kinds`] adds.
const DISK_ERRORS: u64 = 10;
/// The probability that the next node fault begins before the last one has ended.
const OVERLAPS: u64 = 300;
/// One in this many pauses between node faults has the length of the slowest pace, so that even a slow program recovers now and then.
const CALM_ONE_IN: u64 = 12;

/// The times of a seed's node faults.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    interval: Duration,
    duration_max: Duration,
    calm: Duration,
}

impl Pace {
    pub(crate) fn draw(faults: &Faults, mut rng: Rng) -> Self {
        let divisor = if faults.varies { 1 << pick(&PACES, &mut rng) } else { 1 };
        Self {
            interval: faults.blow_every / divisor,
            duration_max: faults.heal_max / divisor,
            calm: faults.blow_every,
        }
    }

    /// Short faults are as common as long ones.
    pub(crate) fn draw_duration(self, rng: &mut Rng) -> Duration {
        up_to(self.duration_max, rng) / (1 << rng.below(5))
    }

    /// Returns the time from a fault of this duration to the next one. Unless they overlap, the nodes get more time than they have lost.
    pub(crate) fn draw_pause(self, duration: Duration, rng: &mut Rng) -> Duration {
        if duration > Duration::ZERO && rng.chance_per_mille(OVERLAPS) {
            up_to(duration, rng)
        } else if duration > Duration::ZERO && rng.below(CALM_ONE_IN) == 0 {
            2 * duration + self.calm
        } else {
            2 * duration + up_to(self.interval, rng)
        }
    }
}

/// Replaces the faults of a preset by those of one seed.
pub(crate) fn draw(faults: &mut Faults, mut rng: Rng) {
    if faults.all_kinds {
        faults.disk_fails = faults.disk_fails.max(DISK_ERRORS);
        [faults.pauses, faults.flaps, faults.disk_hangs, faults.clocks_drift] = [true; 4];
    }
    if !faults.varies {
        return;
    }
    let share = pick(&SHARES, &mut rng);
    let Faults {
        cut,
        stall,
        reset,
        refuse,
        lose_dial,
        slow_turn,
        slow_lane,
        slow_disk,
        slow_work,
        full,
        disk_fails,
        child_fails,
        ..
    } = faults;
    for rate in [
        cut,
        stall,
        reset,
        refuse,
        lose_dial,
        slow_turn,
        slow_lane,
        slow_disk,
        slow_work,
        full,
        disk_fails,
        child_fails,
    ] {
        let drawn = (*rate * pick(&STRENGTHS, &mut rng)).div_ceil(4).min(1000);
        *rate = if rng.chance_per_mille(share) { drawn } else { 0 };
    }
    // A full disk stops all writes, so it is mostly brief.
    faults.full_max /= 1 << rng.below(11);
    for duration in [&mut faults.stall_max, &mut faults.slow_disk_max, &mut faults.slow_work_max] {
        *duration /= 1 << rng.below(4);
    }
    faults.delay.1 = faults.delay.0 + faults.delay.1.saturating_sub(faults.delay.0) / (1 << rng.below(6));
    faults.clocks_drift &= rng.chance_per_mille(share);

    let Faults { cut_links, cut_power, kill, wall_jumps, pauses, flaps, disk_hangs, corrupts, .. } = faults;
    let mut kinds = Vec::from_iter(
        [cut_links, cut_power, kill, wall_jumps, pauses, flaps, disk_hangs, corrupts]
            .into_iter()
            .filter(|is_on| **is_on),
    );
    let kept = rng.below(kinds.len().max(1) as u64) as usize;
    for (index, is_on) in kinds.iter_mut().enumerate() {
        **is_on = index == kept || rng.chance_per_mille(share);
    }
}

fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    *rng.pick(choices).expect("there are choices")
}

fn up_to(most: Duration, rng: &mut Rng) -> Duration {
    Duration::from_nanos(rng.between(1, nanos(most).max(1)))
}
