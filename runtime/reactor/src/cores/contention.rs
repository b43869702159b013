//! Unpins a core while other threads compete for its CPU.
//!
//! A pinned thread waits for its CPU even if another CPU is idle. Suppose that a busy client runs on the same machine
//! and shares a CPU with one core. Every request that needs this core is then delayed. Once the core is unpinned, the
//! kernel can move it to another CPU. If the operator has chosen the CPUs explicitly, cores are never unpinned.

use super::pinning::pin_this_thread;
use crate::unpin::unpin_this_thread;
use machine::Instant;
use std::time::Duration;

/// The run delay is the time for which a thread was ready to run but had to wait for a CPU. It is measured over periods
/// of at least this length.
const PERIOD_MIN: Duration = Duration::from_millis(100);
/// A CPU is contended if the core has waited for it for more than `1 / DELAY_SHARE` of a period.
const DELAY_SHARE: u32 = 10;
/// An unpinned core is pinned again after this long without contention. If its CPU is still busy, the core is delayed
/// for one period and is then unpinned again.
const REPIN_AFTER: Duration = Duration::from_secs(10);

/// Watches the run delay of one core.
#[derive(Debug)]
pub(crate) struct Contention {
    cpu: usize,
    /// The start of the current period, and the total run delay at that time.
    period: Option<(Instant, Duration)>,
    /// The end of the last contended period, or `None` if the core is pinned.
    contended_at: Option<Instant>,
}

impl Contention {
    /// Creates the state of a core that is pinned to `cpu`.
    pub(crate) fn new(cpu: usize) -> Self {
        Self { cpu, period: None, contended_at: None }
    }

    /// Pins or unpins the calling thread, given its total run delay at the time `now`.
    #[inline]
    pub(crate) fn update(&mut self, now: Instant, total_delay: Duration) {
        let (start, earlier_delay) = *self.period.get_or_insert((now, total_delay));
        let period = now.since(start);
        if period < PERIOD_MIN {
            return;
        }
        self.period = Some((now, total_delay));
        if total_delay.saturating_sub(earlier_delay) > period / DELAY_SHARE {
            if self.contended_at.replace(now).is_none() {
                unpin_this_thread();
            }
        } else if self.contended_at.take_if(|at| now.since(*at) >= REPIN_AFTER).is_some() {
            // Pinning fails if this CPU has been removed from the process's allowed CPUs in the meantime. The thread
            // then keeps using the other CPUs.
            let _ = pin_this_thread(self.cpu);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cores::pinning::allowed_cores;

    #[test]
    fn a_core_is_unpinned_only_while_its_cpu_is_contended() {
        let core = || {
            let all = allowed_cores();
            let own = &all[..1];
            pin_this_thread(own[0]).unwrap();
            let mut contention = Contention::new(own[0]);
            let mut check = |now_ms, total_delay_ms, expected: &[usize]| {
                let now = Instant::ZERO + Duration::from_millis(now_ms);
                contention.update(now, Duration::from_millis(total_delay_ms));
                assert_eq!(allowed_cores(), expected, "at {now_ms} ms");
            };
            check(1000, 500, own);
            check(1010, 509, own);
            check(1100, 509, own);
            check(1200, 530, &all);
            check(2200, 730, &all);
            check(12_000, 730, &all);
            check(12_200, 730, own);
        };
        std::thread::spawn(core).join().unwrap();
    }
}
