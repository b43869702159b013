//! Sends the calls of one core, and runs the calls that arrive there.
//!
//! The calls and replies of a turn travel to each core as one job. A task, the *dispatcher*, starts the arrived calls in order and polls
//! each once. Most calls end there. Only a call that has to wait becomes a [task of its own](call_task). A caller on the shard's
//! core that awaits the next call starts it itself, so such a call needs no other task at all.

mod call_task;

use super::call::{Address, Envelope};
use super::lane::{Bundle, Lane, UNSTARTED_CALLS_MAX, Weights};
use super::layout::SetId;
use super::members::Members;
use crate::executor::group::Group;
use crate::executor::{BoxFuture, Job, LocalCore, Name, Role};
use crate::task::yield_now;
use call_task::{CallTask, Unstarted};
use machine::{CoreId, catch_panic};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

/// The dispatcher lets the sockets and the other tasks run after this time.
const DISPATCH_TIME_MAX: Duration = Duration::from_micros(100);
/// The dispatcher also yields after this many calls, because they take no time in a simulation.
const DISPATCHED_MAX: u32 = 1024;
/// Reading the clock takes about as long as a short call, so the dispatcher does so only after this many calls.
const CALLS_PER_CLOCK_READING: u32 = 8;
/// The calls of a larger bundle would push each other out of the first-level cache.
const PREFETCHED_MAX: usize = 256;

pub(super) struct Hub {
    pub(super) members: Members,
    unstarted: Unstarted,
    /// Indexed by core. The calls in the lane to this core itself are started straight from there.
    lanes: Box<[RefCell<Lane>]>,
    /// The calls of other cores that have not started, with the cores of their callers.
    arrived: RefCell<VecDeque<(CoreId, Envelope)>>,
    has_dispatcher: Cell<bool>,
    /// Whether the executor will call [`send_bundles`] at the end of this turn.
    will_send: Cell<bool>,
}

impl Hub {
    #[inline]
    pub(super) fn of(core: &LocalCore) -> Rc<Self> {
        core.attachment().unwrap_or_else(|| Self::attach(core))
    }

    #[cold]
    fn attach(core: &LocalCore) -> Rc<Self> {
        let hub = Rc::new(Self {
            members: Members::new(),
            unstarted: Unstarted::default(),
            lanes: core.shard.all_cores().map(|_| RefCell::default()).collect(),
            arrived: RefCell::default(),
            has_dispatcher: Cell::new(false),
            will_send: Cell::new(false),
        });
        core.attach(hub.clone());
        hub
    }

    #[inline(always)]
    pub(super) fn send(&self, core: &LocalCore, owner: CoreId, call: Envelope) {
        let counts = &core.call_counts;
        if owner == core.shard.core { &counts.local } else { &counts.remote }.update(|count| count + 1);
        if !self.change_lane(core, owner, |lane| lane.push_call(call)) {
            self.withdraw_abandoned(core, owner);
        }
    }

    #[cold]
    fn withdraw_abandoned(&self, core: &LocalCore, owner: CoreId) {
        self.change_lane(core, owner, Lane::take_abandoned)
            .into_iter()
            .for_each(|call| self.finish(core, call));
    }

    /// Starts the call with this slot for the task that polls its future, if it is next in order. Returns whether it has ended.
    pub(super) fn run_for_caller(self: &Rc<Self>, core: &LocalCore, slot: *const ()) -> bool {
        // A chain of calls must not deepen the stack, and a call that notices a shutdown must not make it wait for the caller.
        if self.members.running.get().is_some() || core.is_shutting_down() || core.draws_delay() {
            return false;
        }
        let own = core.shard.core;
        let is_next = |call: &mut Envelope| {
            call.has_slot(slot)
                && call.group.as_ref().map(Group::id) == Group::current_id()
                && !self.unstarted.precedes(own, call.address)
        };
        let Some(mut call) = self.lanes[own.index()].borrow_mut().pop_call_if(is_next) else { return false };
        self.count_start(core, own, call.address);
        if let Some(rest) = self.start(core, &mut call) {
            CallTask::spawn_started(self, core, own, call, rest);
            return false;
        }
        self.count_answer(core, call.address.set);
        call.release();
        true
    }

    /// Polls a call for the first time, and returns its rest if it has to wait.
    #[inline(always)]
    pub(super) fn start(&self, core: &LocalCore, call: &mut Envelope) -> Option<BoxFuture<()>> {
        let Address { set, place, .. } = call.address;
        if self.members.has_too_many_abandoned(call.address) {
            core.call_counts.refused.update(|count| count + 1);
            call.refuse(too_many_abandoned(call.address));
            return None;
        }
        let shard = self.members.shard(call.address)?;
        core.poll_call(place, || self.members.run_call(set, || call.start(shard)))
    }

    /// Lets the caller's core send further calls.
    #[inline]
    pub(super) fn count_start(&self, core: &LocalCore, caller: CoreId, call: Address) {
        if caller == core.shard.core {
            self.change_lane(core, caller, |lane| lane.on_started(Weights::of(call)));
        } else {
            self.change_lane(core, caller, |lane| lane.count_start(call));
        }
    }

    #[inline]
    pub(super) fn reply(&self, core: &LocalCore, caller: CoreId, reply: Envelope) {
        if caller == core.shard.core {
            self.finish(core, reply);
        } else {
            self.change_lane(core, caller, |lane| lane.push_reply(reply));
        }
    }

