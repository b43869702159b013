//! A fast clock for short intervals within a turn. It uses the CPU's timestamp counter (TSC), and is synchronised with
//! the kernel's clock at the start of each turn, or [whenever that was too long ago](TscClock::recent).
//!
//! Reading the kernel's clock costs about 40 ns, because the read waits for earlier instructions to finish. That is too
//! slow for timing events that may take only 500 ns.
//!
//! The TSC is used only if it is the kernel's own clock source, and only to measure the time since the last
//! synchronisation. The TSC's rate is recalibrated every second by reading both clocks together. If a virtual machine is
//! migrated, the rate is therefore wrong for only a second.

use crate::timers::clock;
use machine::Instant;
use std::sync::LazyLock;
use std::time::Duration;

/// The minimum length of the first calibration period, and of each later period. Both are long enough that the error of
/// a single reading is negligible.
const FIRST_CALIBRATION: Duration = Duration::from_millis(10);
const LATER_CALIBRATION: Duration = Duration::from_secs(1);
/// Readings of both clocks count as simultaneous if fewer than this many ticks (about 10 µs) passed between them.
const PAIR_TICKS_MAX: u64 = 1 << 15;
/// The number of fractional bits in the rate.
const FRACTION_BITS: u32 = 32;
/// The kernel's clock is used instead of the TSC once this many ticks have passed in one turn, so that `ticks * rate`
/// cannot overflow.
const TURN_TICKS_MAX: u64 = 1 << 31;
/// A [recent](TscClock::recent) synchronisation is at most this many ticks old (about 400 µs). The rate is wrong by less than a
/// thousandth, so the clock drifts by less than 1 µs meanwhile.
const RECENT_TICKS_MAX: u64 = 1 << 20;

static IS_TRUSTED: LazyLock<bool> = LazyLock::new(is_kernel_clock_source);

/// Simultaneous readings of the kernel's clock and the TSC.
#[derive(Clone, Copy, Debug)]
struct Pair {
    at: Instant,
    ticks: u64,
}

#[derive(Debug)]
pub(crate) struct TscClock {
    is_trusted: bool,
    /// When the turn began.
    turn: Pair,
    /// The start of the current calibration period.
    since: Pair,
    /// Nanoseconds per tick, with [`FRACTION_BITS`] fractional bits. It is 0 while the rate is unknown.
    rate: u64,
}

impl TscClock {
    /// A clock that [`synchronise`](Self::synchronise) starts.
    pub(crate) const STOPPED: Self = Self::starting(false, Pair { at: Instant::ZERO, ticks: 0 });

    pub(crate) fn new() -> Self {
        let is_trusted = *IS_TRUSTED;
        let begin = Pair { at: clock::instant(), ticks: if is_trusted { counter() } else { 0 } };
        Self::starting(is_trusted, begin)
    }

    const fn starting(is_trusted: bool, begin: Pair) -> Self {
        Self { is_trusted, turn: begin, since: begin, rate: 0 }
    }

    /// Starts a turn. `now` is a fresh reading of the kernel's clock.
    #[inline]
    pub(crate) fn begin(&mut self, now: Instant) {
        if !self.is_trusted {
            return;
        }
        self.turn = Pair { at: now, ticks: counter() };
        if self.is_due(now)
            && let Some(pair) = read_together()
        {
            self.measure(pair);
        }
    }

    /// Reads the TSC alone. Returns `None` if the clock must be [synchronised](Self::synchronise) first.
    #[inline]
    pub(crate) fn recent(&self) -> Option<Instant> {
        let counter = (self.rate > 0).then(counter)?;
        self.at(counter).filter(|_| counter.wrapping_sub(self.turn.ticks) < RECENT_TICKS_MAX)
    }

    /// Reads the kernel's clock, and follows it from now on.
    pub(crate) fn synchronise(&mut self) -> Instant {
        let Some(pair) = IS_TRUSTED.then(read_together).flatten() else { return clock::instant() };
        if !self.is_trusted {
            *self = Self::starting(true, pair);
        } else if self.is_due(pair.at) {
            self.measure(pair);
        }
        self.turn = pair;
        pair.at
    }

    fn is_due(&self, now: Instant) -> bool {
        now.since(self.since.at) >= if self.rate == 0 { FIRST_CALIBRATION } else { LATER_CALIBRATION }
    }

