//! The state of a snapshot on its way from a leader to a follower whose next entry the leader no longer has.

use super::store::Loader;
use consensus::{Group, Role};
use machine::{LogPosition, NodeId};

/// Either end forgets a transfer that has not advanced for this many ticks.
pub(super) const STALLED_TICKS_MAX: u32 = 100;

pub(super) struct Incoming<T> {
    pub(super) transfer: u64,
    pub(super) loader: Loader<T>,
    pub(super) began_at: LogPosition,
    pub(super) stalled_ticks: u32,
}

impl<T> Incoming<T> {
    /// Returns whether the transfer has been abandoned.
    pub(super) fn tick(&mut self) -> bool {
        self.stalled_ticks += 1;
        self.stalled_ticks > STALLED_TICKS_MAX
    }
}

#[derive(Default)]
pub(super) struct Outgoing {
    /// Whether a follower that is running has needed a snapshot since the last transfer began.
    pub(super) is_wanted: bool,
    pub(super) stage: Stage,
}

/// The follower needs the entries after `index`. If the leader dropped them, a busy partition would send one snapshot after another.
#[derive(Clone, Copy, Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    Sending {
        index: u64,
    },
    CatchingUp {
        follower: NodeId,
        index: u64,
        /// The transfer ends when the follower has reached this index, which was the last one at the previous tick.
        goal: u64,
        stalled_ticks: u32,
    },
}

impl Outgoing {
    pub(super) fn pinned_after(&self) -> Option<u64> {
        match self.stage {
            Stage::Idle => None,
            Stage::Sending { index } | Stage::CatchingUp { index, .. } => Some(index),
        }
    }

    pub(super) fn tick(&mut self, group: &Group) {
        let Stage::CatchingUp { follower, index, goal, stalled_ticks } = self.stage else { return };
        let matched = group
            .progress()
            .into_iter()
            .find(|(copy, _)| *copy == follower)
            .map_or(0, |(_, matched)| matched);
        let stalled_ticks = if matched > index { 0 } else { stalled_ticks + 1 };
        self.stage = if matched >= goal || stalled_ticks > STALLED_TICKS_MAX || group.role() != Role::Leader {
            Stage::Idle
        } else {
            Stage::CatchingUp { follower, index: index.max(matched), goal: group.last_index(), stalled_ticks }
        };
    }
}
