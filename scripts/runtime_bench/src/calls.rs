//! Calls between two cores on the runtimes that have only channels.

use crate::operations::{Runtime, answer};
use core_affinity::CoreId;
use std::{cell::RefCell, collections::VecDeque, io, rc::Rc, thread};
use tokio::sync::{mpsc, oneshot};

/// Starts the thread of the core that answers.
pub fn start_core(cpu: CoreId, run: impl FnOnce() -> io::Result<()> + Send + 'static) {
    thread::spawn(move || {
        core_affinity::set_for_current(cpu);
        run().expect("the second core failed");
    });
}

/// Makes calls over a channel for each direction. A task hands out the replies in order, so a burst of them needs only one wake-up from
/// the other core.
pub fn over_pair<R: Runtime>(
    send: impl Fn(u64) + 'static,
    mut receive: impl AsyncFnMut() -> Option<u64> + 'static,
) -> impl AsyncFn(u64) -> u64 + Clone + 'static {
    let waiting = Rc::new(RefCell::new(VecDeque::<oneshot::Sender<u64>>::new()));
    let callers = waiting.clone();
    let task = R::spawn(async move {
        while let Some(reply) = receive().await {
            let caller = callers.borrow_mut().pop_front().expect("a reply has a caller");
            caller.send(reply).expect("a caller waits");
        }
    });
    // Some runtimes cancel a task when its handle is dropped.
    let shared = Rc::new((send, waiting, task));
    async move |number| {
        let (send, waiting, _) = &*shared;
        let (caller, reply) = oneshot::channel();
        waiting.borrow_mut().push_back(caller);
        send(number);
        reply.await.expect("a call is answered")
    }
}

/// Returns a caller on tokio's channels, which work on any runtime, and the task for the other core.
pub fn over_tokio_pair<R: Runtime>()
-> (impl AsyncFn(u64) -> u64 + Clone + 'static, impl Future<Output = ()> + Send + 'static) {
    let (requests, mut arrived) = mpsc::unbounded_channel();
    let (replies, mut returned) = mpsc::unbounded_channel();
    let send = move |number| requests.send(number).expect("the other core runs");
    (over_pair::<R>(send, async move || returned.recv().await), async move {
        while let Some(number) = arrived.recv().await {
            replies.send(answer(number)).expect("the callers wait");
        }
    })
}
