//! One call: its closure on the way to the shard, and its result on the way back.
//!
//! Both share one allocation, the [`Slot`]. It travels both ways, so normally only the caller's core allocates and frees it.

use super::layout::SetId;
use crate::executor::calls::Place;
use crate::executor::group::Group;
use crate::executor::join_handle::{JoinError, catch};
use crate::executor::{BoxFuture, Lock};
use prefetch_index::prefetch_index;
use std::any::Any;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::Location;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{io, ptr, slice};

/// Where a call goes, and where it comes from.
#[derive(Clone, Copy)]
pub(super) struct Address {
    pub(super) set: SetId,
    pub(super) partition: usize,
    pub(super) place: Place,
    /// The weight of the call in the bounds on calls.
    pub(super) bytes: usize,
    pub(super) is_of_group: bool,
}

/// A call on its way to the shard or back. Dropping it answers the caller, who learns that the shards have stopped if there is no result.
pub(super) struct Envelope {
    pub(super) address: Address,
    pub(super) group: Option<Group>,
    /// `None` during the start, and after [`release`](Self::release).
    slot: Option<Arc<dyn Content>>,
}

pub(super) type Outcome<R> = Result<io::Result<R>, JoinError>;

/// Its lock is held for a few instructions, and never while the program's code runs.
pub(super) struct Slot<R, B: ?Sized> {
    pub(super) outcome: Option<Outcome<R>>,
    pub(super) is_answered: bool,
    pub(super) is_abandoned: bool,
    pub(super) caller: Option<Waker>,
    /// The task of a call that has had to wait. It is woken when the call is abandoned.
    pub(super) runner: Option<Waker>,
    body: B,
}

struct Body<T, F>(Option<F>, PhantomData<fn(T)>);

/// A slot without its types.
trait Content: Send + Sync {
    /// Polls the closure once. Returns the slot again, and the rest of the call if it has to wait.
    fn start(self: Arc<Self>, shard: Rc<dyn Any>) -> (Arc<dyn Content>, Option<BoxFuture<()>>);
    fn refuse(&self, error: io::Error);
    fn answer(&self);
    fn is_abandoned(&self, runner: Option<&Waker>) -> bool;
    fn prefetch(&self);
}

impl Address {
    /// Returns the address of a call that the current task makes.
    #[track_caller]
    #[inline]
    pub(super) fn new(set: SetId, partition: usize, bytes: usize) -> Self {
        Self { set, partition, place: Location::caller(), bytes, is_of_group: Group::current_id().is_some() }
    }
}

#[inline(always)]
pub(super) fn new<T: 'static, R: Send + 'static>(
    address: Address,
    body: impl AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
) -> (Envelope, Arc<Lock<Slot<R, dyn Send>>>) {
    let body = Body(Some(body), PhantomData);
    let slot =
        Slot { outcome: None, is_answered: false, is_abandoned: false, caller: None, runner: None, body };
    let slot = Arc::new(Lock::new(slot));
    let envelope = Envelope {
        address,
        group: address.is_of_group.then(Group::current).flatten(),
        slot: Some(slot.clone()),
    };
    (envelope, slot)
}

impl<T: 'static, F, R: Send + 'static> Content for Lock<Slot<R, Body<T, F>>>
where
    F: AsyncFnOnce(&T) -> io::Result<R> + Send + 'static,
{
    fn start(self: Arc<Self>, shard: Rc<dyn Any>) -> (Arc<dyn Content>, Option<BoxFuture<()>>) {
        let body = self.lock().body.0.take().expect("a call starts only once");
        // The closure is called within the future, because it may panic before it returns its own future.
        let mut future = Box::pin(async move {
            body(shard.downcast_ref().expect("a handle has the type of its shards")).await
        });
        let mut poll = move |cx: &mut Context<'_>| catch(|| future.as_mut().poll(cx))?.map(Ok);
        // A call that waits gets a real waker from the first poll of its task.
        if let Poll::Ready(outcome) = poll(&mut Context::from_waker(Waker::noop())) {
            self.lock().outcome = Some(outcome);
            return (self, None);
        }
        let slot = self.clone();
        let rest = poll_fn(move |cx| poll(cx).map(|outcome| slot.lock().outcome = Some(outcome)));
        (self, Some(Box::pin(rest)))
    }

    fn refuse(&self, error: io::Error) {
        self.lock().outcome = Some(Ok(Err(error)));
    }

    fn answer(&self) {
        let mut slot = self.lock();
        slot.is_answered = true;
        let (caller, _unstarted) = (slot.caller.take(), slot.body.0.take());
        drop(slot);
        caller.into_iter().for_each(Waker::wake);
    }

    fn is_abandoned(&self, runner: Option<&Waker>) -> bool {
        let mut slot = self.lock();
        if slot.runner.is_none() {
            slot.runner = runner.cloned();
        }
        slot.is_abandoned
    }

    fn prefetch(&self) {
        // The second index is the end of the slot, which is usually on another cache line.
        (0..2).for_each(|index| prefetch_index(slice::from_ref(self), index));
    }
}

impl Envelope {
    /// Polls the closure once, and returns the rest of the call if it has to wait. Neither step passes a panic on.
    #[inline]
    pub(super) fn start(&mut self, shard: Rc<dyn Any>) -> Option<BoxFuture<()>> {
        let (slot, rest) = self.slot.take().expect("the call has a slot").start(shard);
        self.slot = Some(slot);
        rest
    }

    pub(super) fn refuse(&self, error: io::Error) {
        self.content().refuse(error);
    }

    /// Returns whether the caller has dropped its future. If it does so later, that wakes `runner`.
    pub(super) fn is_abandoned(&self, runner: Option<&Waker>) -> bool {
        self.content().is_abandoned(runner)
    }

    /// Starts to fetch the slot from the cache of the other core. Waiting for one after the other would take most of a call's time.
    pub(super) fn prefetch(&self) {
        self.content().prefetch();
    }

    #[inline]
    pub(super) fn has_slot(&self, slot: *const ()) -> bool {
        ptr::addr_eq(self.content(), slot)
    }

    /// Drops the envelope without an answer, because the caller takes the result itself.
    #[inline]
    pub(super) fn release(mut self) {
        self.slot = None;
    }

    #[inline]
    fn content(&self) -> &dyn Content {
        self.slot.as_deref().expect("the call has a slot")
    }
}

impl Drop for Envelope {
    #[inline]
    fn drop(&mut self) {
        self.slot.iter().for_each(|slot| slot.answer());
    }
}
