//! The consistent-hash ring. Each core has many points on a circle of 2^64 positions, and a hash belongs to the first
//! point at or after it. Adding or removing a member only affects the ranges just before that member's points. A member's points are hashes
//! of its node and core numbers. The hash function (`hash64`) never changes, so every node computes the same ring.

use crate::hash::hash64;
use machine::{CoreId, NodeId};
use std::sync::{Arc, Mutex, PoisonError};

/// A core of a node.
pub type Member = (NodeId, CoreId);

/// The number of points per core. With 256 points, a core's share of the ring differs from an even share by about 1/16.
/// When slots are assigned to cores, a cap on each core's load reduces that imbalance further.
pub const POINTS_PER_CORE: usize = 256;

/// A consistent-hash ring of cores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ring {
    members: Vec<Member>,
    /// The position and member index of each point, sorted. If two points have the same position, the member with the lower index comes
    /// first.
    points: Arc<[(u64, u32)]>,
}

impl Ring {
    /// Builds the ring for these members. Their order and any duplicates are ignored.
    #[must_use]
    pub fn new(members: &[Member]) -> Self {
        /// All cores build the same ring at startup. They share its points, whose memory would otherwise grow with the square of the cores.
        static LAST: Mutex<Option<Ring>> = Mutex::new(None);
        let mut members = members.to_vec();
        members.sort_unstable();
        members.dedup();
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|ring| ring.members != members);
        last.get_or_insert_with(|| Self::build(members)).clone()
    }

    fn build(members: Vec<Member>) -> Self {
        let mut points = Vec::with_capacity(members.len() * POINTS_PER_CORE);
        for (index, member) in members.iter().enumerate() {
            points.extend(points_of(*member).map(|place| (place, index as u32)));
        }
        points.sort_unstable();
        Self { members, points: points.into() }
    }

    /// Returns the members in sorted order.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with the first point at or after `place`, or `None` if the ring is empty.
    #[must_use]
    pub fn owner(&self, place: u64) -> Option<Member> {
        self.walk(place).next().map(|index| self.members[index])
    }

    /// Walks once around the ring from `place`, yielding each point's member as an index into [`Ring::members`].
    pub fn walk(&self, place: u64) -> impl Iterator<Item = usize> + '_ {
        let start = self.points.partition_point(|point| point.0 < place);
        let (before, after) = self.points.split_at(start);
        after.iter().chain(before).map(|point| point.1 as usize)
    }
}

/// Returns the positions of a member's points. Each position is the fixed hash of the member's name, with the point
/// number as the seed.
pub fn points_of(member: Member) -> impl Iterator<Item = u64> {
    let name = name_of(member);
    (0..POINTS_PER_CORE as u64).map(move |point| hash64(name.as_bytes(), point))
}

/// Returns the name under which a member is hashed: `node/core`, both in decimal. The format must never change.
#[must_use]
pub fn name_of((node, core): Member) -> String {
    format!("{}/{}", node.0, core.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    fn member(node: u16, core: u16) -> Member {
        (NodeId(node), CoreId(core))
    }

    /// The expected values come from an independent implementation. Nodes of all versions must agree on them.
    #[test]
    fn points_never_change() {
        #[track_caller]
        fn check(member: Member, expected: [u64; 3]) {
            let points: Vec<u64> = points_of(member).collect();
            assert_eq!([points[0], points[1], points[255]], expected, "{member:?}");
        }
        check(member(0, 0), [0x7815_7844_0177_5052, 0xf07c_50ab_501c_a2c7, 0xd98c_3778_5391_900f]);
        check(member(3, 1), [0x7f15_782b_41a0_db6a, 0x408b_1cfa_444c_35cf, 0x1080_372f_2e72_2bff]);
        check(member(65_535, 63), [0xb8e3_d9f3_1f6b_01cf, 0x2f13_2a29_da0c_c4a6, 0xc567_9f79_ea0b_f1e0]);
    }

    #[test]
    fn owner_has_the_first_point_at_or_after_the_position() {
        let members: Vec<_> = (0..5).map(|node| member(node, node % 2)).collect();
        let ring = Ring::new(&members);
        let mut stream = Seed::new(1).stream("places");
        for _ in 0..500 {
            let place = stream.next_u64();
            let nearest = members
                .iter()
                .flat_map(|member| points_of(*member).map(|point| (point.wrapping_sub(place), *member)))
                .min();
            assert_eq!(ring.owner(place), nearest.map(|nearest| nearest.1));
        }
        let (last, owner) = ring.points[ring.points.len() - 1];
        assert_eq!(ring.owner(last), Some(ring.members[owner as usize]));
        assert_eq!(ring.owner(last.wrapping_add(1)), Some(ring.members[ring.points[0].1 as usize]));
    }

    #[test]
    fn order_and_repetition_of_members_do_not_matter() {
        let ring = Ring::new(&[member(2, 0), member(1, 3), member(2, 0)]);
        assert_eq!(ring, Ring::new(&[member(1, 3), member(2, 0)]));
        assert_eq!(ring.walk(7).count(), 2 * POINTS_PER_CORE);
        assert_eq!(Ring::new(&[]).owner(0), None);
    }

    #[test]
    fn removing_a_member_reassigns_only_its_own_positions() {
        let members: Vec<_> = (0..8).map(|node| member(node, 0)).collect();
        let (before, after) = (Ring::new(&members), Ring::new(&members[1..]));
        let mut stream = Seed::new(2).stream("places");
        for _ in 0..2_000 {
            let place = stream.next_u64();
            if before.owner(place) != Some(members[0]) {
                assert_eq!(before.owner(place), after.owner(place));
            }
        }
    }
}
