//! A handover is a planned transfer of the leadership to another member, the successor. The old leader's cores first finish their commands.
//! This ensures that no write is left with an unknown outcome, and that no core uses the old leader's lease after the successor has been
//! elected.

use super::leadership::Handover;
use crate::replication::{Directives, Links, Raft, Reporter};
use core::time::Duration;
use machine::{Instant, NodeId};

/// A handover is abandoned if the cores have not finished their commands, or the successor has not caught up, within this time.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// A slow disk extends that time by this many of its writes. The cores wait for the current entry and the next, and latencies vary.
const SETTLE_WRITES: u32 = 4;

/// The handover has failed before the successor was asked to take over, so this node may continue to lead.
pub(in crate::replication) struct Abandoned;

impl Raft {
    /// Begins a handover to a member, or by default to the voter with the longest log. On failure, returns a message for the operator.
    pub(crate) fn begin_handover(
        &mut self,
        to: Option<u16>,
        links: &Links,
        directives: &mut Directives,
        now: Instant,
    ) -> Result<(), String> {
        let successor = self.successor(to, links);
        // The status names a newly elected leader before that node has committed its first entry and begun to lead. `dht cluster`
        // repeats a request whose refusal ends with "try again".
        let leadership = self.leadership.as_mut().ok_or("this node is not the leader: try again")?;
        if leadership.handover.is_none() {
            successor.ok_or_else(|| match to {
                Some(node) => format!("node {node} is not a reachable voter with a working disk"),
                None => "no other voter is reachable".to_owned(),
            })?;
            let until = now + SETTLE_MAX + self.group.slow_disk_latency().unwrap_or_default() * SETTLE_WRITES;
            leadership.pause_cores(Handover::Settling { to, until }, directives);
        }
        Ok(())
    }

    /// Advances the handover, if there is one.
    pub(crate) fn continue_handover(
        &mut self,
        links: &Links,
        reporter: &Reporter,
        now: Instant,
    ) -> Result<(), Abandoned> {
        match self.leadership().and_then(|leadership| leadership.handover) {
            Some(Handover::Settling { to, until }) => {
                let successor = self.successor(to, links);
                let Self { leadership: Some(leadership), group, .. } = self else { return Ok(()) };
                let is_ready = leadership.is_settled() && leadership.uncommitted_bytes() == 0;
                // Waiting for a successor that lags is better than a failed transfer, which would cause an election.
                let has_caught_up = |node: &NodeId| group.progress().contains(&(*node, group.last_index()));
                if let Some(successor) = successor.filter(|node| is_ready && has_caught_up(node)) {
                    leadership.handover = Some(Handover::Transferring);
                    group.transfer_leadership(now, Some(successor));
                } else if successor.is_none() || now >= until {
                    return Err(Abandoned);
                }
            }
            // If the transfer has timed out, this node is still the leader. However, the successor may receive the transfer request late,
            // and can then be elected even during this node's lease. So this node must step down, and must not serve again in this term.
            Some(Handover::Transferring) if !self.group.is_transferring() => {
                if self.group.role() == consensus::Role::Leader {
                    reporter.inform("the successor has not taken over in time, so an election follows");
                }
                self.group.step_down();
            }
            Some(Handover::Transferring) | None => {}
        }
        Ok(())
    }

    fn successor(&self, wanted: Option<u16>, links: &Links) -> Option<NodeId> {
        let voters = self.group.members().voters;
        let is_staying = |node| self.member_list().member(node).is_some_and(|member| !member.is_leaving);
        let candidates = self.group.progress().into_iter().filter(|(node, _)| {
            wanted.is_none_or(|wanted| wanted == node.0)
                && voters.contains(node)
                && is_staying(node.0)
                && links.can_store(node.0)
        });
        let is_fast = |node| links.status_of(node).is_some_and(|status| status.slow_disk_ms().is_none());
        candidates.max_by_key(|(node, index)| (*index, is_fast(node.0))).map(|(node, _)| node)
    }
}
