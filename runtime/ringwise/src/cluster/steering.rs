//! Lets a leader move its group towards the placement in the map, one member at a time, and then hand over to the preferred leader.
//!
//! Each step follows from the group's members and the placement alone, so a new leader continues where the old one has stopped.

use super::placement::{Placement, Status};
use consensus::{Change, Group, Members, Role};
use machine::{Instant, NodeId};

/// A leader tries this often to hand over, until the placement or a link changes. Each failure delays writes by an election timeout.
const HANDOVERS_MAX: u8 = 2;
/// The preferred leader must have sent a message within this many ticks.
const HEARD_TICKS: u32 = 3;
/// A report is repeated after this many ticks, until the map shows it.
const REPORT_TICKS: u32 = 10;
/// An entry without writes.
const EMPTY_ENTRY: [u8; 4] = [0; 4];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// This copy does not lead, or has further steps to take.
    Pending,
    /// The members are the wanted copies, which must be reported to the map.
    Reached,
    Settled,
}

#[derive(Default)]
pub(super) struct Steering {
    is_map: bool,
    /// The commit index at the previous tick. A follower that has reached it counts as current.
    recent_commit: u64,
    /// The term and the index of an entry that follows the last change of members.
    barrier: Option<(u64, u64)>,
    handovers: u8,
    /// The ID of the preferred leader, and the ticks for which it still counts as running.
    preferred: u16,
    heard_ticks: u32,
    /// The ticks until a report is repeated.
    report_ticks: u32,
}

impl Steering {
    pub(super) fn new(is_map: bool) -> Self {
        Self { is_map, ..Self::default() }
    }

    pub(super) fn reconsider(&mut self) {
        (self.barrier, self.handovers) = (None, 0);
    }

    pub(super) fn on_message(&mut self, from: u16) {
        if from == self.preferred {
            self.heard_ticks = HEARD_TICKS;
        }
    }

    pub(super) fn tick(
        &mut self,
        group: &mut Group,
        me: NodeId,
        placement: &Placement,
        now: Instant,
    ) -> Progress {
        if group.role() != Role::Leader {
            return Progress::Pending;
        }
        let recent_commit = std::mem::replace(&mut self.recent_commit, group.committed());
        let followers = group.progress();
        let is_current =
            |id| followers.iter().any(|(copy, matched)| *copy == NodeId(id) && *matched >= recent_commit);
        let is_reached = if self.is_map {
            remove_leaving_nodes(group, me, placement, now)
        } else {
            change_members(group, me, placement, is_current, now)
        };
        if !is_reached {
            self.barrier = None;
            return Progress::Pending;
        }
        if !placement.is_settled() {
            self.report_ticks = self.report_ticks.saturating_sub(1);
            if self.report_ticks > 0 || !self.has_passed_barrier(group, now) {
                return Progress::Pending;
            }
            self.report_ticks = REPORT_TICKS;
            return Progress::Reached;
        }
        let preferred = placement.copies.first().map_or(me.0, |copy| copy.id);
        self.heard_ticks = if preferred == self.preferred { self.heard_ticks.saturating_sub(1) } else { 0 };
        self.preferred = preferred;
        let may_hand_over = self.handovers < HANDOVERS_MAX && !self.is_map && !group.is_transferring();
        if may_hand_over && self.heard_ticks > 0 && is_current(preferred) {
            self.handovers += 1;
            group.transfer_leadership(now, Some(NodeId(preferred)));
        }
        Progress::Settled
    }

    /// A removed copy must keep running until a majority has stored that its removal is committed, because an election needs its vote until
    /// then. A voter has done so once it has stored a later entry.
    fn has_passed_barrier(&mut self, group: &mut Group, now: Instant) -> bool {
        let Some((_, index)) = self.barrier.filter(|(term, _)| *term == group.term()) else {
            self.barrier =
                group.propose(now, EMPTY_ENTRY.to_vec()).ok().map(|_| (group.term(), group.last_index()));
            return false;
        };
        group.applied() >= index
    }
}

/// The map's group adds and replaces its members by itself. Returns whether all leaving nodes are gone.
fn remove_leaving_nodes(group: &mut Group, me: NodeId, placement: &Placement, now: Instant) -> bool {
    let mut leaving = placement.copies.iter().filter(|copy| copy.status == Status::Leaving);
    leaving.all(|copy| {
        if copy.id == me.0 && !group.is_transferring() {
            group.transfer_leadership(now, None);
        }
        group.remove_node(now, NodeId(copy.id))
    })
}

/// Proposes the next change. Returns true if none is needed.
fn change_members(
    group: &mut Group,
    me: NodeId,
    placement: &Placement,
    is_current: impl Fn(u16) -> bool,
    now: Instant,
) -> bool {
    let Members { voters, learners } = group.members();
    // An earlier leader has known a newer placement.
    if voters.iter().chain(&learners).any(|member| member.0 >= placement.next_id) {
        return false;
    }
    let status = |member: &NodeId| placement.copy(member.0).map_or(Status::Lost, |copy| copy.status);
    let useless = voters.iter().filter(|voter| status(voter) == Status::Lost);
    let mut useless = useless.chain(learners.iter().filter(|learner| !status(learner).is_wanted()));
    let wanted = placement.copies.iter().filter(|copy| copy.status.is_wanted()).map(|copy| NodeId(copy.id));
    let missing = Vec::from_iter(wanted.filter(|copy| !voters.contains(copy)));
    let change = if let Some(member) = useless.next() {
        Change::Leaves(*member)
    } else if let Some(copy) = missing.iter().find(|copy| !learners.contains(copy)) {
        Change::Learner(*copy)
    } else if let Some(learner) = missing.iter().find(|learner| is_current(learner.0)) {
        Change::Voter(*learner)
    } else if !missing.is_empty() {
        return false;
    } else if let Some(voter) =
        voters.iter().filter(|voter| !status(voter).is_wanted()).min_by_key(|voter| **voter == me)
    {
        Change::Leaves(*voter)
    } else {
        return true;
    };
    // A refused change is proposed again at the next tick. A leader that must remove itself hands over instead.
    let _ = group.change_membership(now, change);
    false
}
