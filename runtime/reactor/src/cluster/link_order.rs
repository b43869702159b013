//! Keeps messages in order when a failed link is replaced by a new link. The dialling core gives its links increasing
//! numbers. Once the destination core has received a message over a newer link, it drops messages from older links, so
//! they cannot arrive out of order.
//!
//! Numbers are derived from the wall clock, so a restarted process uses higher numbers than its predecessor. If the
//! clock was set back in between, the new link would look like an old one, and its messages would be dropped. The
//! receiver therefore accepts a lower number again once the link with the highest number has been silent for
//! `REMEMBER_FOR`.

use machine::{Instant, Peer, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// Messages from older links are dropped until the newest link has delivered nothing for this long. Messages of an old
/// link arrive after those of a new link only if the core that reads the old link lags behind the other cores. A core
/// rarely lags this long.
const REMEMBER_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct LinkOrder {
    /// The number of the last link that this core dialled.
    given: u64,
    /// For each remote core, the number of the newest link that delivered a message and the time of its last message.
    newest: BTreeMap<Peer, (u64, Instant)>,
}

impl LinkOrder {
    /// Returns the number for a new outgoing link.
    pub(super) fn next(&mut self, now: WallTime) -> u64 {
        self.given = now.micros().max(self.given + 1);
        self.given
    }

    /// Returns true if a link newer than `link` has recently delivered a message from the same peer. Otherwise, records
    /// `link` as the newest link and returns false.
    pub(crate) fn is_outdated(&mut self, from: Peer, link: u64, now: Instant) -> bool {
        let newest = self.newest.entry(from).or_insert((link, now));
        if link < newest.0 && now.since(newest.1) < REMEMBER_FOR {
            return true;
        }
        *newest = (link, now);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{CoreId, NodeId};

    #[test]
    fn older_link_is_ignored_until_the_newer_one_goes_silent() {
        let mut order = LinkOrder::default();
        let (one, other) = (Peer::Node(NodeId(1), CoreId(0)), Peer::Node(NodeId(1), CoreId(1)));
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        let mut is_read = |peer, link, seconds| !order.is_outdated(peer, link, at(seconds));
        assert!(is_read(one, 5, 1) && is_read(one, 5, 2) && is_read(one, 6, 3));
        assert!(!is_read(one, 5, 3) && !is_read(one, 5, 12) && is_read(other, 5, 3));
        assert!(is_read(one, 6, 12) && !is_read(one, 5, 21) && is_read(one, 5, 22));
    }

    #[test]
    fn link_numbers_increase_even_if_the_clock_does_not() {
        let mut order = LinkOrder::default();
        let given = [10, 10, 7, 30].map(|micros| order.next(WallTime::from_micros(micros)));
        assert_eq!(given, [10, 11, 12, 30]);
    }
}
