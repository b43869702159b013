//! A handover is a planned transfer of the leadership to another member, the successor. The old leader's cores first finish their commands.
//! This ensures that no write is left with an unknown outcome, and that no core uses the old leader's lease after the successor has been
//! elected.

use crate::membership::member_list::MemberList;
use crate::replication::{Links, Raft, Reporter};
use consensus::Group;
use core::time::Duration;
use machine::{Instant, NodeId};

/// A handover is abandoned if the cores have not finished their commands, or the successor has not caught up, within this time.
const SETTLE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) enum Handover {
    Settling { to: Option<u16>, until: Instant },
    Transferring,
}

/// The handover has failed before the successor was asked to take over, so this node may continue to lead.
pub(in crate::replication) struct Abandoned;

impl Handover {
    pub(super) fn begin(to: Option<u16>, raft: &Raft, links: &Links, now: Instant) -> Result<Self, String> {
        match (successor(to, &raft.group, raft.member_list(), links), to) {
            (Some(_), _) => Ok(Self::Settling { to, until: now + SETTLE_MAX }),
            (None, Some(node)) => Err(format!("node {node} is not a reachable voter with a working disk")),
            (None, None) => Err("no other voter is reachable".to_owned()),
        }
    }

    /// Takes the next step. `is_ready` is true if the cores have finished their commands, and all their writes are committed.
    pub(super) fn advance(
        &mut self,
        is_ready: bool,
        group: &mut Group,
        members: &MemberList,
        links: &Links,
        reporter: &Reporter,
        now: Instant,
    ) -> Result<(), Abandoned> {
        match *self {
            Self::Settling { to, until } => {
                let successor = successor(to, group, members, links);
                // Waiting for a successor that lags is better than a failed transfer, which would cause an election.
                let has_caught_up = |node: &NodeId| group.progress().contains(&(*node, group.last_index()));
                if let Some(successor) = successor.filter(|node| is_ready && has_caught_up(node)) {
                    *self = Self::Transferring;
                    group.transfer_leadership(now, Some(successor));
                } else if successor.is_none() || now >= until {
                    return Err(Abandoned);
                }
            }
            // If the transfer has timed out, this node is still the leader. However, the successor may receive the transfer request late,
            // and can then be elected even during this node's lease. So this node must step down, and must not serve again in this term.
            Self::Transferring if !group.is_transferring() => {
                if group.role() == consensus::Role::Leader {
                    reporter.inform("the successor has not taken over in time, so an election follows");
                }
                group.step_down();
            }
            Self::Transferring => {}
        }
        Ok(())
    }
}

fn successor(wanted: Option<u16>, group: &Group, members: &MemberList, links: &Links) -> Option<NodeId> {
    let voters = group.members().voters;
    let is_staying = |node| members.member(node).is_some_and(|member| !member.is_leaving);
    let candidates = group.progress().into_iter().filter(|(node, _)| {
        wanted.is_none_or(|wanted| wanted == node.0)
            && voters.contains(node)
            && is_staying(node.0)
            && links.can_store(node.0)
    });
    candidates.max_by_key(|(_, index)| *index).map(|(node, _)| node)
}
