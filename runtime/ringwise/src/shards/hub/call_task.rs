//! The task of a call that has to wait: within its closure, or for the turn of its caller's group.
//!
//! The calls from one core to one shard start in order, whatever their groups. A call that finds earlier ones waiting for their groups
//! therefore starts them first. Their groups are charged for that time, and their replies still wait for the groups' turns.

use super::Hub;
use crate::executor::group::Group;
use crate::executor::{BoxFuture, LocalCore, Name, Role, yield_once};
use crate::shards::call::{Address, Envelope};
use crate::shards::layout::SetId;
use machine::CoreId;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

/// The calls that have a task but have not started, in order, by their caller's core and their shard.
#[derive(Default)]
pub(super) struct Unstarted(RefCell<BTreeMap<Route, VecDeque<Weak<RefCell<CallTask>>>>>);

type Route = (CoreId, SetId, usize);

pub(super) struct CallTask {
    stage: Stage,
    /// The time that another task has spent on the start of this call.
    borrowed_nanos: u64,
    /// This field is the last, so that the call's variables are dropped before its reply.
    reply: ReplyOnDrop,
}

enum Stage {
    Unstarted,
    Waiting(BoxFuture<()>),
    Ended,
}

/// Answers a call even if its task is cancelled. A stop would otherwise wait for that call forever.
struct ReplyOnDrop {
    hub: Rc<Hub>,
    caller: CoreId,
    address: Address,
    call: Option<Envelope>,
    /// Whether the call no longer counts in the bound of its lane.
    is_start_counted: bool,
    is_abandoned: bool,
}

impl Unstarted {
    /// Returns whether an earlier call of this caller to this shard has yet to start.
    #[inline]
    pub(super) fn precedes(&self, caller: CoreId, address: Address) -> bool {
        let routes = self.0.borrow();
        !routes.is_empty() && routes.contains_key(&route(caller, address))
    }

    fn pop(&self, route: Route) -> Weak<RefCell<CallTask>> {
        let mut routes = self.0.borrow_mut();
        let calls = routes.get_mut(&route).expect("an unstarted call is queued");
        let first = calls.pop_front().expect("an empty queue is removed");
        if calls.is_empty() {
            routes.remove(&route);
        }
        first
    }
}

impl CallTask {
    /// The caller must have counted the start.
    pub(super) fn spawn_started(
        hub: &Rc<Hub>,
        core: &LocalCore,
        caller: CoreId,
        call: Envelope,
        rest: BoxFuture<()>,
    ) {
        let (group, address) = (call.group.clone(), call.address);
        let mut task = Self::new(hub, core, caller, call);
        task.stage = Stage::Waiting(rest);
        task.reply.is_start_counted = true;
        spawn(core, group, address, async move {
            poll_fn(|cx| task.poll(cx)).await;
            drop(task);
        });
    }

    pub(super) fn spawn_unstarted(hub: &Rc<Hub>, core: &LocalCore, caller: CoreId, call: Envelope) {
        let (group, address) = (call.group.clone(), call.address);
        let task = Rc::new(RefCell::new(Self::new(hub, core, caller, call)));
        let route = route(caller, address);
        hub.unstarted.0.borrow_mut().entry(route).or_default().push_back(Rc::downgrade(&task));
        let hub = hub.clone();
        spawn(core, group, address, async move {
            let core = LocalCore::current();
            while matches!(task.borrow().stage, Stage::Unstarted) {
                match hub.unstarted.pop(route).upgrade() {
                    Some(first) if Rc::ptr_eq(&first, &task) => first.borrow_mut().start(&core),
                    Some(first) => {
                        first.borrow_mut().start_early(&core);
                        drop(first);
                        yield_once().await;
                    }
                    None => {}
                }
            }
            if Group::current_id().is_some() {
                core.borrowed_nanos.update(|nanos| nanos + task.borrow().borrowed_nanos);
            }
            // The lane bounds the calls that wait for their group, even if another task has started them.
            task.borrow_mut().reply.count_start(&core);
            poll_fn(|cx| task.borrow_mut().poll(cx)).await;
        });
    }

    fn new(hub: &Rc<Hub>, core: &LocalCore, caller: CoreId, call: Envelope) -> Self {
        core.call_counts.waiting.update(|count| count + 1);
        let address = call.address;
        let reply = ReplyOnDrop {
            hub: hub.clone(),
            caller,
            address,
            call: Some(call),
            is_start_counted: false,
            is_abandoned: false,
        };
        Self { stage: Stage::Unstarted, borrowed_nanos: 0, reply }
    }

    fn start(&mut self, core: &LocalCore) {
        let call = self.reply.call.as_mut().expect("the call has not been answered");
        let rest = Group::within(call.group.clone(), || self.reply.hub.start(core, call));
        self.stage = rest.map_or(Stage::Ended, Stage::Waiting);
    }

    /// Starts the call within the task of a later one.
    fn start_early(&mut self, core: &LocalCore) {
        let group = self.reply.call.as_ref().and_then(|call| call.group.as_ref()).map(Group::id);
        let began = core.read_clock();
        self.start(core);
        if group != Group::current_id() {
            self.borrowed_nanos = core.read_clock().nanos_since(began);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Stage::Waiting(rest) = &mut self.stage else { return Poll::Ready(()) };
        let ReplyOnDrop { hub, address, call, is_abandoned, .. } = &mut self.reply;
        let poll = hub.members.run_call(address.set, || rest.as_mut().poll(cx));
        if poll.is_pending()
            && !*is_abandoned
            && call.as_ref().is_some_and(|call| call.is_abandoned(Some(cx.waker())))
        {
            *is_abandoned = true;
            hub.members.count_abandoned(*address, true);
            LocalCore::current().call_counts.abandoned.update(|count| count + 1);
        }
        poll
    }
}

impl ReplyOnDrop {
    fn count_start(&mut self, core: &LocalCore) {
        if !std::mem::replace(&mut self.is_start_counted, true) {
            self.hub.count_start(core, self.caller, self.address);
        }
    }
}

impl Drop for ReplyOnDrop {
    fn drop(&mut self) {
        let core = LocalCore::current();
        self.count_start(&core);
        core.call_counts.waiting.update(|count| count - 1);
        if self.is_abandoned {
            self.hub.members.count_abandoned(self.address, false);
            core.call_counts.abandoned.update(|count| count - 1);
        }
        self.hub.reply(&core, self.caller, self.call.take().expect("a call is answered once"));
    }
}

fn route(caller: CoreId, address: Address) -> Route {
    (caller, address.set, address.partition)
}

fn spawn(core: &LocalCore, group: Option<Group>, address: Address, task: impl Future<Output = ()> + 'static) {
    // A shutdown waits for the calls of cores, so the end of the main task must not cancel them.
    let role = if address.set == SetId::CORES { Role::Relay } else { Role::Local };
    Group::within(group, || core.start_child(role, Name::CallAt(address.place), task));
}
