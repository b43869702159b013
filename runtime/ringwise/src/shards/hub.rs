//! Sends the calls of one core, and runs the calls that arrive there.
//!
//! The calls and replies of a turn travel to each core as one job. A task, the *dispatcher*, starts the arrived calls in order and polls
//! each once. Most calls end there. Only a call that has to wait becomes a task of its own.

use super::call::{Cancelled, Content, Envelope};
use super::lane::{Bundle, Lane};
use super::layout::SetId;
use super::members::Members;
use crate::executor::{BoxFuture, Job, LocalCore, Name, Role};
use crate::task::yield_now;
use machine::{CoreId, catch_panic};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The dispatcher lets the sockets and the other tasks run after this time.
const DISPATCH_TIME_MAX: Duration = Duration::from_micros(250);
/// The dispatcher also yields after this many calls, because they take no time in a simulation.
const DISPATCHED_MAX: u32 = 1024;
/// Reading the clock takes about as long as a short call, so the dispatcher does so only after this many calls.
const CALLS_PER_CLOCK_READING: u32 = 4;
/// The calls of a larger bundle would push each other out of the first-level cache.
const PREFETCHED_MAX: usize = 256;

const CALL: Name = Name::Fixed("a call of a shard");

pub(super) struct Hub {
    pub(super) members: Members,
    /// Indexed by core. The lane to this core itself carries its calls without a parcel.
    lanes: Box<[RefCell<Lane>]>,
    /// The calls that have not started, with the cores of their callers.
    arrived: RefCell<VecDeque<(CoreId, Envelope)>>,
    has_dispatcher: Cell<bool>,
    /// Whether the executor will call [`send_bundles`] at the end of this turn.
    will_send: Cell<bool>,
}

/// Answers a call that has had to wait, even if its task is cancelled. A stop would otherwise wait for that call forever.
struct ReplyOnDrop {
    hub: Rc<Hub>,
    caller: CoreId,
    set: SetId,
    partition: usize,
    bytes: usize,
    content: Option<Box<dyn Content>>,
}

impl Hub {
    #[inline]
    pub(super) fn of(core: &LocalCore) -> Rc<Self> {
        core.attachment().unwrap_or_else(|| {
            let hub = Rc::new(Self {
                members: Members::default(),
                lanes: core.shard.all_cores().map(|_| RefCell::default()).collect(),
                arrived: RefCell::default(),
                has_dispatcher: Cell::new(false),
                will_send: Cell::new(false),
            });
            core.attach(hub.clone());
            hub
        })
    }

    pub(super) fn send(&self, core: &LocalCore, owner: CoreId, call: Envelope) {
        let abandoned = self.change_lane(core, owner, |lane| {
            lane.push_call(call);
            lane.take_abandoned()
        });
        abandoned.into_iter().for_each(|call| self.finish(call));
    }

    /// Changes a lane, and makes sure that its new content will be sent.
    #[inline]
    fn change_lane<R>(&self, core: &LocalCore, other: CoreId, change: impl FnOnce(&mut Lane) -> R) -> R {
        let mut lane = self.lanes[other.index()].borrow_mut();
        let result = change(&mut lane);
        if other != core.shard.core {
            if lane.has_bundle() && !self.will_send.replace(true) {
                core.send_at_turn_end(send_bundles);
            }
        } else if let Some(bundle) = lane.take_bundle() {
            drop(lane);
            self.receive(core, other, bundle);
        }
        result
    }

    fn receive(&self, core: &LocalCore, from: CoreId, bundle: Bundle) {
        let Bundle { mut calls, mut replies, started_bytes } = bundle;
        calls.iter().chain(&replies).take(PREFETCHED_MAX).for_each(|envelope| envelope.content.prefetch());
        if !calls.is_empty() && !self.has_dispatcher.replace(true) {
            // Destructors may still make calls after the end of the main task has cancelled the local tasks.
            core.start(Role::Relay, CALL, dispatch());
        }
        self.arrived.borrow_mut().extend(calls.drain(..).map(|call| (from, call)));
        replies.drain(..).for_each(|reply| self.finish(reply));
        self.lanes[from.index()].borrow_mut().reuse([calls, replies]);
        if started_bytes > 0 {
            self.change_lane(core, from, |lane| lane.on_started(started_bytes));
        }
    }

