//! Decides whether a core that has sent to another core spins for the answer.
//!
//! A sleep and its wake-up cost several microseconds of CPU time, which is far more than a short call between cores. Spinning saves them
//! only if the answer comes soon. A core therefore spins on credit: each answer that it catches earns the cost of a sleep, and all time
//! spent spinning is deducted. A core that sends nothing never spins.

use std::time::Duration;

/// The maximum duration of one spin. It also bounds the time for which a spinning core does not enter its ring.
pub(super) const SPIN_MAX: Duration = Duration::from_micros(50);
/// Each turn that sends earns this much, so that a core tries again from time to time. If spinning never pays, this is all that it wastes.
const TRIAL: Duration = Duration::from_nanos(200);
/// The approximate CPU time of a sleep and a wake-up, on both cores together.
const SLEEP_COST: Duration = Duration::from_micros(8);
const CREDIT_MIN: Duration = Duration::from_micros(100);
/// After a long run of quick answers, a few late ones use up the credit.
const CREDIT_MAX: Duration = Duration::from_micros(400);

#[derive(Default)]
pub(super) struct SpinCredit {
    credit: Duration,
    /// The number of messages that the core had sent at the end of its last turn.
    sent: u64,
}

impl SpinCredit {
    /// Returns whether the core may spin after this turn. `sent` is the number of all messages that it has sent to other cores.
    pub(super) fn end_turn(&mut self, sent: u64) -> bool {
        let has_sent = std::mem::replace(&mut self.sent, sent) != sent;
        if has_sent {
            self.credit = CREDIT_MAX.min(self.credit + TRIAL);
        }
        has_sent && self.credit >= CREDIT_MIN
    }

    pub(super) fn count_spin(&mut self, took: Duration, has_caught_answer: bool) {
        let saved = if has_caught_answer { SLEEP_COST } else { Duration::ZERO };
        self.credit = CREDIT_MAX.min((self.credit + saved).saturating_sub(took));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TURNS: u32 = 100_000;

    /// Returns the number of spins and their total time, if every turn sends, and its answer takes `delay`.
    fn spins(delay: Duration) -> (u32, Duration) {
        let mut credit = SpinCredit::default();
        let took = delay.min(SPIN_MAX);
        let mut count = 0;
        for sent in 1..=TURNS {
            if credit.end_turn(sent.into()) {
                credit.count_spin(took, delay < SPIN_MAX);
                count += 1;
            }
            assert!(!credit.end_turn(sent.into()), "a turn that has sent nothing is followed by a spin");
        }
        (count, took * count)
    }

    #[test]
    fn core_keeps_spinning_only_for_quick_answers() {
        assert!(spins(Duration::from_micros(2)).0 > TURNS - 1000);
        let (caught, time) = spins(Duration::from_micros(30));
        assert!(time <= SLEEP_COST * caught + TRIAL * TURNS);
        assert!(spins(Duration::from_secs(1)).1 <= TRIAL * TURNS);
    }
}
