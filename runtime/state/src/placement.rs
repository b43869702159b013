//! The placement maps each slot to the core that owns it. The map is derived from the hash ring and versioned by an
//! epoch. The nodes of a cluster agree on the finished map. They do not each derive it from the ring.
//!
//! A placement has three competing goals: no core owns more than 1.05 times its even share, few slots move, and no slot
//! moves between two cores that both remain members. Each placement is therefore computed from the previous one, and
//! slots move only away from a core that left or to a core that joined.
//!
//! After every [`Placement::with`] that results in `n` members, these rules hold:
//!
//! 1. Every slot has exactly one owner, a member.
//! 2. No slot moves between two cores that are members both before and after the change.
//! 3. When cores leave and none join, only the slots of the leaving cores move, and no core exceeds [`bound`]`(n)`.
//! 4. When `j` cores join and none leave, each new core gets at least `16,384 / n` slots (rounded down) and at most
//!    `bound(n)`. At most `j · bound(n)` slots therefore move. A new core gets more than its even share only if rule 5
//!    requires that.
//! 5. No remaining core exceeds `bound(n)`, unless all new cores have reached that bound. The bound always holds if the previous
//!    placement was within its bound, a single core joins, and `n` is at most [`CERTAIN_MEMBERS_MAX`]. With more members, shares
//!    are so small that rounding matters: the existing cores can have more excess slots in total than the new core is allowed to
//!    own. Rule 2 forbids moving those slots to any other core, so some cores then stay above the bound.

use crate::hash::hash64;
use crate::ring::{Member, Ring, points_of};
use crate::slot::Slot;
use core::cmp::Reverse;
use core::fmt;
use machine::{CoreId, NodeId};
use std::collections::BinaryHeap;

/// The maximum number of cores in a placement. With more cores, an even share would be less than four slots.
pub const MEMBERS_MAX: usize = 4_096;

/// When one core joins and the placement then has at most this many members, every core is certain to stay within `bound` (see rule 5
/// above). A test checks the worst case for each member count.
pub const CERTAIN_MEMBERS_MAX: usize = 43;

/// The maximum load of a core, as a percentage of its even share.
const LOAD_HUNDREDTHS_MAX: usize = 105;

/// The hash seed for a slot's position on the ring. It must never change.
const SLOT_SEED: u64 = 0;

/// Returns the most slots that one of `members` cores may own: 1.05 times its even share, rounded up. A core with this many slots is
/// *full*.
#[must_use]
pub const fn bound(members: usize) -> usize {
    (Slot::COUNT * LOAD_HUNDREDTHS_MAX).div_ceil(100 * members)
}

/// The reason why a placement could not be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No core would be left to own the slots.
    Nobody,
    /// More than [`MEMBERS_MAX`] members.
    TooMany,
    /// A joining core is already a member, is listed twice, or is also leaving.
    Twice(Member),
    /// A leaving core is not a member.
    Stranger(Member),
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nobody => write!(f, "no core would be left to own the slots"),
            Self::TooMany => write!(f, "more than {MEMBERS_MAX} cores cannot share the slots"),
            Self::Twice((node, core)) => write!(f, "core {} of node {} is already a member", core.0, node.0),
            Self::Stranger((node, core)) => write!(f, "core {} of node {} is not a member", core.0, node.0),
        }
    }
}

impl std::error::Error for Refused {}

/// The owner of each slot in one epoch.
#[derive(Clone, PartialEq, Eq)]
pub struct Placement {
    epoch: u64,
    /// The members, in sorted order.
    members: Vec<Member>,
    /// The owner of each slot, encoded as `node << 16 | core` and indexed by slot.
    owners: Box<[u32]>,
}

impl Placement {
    /// Computes the first placement, with epoch 1. The slots are assigned one after another. Each slot goes to the first core that follows
    /// the slot's position on the ring and is not yet full. The result does not depend on the order of `members`.
    pub fn propose(members: &[Member]) -> Result<Self, Refused> {
        if let [only] = *members {
            return Ok(Self { epoch: 1, members: vec![only], owners: vec![pack(only); Slot::COUNT].into() });
        }
        let empty = Self { epoch: 0, members: Vec::new(), owners: vec![0; Slot::COUNT].into() };
        empty.with(members, &[])
    }

    /// Computes the placement for the next epoch, adding the cores in `joined` and removing those in `left`.
    pub fn with(&self, joined: &[Member], left: &[Member]) -> Result<Self, Refused> {
        let members = self.members_with(joined, left)?;
        let mut plan = Plan::new(self, members);
        plan.assign_unowned();
        plan.fill_joiners(joined);
        Ok(plan.into_placement(self.epoch + 1))
    }

    /// Returns the owner of a slot.
    #[must_use]
    pub fn owner(&self, slot: Slot) -> Member {
        unpack(self.owners[slot.index()])
    }