    fn finish(&self, reply: Envelope) {
        self.members.count_answer(reply.set);
        // This drops a result that nobody awaits. The panic hook reports a panic of its destructor, which must not end the core.
        let _ = catch_panic(|| reply.content.finish());
    }

    fn start(self: &Rc<Self>, core: &LocalCore, caller: CoreId, call: Envelope) {
        self.change_lane(core, caller, |lane| lane.count_start(call.bytes));
        let Some(shard) = self.members.shard(call.set, call.partition) else {
            return self.reply(core, caller, call);
        };
        let mut future = call.content.start(shard);
        let Envelope { set, partition, bytes, .. } = call;
        // If the calls shared one limit, a free mutex would make a call yield to later ones.
        core.cooperation.begin_poll();
        // A call that waits gets a real waker from the first poll of its task.
        if let Poll::Ready(content) = self.poll(set, &mut future, &mut Context::from_waker(Waker::noop())) {
            return self.reply(core, caller, Envelope { set, partition, bytes, content });
        }
        let mut reply = ReplyOnDrop { hub: self.clone(), caller, set, partition, bytes, content: None };
        core.start(Role::Local, CALL, async move {
            reply.content = Some(poll_fn(|cx| reply.hub.poll(set, &mut future, cx)).await);
            drop(reply);
        });
    }

    /// The future catches the panics of its call.
    #[inline]
    fn poll(
        &self,
        set: SetId,
        future: &mut BoxFuture<Box<dyn Content>>,
        cx: &mut Context<'_>,
    ) -> Poll<Box<dyn Content>> {
        self.members.running.set(Some(set));
        let poll = future.as_mut().poll(cx);
        self.members.running.set(None);
        poll
    }

    #[inline]
    fn reply(&self, core: &LocalCore, caller: CoreId, reply: Envelope) {
        if caller == core.shard.core {
            self.finish(reply);
        } else {
            self.change_lane(core, caller, |lane| lane.push_reply(reply));
        }
    }
}

impl Drop for ReplyOnDrop {
    fn drop(&mut self) {
        let Self { caller, set, partition, bytes, .. } = *self;
        let content = self.content.take().unwrap_or_else(|| Box::new(Cancelled));
        self.hub.reply(&LocalCore::current(), caller, Envelope { set, partition, bytes, content });
    }
}

/// Starts the arrived calls, and ends when there are none.
async fn dispatch() {
    let core = LocalCore::current();
    let hub = Hub::of(&core);
    loop {
        let deadline = core.read_clock() + DISPATCH_TIME_MAX;
        for count in 1..=DISPATCHED_MAX {
            let Some((caller, call)) = hub.arrived.borrow_mut().pop_front() else {
                return hub.has_dispatcher.set(false);
            };
            hub.start(&core, caller, call);
            if count % CALLS_PER_CLOCK_READING == 0 && core.read_clock() >= deadline {
                break;
            }
        }
        yield_now().await;
    }
}

fn send_bundles(core: &LocalCore, send: &mut dyn FnMut(CoreId, Job, usize)) {
    let hub = Hub::of(core);
    hub.will_send.set(false);
    let from = core.shard.core;
    for (to, lane) in core.shard.all_cores().zip(&hub.lanes) {
        if let Some(bundle) = lane.borrow_mut().take_bundle() {
            let bytes = bundle.bytes();
            send(to, Box::new(move |there| Hub::of(there).receive(there, from, bundle)), bytes);
        }
    }
}
