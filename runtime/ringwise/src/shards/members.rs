//! One core's part of each set of shards: the shards that it owns, and the count of the calls that it has made.

use super::call::Address;
use super::layout::{Layout, SetId};
use crate::executor::calls::Place;
use crate::executor::jobs::JOB_BYTES;
use crate::executor::oneshot::{self, Sender};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// A started call is never interrupted, so the only way to bound the waiting calls whose callers have gone is to refuse new ones. That
/// begins when those of one core weigh this much.
const ABANDONED_BYTES_MAX: usize = 8192 * JOB_BYTES;
/// Only the calls from a place to a shard that account for this much of them are refused. Other calls may be those that release them.
const ABANDONED_BYTES_OF_SOURCE_MAX: usize = 16 * JOB_BYTES;

pub(super) struct Members {
    sets: RefCell<BTreeMap<SetId, Member>>,
    /// The set whose call is being polled.
    pub(super) running: Cell<Option<SetId>>,
    /// The weight of the waiting calls whose callers have gone, in total and by their source.
    abandoned_bytes: Cell<usize>,
    abandoned: RefCell<BTreeMap<(SetId, usize, Place), usize>>,
}

#[derive(Default)]
pub(super) struct Member {
    /// The shards of this core, indexed by their partitions.
    shards: Vec<Option<Rc<dyn Any>>>,
    made: u64,
    unanswered: usize,
    on_idle: Option<Sender<u64>>,
}

impl Members {
    pub(super) fn new() -> Self {
        let cores = Member { shards: vec![Some(Rc::new(()))], ..Member::default() };
        Self {
            sets: RefCell::new([(SetId::CORES, cores)].into()),
            running: Cell::new(None),
            abandoned_bytes: Cell::new(0),
            abandoned: RefCell::default(),
        }
    }

    pub(super) fn add(&self, set: SetId) {
        self.sets.borrow_mut().insert(set, Member::default());
    }

    /// The caller drops the shards, because their destructors may make calls.
    pub(super) fn remove(&self, set: SetId) -> Option<Member> {
        self.sets.borrow_mut().remove(&set)
    }

    /// Drops the shard if the set has been removed.
    pub(super) fn add_shard(&self, set: SetId, partition: usize, shard: Rc<dyn Any>) {
        self.with(set, |member| {
            member.shards.resize(member.shards.len().max(partition + 1), None);
            member.shards[partition] = Some(shard.clone());
        });
    }

    #[inline]
    pub(super) fn shard(&self, Address { set, partition, .. }: Address) -> Option<Rc<dyn Any>> {
        self.with(set, |member| member.shards.get(partition)?.clone())?
    }

    pub(super) fn take_shard(&self, set: SetId, partition: usize) -> Option<Rc<dyn Any>> {
        self.with(set, |member| member.shards.get_mut(partition)?.take())?
    }

    /// Counts a new call, or returns false if it must be refused. During a stop, only the set's own calls may make further calls.
    #[inline]
    pub(super) fn admit_call(&self, layout: &Layout) -> bool {
        let is_open = !layout.is_stopping.load(Ordering::Relaxed) || self.running.get() == Some(layout.id);
        let count = |member: &mut Member| {
            member.made += 1;
            member.unanswered += 1;
        };
        is_open && self.with(layout.id, count).is_some()
    }

    #[inline]
    pub(super) fn count_answer(&self, set: SetId) {
        self.with(set, |member| {
            member.unanswered -= 1;
            member.report_if_idle();
        });
    }

    /// Polls a call of this set. `poll` must not panic.
    #[inline]
    pub(super) fn run_call<R>(&self, set: SetId, poll: impl FnOnce() -> R) -> R {
        self.running.set(Some(set));
        let result = poll();
        self.running.set(None);
        result
    }

    /// Records that a waiting call has lost its caller, or that such a call has ended.
    pub(super) fn count_abandoned(
        &self,
        Address { set, partition, place, bytes, .. }: Address,
        is_waiting: bool,
    ) {
        let change = |total: usize| if is_waiting { total + bytes } else { total - bytes };
        self.abandoned_bytes.update(change);
        let mut abandoned = self.abandoned.borrow_mut();
        let source = (set, partition, place);
        let of_source = change(abandoned.remove(&source).unwrap_or(0));
        abandoned.extend((of_source > 0).then_some((source, of_source)));
    }

    #[inline]
    pub(super) fn has_too_many_abandoned(&self, Address { set, partition, place, .. }: Address) -> bool {
        self.abandoned_bytes.get() >= ABANDONED_BYTES_MAX
            && self.abandoned.borrow().get(&(set, partition, place)) >= Some(&ABANDONED_BYTES_OF_SOURCE_MAX)
    }

    /// Waits until all calls of this core have been answered, and returns how many it has ever made.
    pub(super) async fn wait_until_idle(&self, set: SetId) -> Option<u64> {
        let (sender, made) = oneshot::channel();
        self.with(set, |member| {
            member.on_idle = Some(sender);
            member.report_if_idle();
        })?;
        Some(made.await)
    }

    #[inline(always)]
    fn with<R>(&self, set: SetId, access: impl FnOnce(&mut Member) -> R) -> Option<R> {
        self.sets.borrow_mut().get_mut(&set).map(access)
    }
}

impl Member {
    #[inline]
    fn report_if_idle(&mut self) {
        if let Some(waiter) = self.on_idle.take_if(|_| self.unanswered == 0) {
            waiter.send(self.made);
        }
    }
}
