//! A handover is a planned transfer of the leadership to another member, the successor. The old leader's cores first finish their commands.
//! This ensures that no write is left with an unknown outcome, and that no core uses the old leader's lease after the successor has been
//! elected.

use super::Replica;
use crate::message::DhtContext;
use crate::replication::directive::Directive;
use core::time::Duration;
use machine::{Instant, NodeId};

/// A handover is abandoned if the cores have not finished their commands, or the successor has not caught up, within this time.
const SETTLE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) enum Handover {
    Settling { to: Option<u16>, until: Instant },
    Transferring,
}

impl Replica {
    /// Begins a handover to a member, or by default to the voter with the longest log. On failure, returns a message for the operator.
    pub(super) fn begin_handover(&mut self, to: Option<u16>, cx: &impl DhtContext) -> Result<(), String> {
        let successor = self.successor(to);
        // The status names a newly elected leader before that node has committed its first entry and begun to lead. `dht cluster`
        // repeats a request whose refusal ends with "try again".
        let leadership = self.leadership.as_mut().ok_or("this node is not the leader: try again")?;
        if leadership.handover.is_some() {
            return Ok(());
        }
        successor.ok_or_else(|| match to {
            Some(node) => format!("node {node} is not a reachable voter with a working disk"),
            None => "no other voter is reachable".to_owned(),
        })?;
        let round = self.directives.next_round();
        leadership.begin_round(round);
        leadership.handover = Some(Handover::Settling { to, until: cx.now() + SETTLE_MAX });
        self.directives.push(Directive::Pause { round });
        Ok(())
    }

    fn successor(&self, wanted: Option<u16>) -> Option<NodeId> {
        let voters = self.group.members().voters;
        let is_staying = |node| self.member_list().member(node).is_some_and(|member| !member.is_leaving);
        let candidates = self.group.progress().into_iter().filter(|(node, _)| {
            wanted.is_none_or(|wanted| wanted == node.0)
                && voters.contains(node)
                && is_staying(node.0)
                && self.can_store(node.0)
        });
        candidates.max_by_key(|(_, index)| *index).map(|(node, _)| node)
    }

    pub(super) fn continue_handover(&mut self, cx: &mut impl DhtContext) {
        let Some(leadership) = &self.leadership else { return };
        match leadership.handover {
            Some(Handover::Settling { to, until }) => {
                let is_ready = leadership.is_settled(cx.shard().cores) && leadership.uncommitted_bytes() == 0;
                let successor = self.successor(to);
                // Waiting for a successor that lags is better than a failed transfer, which would cause an election.
                let has_caught_up =
                    |node: &NodeId| self.group.progress().contains(&(*node, self.group.last_index()));
                if let Some(successor) = successor.filter(|node| is_ready && has_caught_up(node)) {
                    self.set_handover(Some(Handover::Transferring));
                    self.group.transfer_leadership(cx.now(), Some(successor));
                } else if successor.is_none() || cx.now() >= until {
                    self.abandon_handover(cx);
                }
            }
            // If the transfer has timed out, this node is still the leader. However, the successor may receive the transfer request late,
            // and can then be elected even during this node's lease. So this node must step down, and must not serve again in this term.
            Some(Handover::Transferring) if !self.group.is_transferring() => {
                if self.group.role() == consensus::Role::Leader {
                    self.inform("the successor has not taken over in time, so an election follows");
                }
                self.group.step_down();
            }
            Some(Handover::Transferring) | None => {}
        }
    }

    fn abandon_handover(&mut self, cx: &mut impl DhtContext) {
        self.inform(
            "the handover was abandoned, because commands are still running or the successor lags or is unreachable",
        );
        if self.drained == cx.shard().cores {
            return self.end(cx);
        }
        self.set_handover(None);
        self.let_cores_lead();
    }

    fn set_handover(&mut self, handover: Option<Handover>) {
        self.leadership.iter_mut().for_each(|leadership| leadership.handover = handover);
    }
}
