//! Decides which connections to dial and when. The number of dials in flight is limited, so that the server's listen backlog does not
//! overflow. After an overflow, TCP waits a second before it retries the handshake, and that delay would be measured as server latency. If
//! `--ramp` is given, the dials are also spaced out at that rate.
//!
//! The kernel completes a handshake before the server accepts the connection. A completed handshake therefore does not show that the
//! connection has left the backlog. For this reason, a dial that is made before the run stays in flight until the server has replied to a
//! ping.

use crate::plan::{Load, NextRequest, Pacing};
use machine::{Address, Dial, Instant, Tls};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// The maximum number of dials in flight per core. It is well below the shortest common backlog (511).
const IN_FLIGHT_MAX: u32 = 128;
/// If a dial fails during a run, it is retried after this delay.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Chooses which connection of a core to dial next.
#[derive(Debug)]
pub(super) struct Dialler {
    wanted: VecDeque<u32>,
    /// The failed dials and their retry times, earliest first.
    retries: VecDeque<(Instant, u32)>,
    in_flight: u32,
    pacing: Pacing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextDial {
    /// Dial the connection with this index.
    Now(u32),
    NotBefore(Instant),
    /// There is nothing to dial until a dial finishes or another connection is requested.
    Idle,
}

impl Dialler {
    /// Creates a dialler with all `count` connections waiting to be dialled.
    pub(super) fn new(load: &Load, count: u32, core: u16, cores: u16, start: Instant) -> Self {
        let pacing = Pacing::new(load.ramp, core, cores, start);
        Self { wanted: (0..count).collect(), retries: VecDeque::new(), in_flight: 0, pacing }
    }

    pub(super) fn want(&mut self, index: u32) {
        self.wanted.push_back(index);
    }

    /// Replaces all waiting dials and retries with `indices`.
    pub(super) fn want_only(&mut self, indices: impl Iterator<Item = u32>) {
        self.retries.clear();
        self.wanted = indices.collect();
    }

    pub(super) fn retry(&mut self, index: u32, now: Instant) {
        self.retries.push_back((now + RETRY_AFTER, index));
    }

    pub(super) fn start_retries(&mut self, now: Instant) {
        while self.retries.front().is_some_and(|(at, _)| *at <= now) {
            self.wanted.extend(self.retries.pop_front().map(|(_, index)| index));
        }
    }

    pub(super) fn next(&mut self, now: Instant) -> NextDial {
        let (Some(&index), true) = (self.wanted.front(), self.in_flight < IN_FLIGHT_MAX) else {
            return NextDial::Idle;
        };
        match self.pacing.next(now, None) {
            NextRequest::NotBefore(at) => NextDial::NotBefore(at),
            NextRequest::Never => NextDial::Idle,
            NextRequest::Due(_) => {
                self.wanted.pop_front();
                self.in_flight += 1;
                NextDial::Now(index)
            }
        }
    }

    pub(super) fn on_dial_ended(&mut self) {
        self.in_flight -= 1;
    }

    /// Returns the number of dials that are waiting or in flight.
    pub(super) fn pending(&self) -> usize {
        self.wanted.len() + self.in_flight as usize
    }

    /// Stops limiting the rate of dials. This is called when the run begins, so that connections are reopened without
    /// delay during the run.
    pub(super) fn end_ramp(&mut self) {
        self.pacing = Pacing::Closed;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.retries.is_empty() && self.in_flight == 0
    }
}

/// Returns the dial parameters for connection `index`. The destination is `to` if given, or else the target that the index selects.
/// Consecutive indices use consecutive targets. After every target has been used once, the next source address is used. With enough
/// connections, every pair of source and target is therefore used.
pub(super) fn dial(load: &Load, index: u32, to: Option<SocketAddr>, by: Instant) -> Dial {
    let index = index as usize;
    let to = to.unwrap_or(load.targets[index % load.targets.len()]);
    let round = index / load.targets.len();
    let from = match load.sources.len() {
        0 => None,
        sources => Some(SocketAddr::new(load.sources[round % sources], 0)),
    };
    let tls = load.login.transport.server_name(to).map(Tls::new);
    Dial { to: Address::Ip(to), from, tls, by }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Rate;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    #[test]
    fn dials_in_flight_are_limited() {
        let mut dialler = Dialler::new(&Load::default(), IN_FLIGHT_MAX + 1, 0, 1, at(0));
        let dialled = core::iter::from_fn(|| match dialler.next(at(0)) {
            NextDial::Now(index) => Some(index),
            NextDial::NotBefore(_) | NextDial::Idle => None,
        })
        .count();
        assert_eq!(dialled, IN_FLIGHT_MAX as usize);
        dialler.on_dial_ended();
        assert_eq!(dialler.next(at(0)), NextDial::Now(IN_FLIGHT_MAX));
        assert!(!dialler.is_idle());
    }

    #[test]
    fn a_ramp_spaces_dials() {
        let load = Load { ramp: Some(Rate { milli: 1_000_000 }), ..Load::default() };
        let mut dialler = Dialler::new(&load, 2, 0, 1, at(0));
        assert_eq!(dialler.next(at(0)), NextDial::Now(0));
        assert_eq!(dialler.next(at(999_999)), NextDial::NotBefore(at(1_000_000)));
        assert_eq!(dialler.next(at(1_000_000)), NextDial::Now(1));
    }

    #[test]
    fn every_pair_of_source_and_target_is_used() {
        let load = Load {
            targets: vec!["127.0.0.1:1".parse().unwrap(), "127.0.0.1:2".parse().unwrap()],
            sources: vec!["127.0.0.2".parse().unwrap(), "127.0.0.3".parse().unwrap()],
            ..Load::default()
        };
        let mut pairs: Vec<_> =
            (0..4).map(|index| dial(&load, index, None, at(0))).map(|dial| (dial.to, dial.from)).collect();
        pairs.sort();
        pairs.dedup();
        assert_eq!(pairs.len(), 4);
    }
}