    /// Returns the same placement with a different epoch, for callers that number placements themselves.
    #[must_use]
    pub fn at_epoch(mut self, epoch: u64) -> Self {
        self.epoch = epoch;
        self
    }

    /// Returns the epoch. A placement with a higher epoch supersedes one with a lower epoch.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the members in sorted order.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the slots of a core in order. Takes O([`Slot::COUNT`]) time.
    pub fn slots_of(&self, member: Member) -> impl Iterator<Item = Slot> + '_ {
        let owner = pack(member);
        Slot::all().filter(move |slot| self.owners[slot.index()] == owner)
    }

    /// Returns the runs of consecutive slots with the same owner as `(first, last, owner)`, which is the form in which
    /// cluster clients expect the slot map.
    pub fn ranges(&self) -> impl Iterator<Item = (Slot, Slot, Member)> + '_ {
        let numbers: Vec<Slot> = Slot::all().collect();
        let mut from = 0;
        core::iter::from_fn(move || {
            let owner = *self.owners.get(from)?;
            let run = self.owners[from..].iter().take_while(|other| **other == owner).count();
            let range = (numbers[from], numbers[from + run - 1], unpack(owner));
            from += run;
            Some(range)
        })
    }

    /// Returns `(slot, current owner, next owner)` for each slot whose owner differs in `next`.
    pub fn moves<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = (Slot, Member, Member)> + 'a {
        Slot::all()
            .map(|slot| (slot, self.owner(slot), next.owner(slot)))
            .filter(|(_, before, after)| before != after)
    }

    /// Serializes the placement. The output holds the low and high half of the epoch, the member count, each member
    /// (`node << 16 | core`), and the owners of the slots. An owner is written as its index in the member list, and the owners of two
    /// consecutive slots share one number (`first << 16 | second`).
    #[must_use]
    pub fn to_numbers(&self) -> Vec<u32> {
        let mut numbers = vec![self.epoch as u32, (self.epoch >> 32) as u32, self.members.len() as u32];
        numbers.extend(self.members.iter().map(|member| pack(*member)));
        let index =
            |owner: u32| self.members.binary_search(&unpack(owner)).expect("an owner is a member") as u32;
        let (pairs, _) = self.owners.as_chunks::<2>();
        numbers.extend(pairs.iter().map(|[first, second]| index(*first) << 16 | index(*second)));
        numbers
    }

    /// Deserializes the output of [`Placement::to_numbers`], or returns `None` if it is malformed. Rules 2 to 5 of the module documentation
    /// are not checked, because nodes may have agreed on a map that deviates from them.
    #[must_use]
    pub fn from_numbers(numbers: &[u32]) -> Option<Self> {
        let [low, high, count, rest @ ..] = numbers else { return None };
        let count = usize::try_from(*count).ok().filter(|count| (1..=MEMBERS_MAX).contains(count))?;
        let (members, pairs) = rest.split_at_checked(count)?;
        let members: Vec<Member> = members.iter().map(|packed| unpack(*packed)).collect();
        if pairs.len() != Slot::COUNT / 2 || !members.is_sorted_by(|a, b| a < b) {
            return None;
        }
        let owner = |index: u32| members.get(index as usize).map(|member| pack(*member));
        let owners: Option<Box<[u32]>> =
            pairs.iter().flat_map(|pair| [pair >> 16, pair & 0xffff]).map(owner).collect();
        Some(Self { epoch: u64::from(*high) << 32 | u64::from(*low), owners: owners?, members })
    }

    fn members_with(&self, joined: &[Member], left: &[Member]) -> Result<Vec<Member>, Refused> {
        if let Some(stranger) = left.iter().find(|member| self.members.binary_search(member).is_err()) {
            return Err(Refused::Stranger(*stranger));
        }
        if let Some(twice) = joined.iter().find(|member| self.members.binary_search(member).is_ok()) {
            return Err(Refused::Twice(*twice));
        }
        let stay = self.members.iter().filter(|member| !left.contains(member));
        let mut members: Vec<Member> = stay.chain(joined).copied().collect();
        members.sort_unstable();
        if let Some(pair) = members.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Refused::Twice(pair[0]));
        }
        match members.len() {
            0 => Err(Refused::Nobody),
            count if count > MEMBERS_MAX => Err(Refused::TooMany),
            _ => Ok(members),
        }
    }
}

impl fmt::Debug for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "placement {} over {} cores", self.epoch, self.members.len())
    }
}

const fn pack((node, core): Member) -> u32 {
    (node.0 as u32) << 16 | core.0 as u32
}

const fn unpack(packed: u32) -> Member {
    (NodeId((packed >> 16) as u16), CoreId(packed as u16))
}

/// Returns the position of a slot on the ring.
fn ring_position(slot: Slot) -> u64 {
    hash64(&slot.number().to_le_bytes(), SLOT_SEED)
}