    fn measure(&mut self, now: Pair) {
        let (nanos, ticks) = (now.at.nanos_since(self.since.at), now.ticks.wrapping_sub(self.since.ticks));
        let rate = (u128::from(nanos) << FRACTION_BITS) / u128::from(ticks.max(1));
        // The rate is unknown if the counter stood still or went backwards.
        self.rate = u64::try_from(rate).ok().filter(|rate| *rate < 1 << FRACTION_BITS).unwrap_or(0);
        self.since = now;
    }

    #[inline]
    pub(crate) fn now(&self) -> Instant {
        self.at(if self.is_trusted { counter() } else { 0 }).unwrap_or_else(clock::instant)
    }

    #[inline]
    fn at(&self, counter: u64) -> Option<Instant> {
        let ticks = counter.wrapping_sub(self.turn.ticks);
        let is_known = self.rate > 0 && ticks < TURN_TICKS_MAX;
        is_known.then(|| Instant::from_nanos(self.turn.at.nanos() + ((ticks * self.rate) >> FRACTION_BITS)))
    }
}

/// Reads the TSC without waiting for earlier instructions, so the result may be a few tens of nanoseconds early.
#[cfg(target_arch = "x86_64")]
#[inline]
fn counter() -> u64 {
    // SAFETY: this only reads a register. It is called only if the kernel uses the TSC as its clock source
    // (`is_trusted`), in which case user space may read it.
    unsafe { std::arch::x86_64::_rdtsc() }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn counter() -> u64 {
    0
}

/// Reads both clocks. Returns `None` if the thread was interrupted in between. The ticks are read first, so a time that is derived from
/// them is rather late than early.
fn read_together() -> Option<Pair> {
    let (before, at, after) = (counter(), clock::instant(), counter());
    (after.wrapping_sub(before) < PAIR_TICKS_MAX).then_some(Pair { at, ticks: before })
}

/// Whether the kernel's clock source is the TSC, which implies that it is stable and synchronised across CPUs.
fn is_kernel_clock_source() -> bool {
    let source = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    cfg!(target_arch = "x86_64") && std::fs::read_to_string(source).is_ok_and(|name| name.trim() == "tsc")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(nanos: u64, ticks: u64) -> Pair {
        Pair { at: Instant::from_nanos(nanos), ticks }
    }

    #[test]
    fn converts_ticks_to_nanoseconds_after_calibration() {
        let mut clock = TscClock::starting(true, pair(1_000, 5_000));
        assert_eq!(clock.at(6_000), None, "the TSC should not be used before calibration");
        // Calibrate to 2.5 ticks per nanosecond, measured over 20 ms.
        clock.measure(pair(20_001_000, 50_005_000));
        clock.turn = pair(20_001_000, 50_005_000);
        assert_eq!(clock.at(50_005_000), Some(Instant::from_nanos(20_001_000)));
        let later = clock.at(50_005_000 + 2_500).map(|at| at.nanos_since(Instant::from_nanos(20_001_000)));
        assert!(later.is_some_and(|nanos| nanos.abs_diff(1_000) <= 1), "{later:?}");
        assert_eq!(
            clock.at(50_005_000 + TURN_TICKS_MAX),
            None,
            "a reading long after the start of the turn should be rejected"
        );
        assert_eq!(clock.at(50_004_999), None, "a reading before the start of the turn should be rejected");
    }

    #[test]
    fn stopped_counter_is_not_used() {
        let mut clock = TscClock::starting(true, pair(0, 7));
        clock.measure(pair(30_000_000, 7));
        assert_eq!(clock.at(8), None);
        clock.measure(pair(60_000_000, 75_000_007));
        clock.turn = clock.since;
        assert!(clock.at(75_000_009).is_some(), "the TSC should be used once it advances again");
        clock.measure(pair(2_000_000_000, 3));
        assert_eq!(clock.at(9), None, "a TSC that went backwards should not be used");
    }

    #[test]
    fn both_clocks_agree() {
        let mut clock = TscClock::new();
        std::thread::sleep(FIRST_CALIBRATION * 2);
        // An interruption between two readings can spoil an attempt, so try many times.
        let agree = (0..1000).any(|_| {
            clock.begin(clock::instant());
            let (before, now, after) = (clock::instant(), clock.now(), clock::instant());
            let slack = Duration::from_micros(1);
            before.since(now) <= slack && now.since(after) <= slack && (!clock.is_trusted || clock.rate > 0)
        });
        assert!(agree, "{clock:?}");
    }
}
