//! The order and timing in which a dial (an outgoing connection) tries the addresses of a host name (Happy Eyeballs, RFC 8305).
//!
//! An address may refuse at once, or never answer. The next attempt therefore starts as soon as an attempt fails, or
//! after a short delay if there is no answer. Earlier attempts keep running. The first connection that is established
//! wins. The reactor and the simulator share this policy.

use crate::event::DisconnectReason;
use crate::time::Instant;
use core::time::Duration;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// If an attempt has not ended after this time, the next attempt starts alongside it (RFC 8305, section 5).
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The connection attempts of one dial. There is at most one attempt for each address that the resolver returned.
#[derive(Debug)]
pub struct AddressRace {
    untried: VecDeque<SocketAddr>,
    from: Option<SocketAddr>,
    in_flight: usize,
    /// When the next attempt starts.
    next_at: Instant,
    deadline: Instant,
    failure: Option<DisconnectReason>,
}

impl AddressRace {
    /// Plans an attempt for each address in `found`. If a local address `from` is given, only addresses of its family
    /// (IPv4 or IPv6) are used. The two address families alternate, beginning with the family of the first address. If
    /// one family is entirely unreachable, the dial is therefore delayed by only one attempt.
    #[must_use]
    pub fn new(found: &[SocketAddr], from: Option<SocketAddr>, deadline: Instant) -> Self {
        let mut families = [VecDeque::new(), VecDeque::new()];
        for to in found.iter().filter(|to| from.is_none_or(|from| from.is_ipv4() == to.is_ipv4())) {
            let family = &mut families[usize::from(to.is_ipv4() != found[0].is_ipv4())];
            if !family.contains(to) {
                family.push_back(*to);
            }
        }
        let mut untried = VecDeque::new();
        while families.iter().any(|family| !family.is_empty()) {
            untried.extend(families.iter_mut().filter_map(VecDeque::pop_front));
        }
        Self { untried, from, in_flight: 0, next_at: Instant::ZERO, deadline, failure: None }
    }

    /// The local address that every attempt binds to, if any.
    #[must_use]
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.from
    }

    /// Returns the address of an attempt that must start now, or `None` if there is nothing to do before
    /// [`wake_at`](Self::wake_at).
    ///
    /// # Errors
    /// Returns the reason why the dial failed: every attempt has failed, or the deadline has passed.
    pub fn poll(&mut self, now: Instant) -> Result<Option<SocketAddr>, DisconnectReason> {
        if self.in_flight == 0 && self.untried.is_empty() {
            return Err(self.failure.unwrap_or(DisconnectReason::Unreachable));
        }
        if now >= self.deadline {
            return Err(DisconnectReason::TimedOut);
        }
        if now < self.next_at || self.untried.is_empty() {
            return Ok(None);
        }
        // Shorten the delay if the deadline is close, so that every address is tried before the deadline.
        let share = self.deadline.since(now) / self.untried.len() as u32;
        self.next_at = now + share.min(ATTEMPT_DELAY);
        self.in_flight += 1;
        Ok(self.untried.pop_front())
    }

    /// Records that an attempt has failed. The next attempt is due immediately.
    pub fn attempt_failed(&mut self, reason: DisconnectReason) {
        self.in_flight -= 1;
        self.next_at = Instant::ZERO;
        // Keep the most informative reason, which is the one that sorts first. For example, a machine without IPv6
        // reports `Unreachable` or a local error for every IPv6 address. If an IPv4 address refuses the connection, the
        // dial should report `Refused` instead.
        self.failure = Some(self.failure.map_or(reason, |earlier| earlier.min(reason)));
    }

    /// Returns the time at which [`poll`](Self::poll) must be called again, unless an attempt ends earlier.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        if self.untried.is_empty() { self.deadline } else { self.next_at.min(self.deadline) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn race(addresses: &str, from: Option<&str>, deadline_ms: u64) -> AddressRace {
        let address = |ip: &str| SocketAddr::new(ip.parse().unwrap(), 80);
        let found: Vec<_> = addresses.split_whitespace().map(address).collect();
        AddressRace::new(&found, from.map(address), Instant::ZERO + Duration::from_millis(deadline_ms))
    }

    /// Checks the start time of each attempt, in milliseconds, when no address ever answers.
    #[track_caller]
    fn check(mut race: AddressRace, expected: &str) {
        let (mut now, mut steps) = (Instant::ZERO, Vec::new());
        loop {
            let millis = now.since(Instant::ZERO).as_millis();
            match race.poll(now) {
                Ok(Some(to)) => steps.push(format!("{millis}={}", to.ip())),
                Ok(None) => now = race.wake_at(),
                Err(reason) => {
                    return assert_eq!(format!("{} {millis}={reason:?}", steps.join(" ")).trim(), expected);
                }
            }
        }
    }

    #[test]
    fn silent_addresses_are_all_tried_before_the_deadline() {
        let all = "::1 ::2 10.0.0.1 ::1";
        check(race(all, None, 5000), "0=::1 250=10.0.0.1 500=::2 5000=TimedOut");
        check(race(all, None, 90), "0=::1 30=10.0.0.1 60=::2 90=TimedOut");
        check(race(all, Some("10.0.0.9"), 5000), "0=10.0.0.1 5000=TimedOut");
        check(race("", None, 5000), "0=Unreachable");
    }

    #[test]
    fn failure_starts_the_next_attempt_and_a_refusal_takes_precedence_over_other_errors() {
        let mut race = race("::1 10.0.0.1 ::2", None, 5000);
        for reason in [DisconnectReason::Exhausted, DisconnectReason::Refused, DisconnectReason::Unreachable]
        {
            std::assert_matches!(race.poll(Instant::ZERO), Ok(Some(_)));
            race.attempt_failed(reason);
        }
        assert_eq!(race.poll(Instant::ZERO), Err(DisconnectReason::Refused));
    }
}