/// A placement under construction. A member is identified by its index in `members`.
struct Plan {
    members: Vec<Member>,
    /// The owner of each slot, or `None` if the slot has not been assigned yet or its owner has left.
    owners: Vec<Option<u32>>,
    loads: Vec<usize>,
    bound: usize,
}

impl Plan {
    fn new(before: &Placement, members: Vec<Member>) -> Self {
        let mut loads = vec![0; members.len()];
        // Before the first placement, no slot has an owner.
        let known = if before.members.is_empty() { &members[..0] } else { &members[..] };
        let index = |slot| known.binary_search(&before.owner(slot)).ok().map(|index| index as u32);
        let owners: Vec<Option<u32>> = Slot::all().map(index).collect();
        for owner in owners.iter().flatten() {
            loads[*owner as usize] += 1;
        }
        Self { bound: bound(members.len()), members, owners, loads }
    }

    /// Assigns each unowned slot by walking the ring from the slot's position to the first core that is not full. Such
    /// a core always exists, because the bounds add up to more than the number of slots.
    fn assign_unowned(&mut self) {
        if self.owners.iter().all(Option::is_some) {
            return;
        }
        let ring = Ring::new(&self.members);
        for slot in Slot::all().filter(|slot| self.owners[slot.index()].is_none()).collect::<Vec<_>>() {
            let owner = ring
                .walk(ring_position(slot))
                .find(|index| self.loads[*index] < self.bound)
                .expect("the bounds of all cores sum up to more than all slots");
            self.owners[slot.index()] = Some(owner as u32);
            self.loads[owner] += 1;
        }
    }

    /// Repeatedly moves a slot from the fullest existing core (the donor) to the emptiest joining core (the joiner). Each core has several
    /// points on the ring, and the donor gives up the slot that most closely precedes a point of the joiner. Slots are moved until every
    /// joiner has an even share. After that, more slots are moved only while an existing core exceeds the bound and a joiner is still below
    /// it.
    fn fill_joiners(&mut self, joined: &[Member]) {
        let share = Slot::COUNT / self.members.len();
        let mut donors: BinaryHeap<(usize, Reverse<usize>)> = (0..self.members.len())
            .filter(|index| !joined.contains(&self.members[*index]))
            .map(|index| (self.loads[index], Reverse(index)))
            .collect();
        let mut joiners: BinaryHeap<Reverse<(usize, usize, usize)>> = joined
            .iter()
            .enumerate()
            .filter_map(|(rank, member)| {
                let index = self.members.binary_search(member).ok()?;
                Some(Reverse((self.loads[index], index, rank)))
            })
            .collect();
        if donors.is_empty() {
            return;
        }
        let mut candidates: Vec<Candidates> =
            joined.iter().map(|member| Candidates::new(*member, self)).collect();
        while let (Some((load, Reverse(donor))), Some(Reverse((held, joiner, rank)))) =
            (donors.pop(), joiners.pop())
        {
            let wanted = held < share && load > held + 1;
            let forced = held < self.bound && load > self.bound;
            if !wanted && !forced {
                break;
            }
            let slot = candidates[rank].nearest_of(donor, &self.owners);
            self.owners[slot.index()] = Some(joiner as u32);
            self.loads[donor] -= 1;
            self.loads[joiner] += 1;
            donors.push((load - 1, Reverse(donor)));
            joiners.push(Reverse((held + 1, joiner, rank)));
        }
    }

    fn into_placement(self, epoch: u64) -> Placement {
        let owners = self
            .owners
            .iter()
            .map(|owner| pack(self.members[owner.expect("every slot was assigned") as usize]))
            .collect();
        Placement { epoch, members: self.members, owners }
    }
}

/// The slots that one joiner could take, grouped by owner. Each group is sorted so that the slot to take first is at the end.
struct Candidates(Vec<Vec<Slot>>);

impl Candidates {
    fn new(joiner: Member, plan: &Plan) -> Self {
        let mut points: Vec<u64> = points_of(joiner).collect();
        points.sort_unstable();
        let distance = |slot: Slot| {
            let place = ring_position(slot);
            let next = points.partition_point(|point| *point < place) % points.len();
            points[next].wrapping_sub(place)
        };
        let mut slots: Vec<(u64, Slot)> = Slot::all().map(|slot| (distance(slot), slot)).collect();
        slots.sort_unstable_by_key(|candidate| Reverse(*candidate));
        let mut by_donor = vec![Vec::new(); plan.members.len()];
        for (_, slot) in slots {
            if let Some(owner) = plan.owners[slot.index()] {
                by_donor[owner as usize].push(slot);
            }
        }
        Self(by_donor)
    }

    /// Returns the next slot to take from a donor. The donor must still own at least one slot. Skips slots that another
    /// joiner has taken.
    fn nearest_of(&mut self, donor: usize, owners: &[Option<u32>]) -> Slot {
        loop {
            let slot = self.0[donor].pop().expect("a donor has a slot to give");
            if owners[slot.index()] == Some(donor as u32) {
                return slot;
            }
        }
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