    /// Changes a lane, and makes sure that its new content will be sent or started.
    #[inline(always)]
    fn change_lane<R>(&self, core: &LocalCore, other: CoreId, change: impl FnOnce(&mut Lane) -> R) -> R {
        let mut lane = self.lanes[other.index()].borrow_mut();
        let result = change(&mut lane);
        if lane.has_bundle() {
            if other == core.shard.core {
                self.require_dispatcher(core);
            } else if !self.will_send.replace(true) {
                core.send_at_turn_end(send_bundles);
            }
        }
        result
    }

    #[inline]
    fn require_dispatcher(&self, core: &LocalCore) {
        if !self.has_dispatcher.replace(true) {
            start_dispatcher(core);
        }
    }

    fn receive(&self, core: &LocalCore, from: CoreId, bundle: Bundle) {
        let Bundle { mut calls, mut replies, started } = bundle;
        calls.iter().chain(&replies).take(PREFETCHED_MAX).for_each(Envelope::prefetch);
        if !calls.is_empty() {
            self.require_dispatcher(core);
        }
        self.arrived.borrow_mut().extend(calls.drain(..).map(|call| (from, call)));
        replies.drain(..).for_each(|reply| self.finish(core, reply));
        self.lanes[from.index()].borrow_mut().reuse([calls, replies]);
        if started.total() > 0 {
            self.change_lane(core, from, |lane| lane.on_started(started));
        }
    }

    #[inline]
    fn finish(&self, core: &LocalCore, reply: Envelope) {
        self.count_answer(core, reply.address.set);
        // This drops a result that nobody awaits. The panic hook reports a panic of its destructor, which must not end the core.
        let _ = catch_panic(|| drop(reply));
    }

    #[inline]
    fn count_answer(&self, core: &LocalCore, set: SetId) {
        if set == SetId::CORES {
            core.awaited_calls.update(|count| count - 1);
        } else {
            self.members.count_answer(set);
        }
    }

    fn queued_calls(&self, own: CoreId) -> usize {
        self.arrived.borrow().len() + self.lanes[own.index()].borrow().queued_calls()
    }

    /// Returns the next call of this core or of another. The dispatcher alternates between the two, so that neither can starve.
    #[inline]
    fn next_call(&self, own: CoreId, prefers_own: bool) -> Option<(CoreId, Envelope)> {
        let of_own = || Some((own, self.lanes[own.index()].borrow_mut().pop_call_if(|_| true)?));
        let of_others = || self.arrived.borrow_mut().pop_front();
        if prefers_own { of_own().or_else(of_others) } else { of_others().or_else(of_own) }
    }

    #[inline]
    fn dispatch_call(self: &Rc<Self>, core: &LocalCore, caller: CoreId, mut call: Envelope) {
        if call.group.is_some() || self.unstarted.precedes(caller, call.address) {
            return CallTask::spawn_unstarted(self, core, caller, call);
        }
        self.count_start(core, caller, call.address);
        match self.start(core, &mut call) {
            Some(rest) => CallTask::spawn_started(self, core, caller, call, rest),
            None => self.reply(core, caller, call),
        }
    }
}

#[inline(never)]
fn start_dispatcher(core: &LocalCore) {
    // Destructors may still make calls after the end of the main task has cancelled the local tasks.
    core.start(Role::Relay, Name::Fixed("the calls of shards"), dispatch());
}

/// Starts the calls that are waiting, and ends when there are none.
async fn dispatch() {
    let core = LocalCore::current();
    let hub = Hub::of(&core);
    loop {
        let queued_before = hub.queued_calls(core.shard.core);
        // A dispatcher often finds that the callers have started all calls, and then needs no clock.
        let mut deadline = None;
        for count in 1..=DISPATCHED_MAX {
            let Some((caller, call)) = hub.next_call(core.shard.core, count % 2 == 0) else {
                return hub.has_dispatcher.set(false);
            };
            let deadline = *deadline.get_or_insert_with(|| core.read_clock() + DISPATCH_TIME_MAX);
            hub.dispatch_call(&core, caller, call);
            if count % CALLS_PER_CLOCK_READING == 0 && core.read_clock() >= deadline {
                break;
            }
        }
        // Only the calls of cores can exceed the bound of the lanes. Without a yield, the core then takes no further input, and its queue of
        // messages makes the other cores stop too. Calls that keep making further calls must not have that effect.
        let queued = hub.queued_calls(core.shard.core);
        if queued <= hub.lanes.len() * UNSTARTED_CALLS_MAX || queued >= queued_before {
            yield_now().await;
        }
    }
}

fn send_bundles(core: &LocalCore, send: &mut dyn FnMut(CoreId, Job, usize)) {
    let hub = Hub::of(core);
    hub.will_send.set(false);
    let from = core.shard.core;
    for (to, lane) in core.shard.all_cores().zip(&hub.lanes).filter(|(to, _)| *to != from) {
        if let Some(bundle) = lane.borrow_mut().take_bundle() {
            let bytes = bundle.bytes();
            send(to, Box::new(move |there| Hub::of(there).receive(there, from, bundle)), bytes);
        }
    }
}

#[cold]
fn too_many_abandoned(Address { partition, place, .. }: Address) -> io::Error {
    let message = format!(
        "the shard of partition {partition} is overloaded: too many calls from {place} are still waiting although their callers have gone"
    );
    io::Error::new(ErrorKind::ResourceBusy, message)
}
