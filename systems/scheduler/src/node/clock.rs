//! The cluster's time, which is the median of the nodes' wall clocks.
//!
//! Schedules and the timestamps of log entries use this time. Wrong clocks on a minority of the nodes therefore cannot make a scheduled job
//! start or a result expire too early, even if the leader's clock is among them.

use super::Node;
use core::time::Duration;
use machine::{Now, WallTime};

/// Once a peer's clock reading is this old, it is used only to break ties. Peers send a reading with each heartbeat.
const READING_TTL: Duration = Duration::from_secs(3);

/// If a node's own clock differs from the median by at most this many milliseconds, the node uses its own clock, because message delays
/// make the median imprecise.
const TOLERANCE_MS: u64 = 500;

impl Node {
    /// Returns the cluster's time in Unix milliseconds, or `None` if this node lacks recent clock readings from a majority of the voters.
    pub(super) fn agreed_time_ms(&self, now: Now) -> Option<u64> {
        let own_ms = now.wall.millis();
        let members = self.members.iter().map(|member| member.node);
        let peers = members.filter(|node| *node != self.me.node && self.is_voter(*node));
        let known = peers.clone().filter_map(|node| {
            let (received_at, wall_ms) = self.peers.get(&node.0)?.clock?;
            let age = now.at.since(received_at);
            Some((age, wall_ms.saturating_add(age.as_millis() as u64)))
        });
        let fresh = known.clone().filter(|(age, _)| *age < READING_TTL);
        let mut readings: Vec<u64> = fresh.map(|(_, at_ms)| at_ms).chain([own_ms]).collect();
        if 2 * readings.len() <= peers.count() + 1 {
            return None;
        }
        if readings.len().is_multiple_of(2) {
            // An even number of readings has no single median. Add the most recent stale reading as a tie-breaker, so
            // that a wrong clock does not become the median just because a peer has failed.
            readings.extend(known.filter(|(age, _)| *age >= READING_TTL).min().map(|(_, at_ms)| at_ms));
        }
        readings.sort_unstable();
        // If there are still two middle readings, use the earlier. A slow clock is safer, because it only delays scheduled jobs.
        let median_ms = readings[(readings.len() - 1) / 2];
        Some(if own_ms.abs_diff(median_ms) <= TOLERANCE_MS { own_ms } else { median_ms })
    }

    /// Returns `now` with the [cluster's time](Self::cluster_time_ms), and brings `clock_steps` up to date.
    pub(super) fn observe_cluster_time(&mut self, now: Now) -> Now {
        let Some(agreed_ms) = self.agreed_time_ms(now) else { return now };
        let agreed = Now { wall: WallTime::from_millis(agreed_ms), ..now };
        self.clock_steps.observe(agreed);
        agreed
    }

    /// Returns the cluster's time in Unix milliseconds if it is known, and this node's time otherwise.
    pub(crate) fn cluster_time_ms(&self, now: Now) -> u64 {
        self.agreed_time_ms(now).unwrap_or(now.wall.millis())
    }
}
