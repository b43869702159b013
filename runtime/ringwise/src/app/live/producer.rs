//! A *producer* is the closure that writes the body of a live response.
//!
//! A producer may capture its `Core`, so it is not `Send`, but a `Response` must be `Send`, `Sync` and `Clone`. The producer therefore
//! stays in a table of its thread, and the response holds only its number.

use super::inbox::Inbox;
use super::outbox::Outbox;
use super::writers::Message;
use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::tasks::BoxFuture;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

/// How long the task of a closed WebSocket may keep running. A client often sends its last messages and closes at once, and those messages
/// would be lost if the task were cancelled immediately.
const LINGER_MAX: Duration = Duration::from_secs(10);

thread_local! {
    static PARKED: RefCell<BTreeMap<u64, Producer>> = const { RefCell::new(BTreeMap::new()) };
}

/// The numbers are unique in the process, so that a response on another thread cannot find the wrong producer.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Body { length: Option<u64> },
    Events,
    Socket,
}

pub(super) struct Producer {
    pub(super) kind: Kind,
    run: Box<dyn FnOnce(Outbox, Option<Inbox<Message>>) -> BoxFuture<Result<(), HttpError>>>,
}

/// The number of a producer that has not started. If this value is dropped on another thread, the producer is freed only when its own
/// thread ends.
#[derive(Debug)]
pub(in crate::app) struct Parked(u64);

impl Parked {
    pub(super) fn new(
        kind: Kind,
        run: impl AsyncFnOnce(Outbox, Option<Inbox<Message>>) -> Result<(), HttpError> + 'static,
    ) -> Self {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let producer = Producer { kind, run: Box::new(|outbox, messages| Box::pin(run(outbox, messages))) };
        PARKED.with_borrow_mut(|parked| parked.insert(number, producer));
        Self(number)
    }

    /// Returns `None` if the producer has been taken, or belongs to another thread.
    pub(super) fn take(&self) -> Option<Producer> {
        PARKED.try_with(|parked| parked.borrow_mut().remove(&self.0)).ok()?
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.take();
    }
}

impl Producer {
    /// Returns a task that runs the producer until it ends or its outbox is closed.
    pub(super) fn start<S: 'static>(
        self,
        outbox: Outbox,
        messages: Option<Inbox<Message>>,
        core: Core<S>,
    ) -> BoxFuture<Result<(), HttpError>> {
        Box::pin(async move {
            let mut task = (self.run)(outbox.clone(), messages);
            let mut cancelled = pin!(async {
                if outbox.closed().await {
                    core.sleep(LINGER_MAX).await;
                }
            });
            poll_fn(|cx| match task.as_mut().poll(cx) {
                Poll::Pending => cancelled.as_mut().poll(cx).map(Ok),
                ready @ Poll::Ready(_) => ready,
            })
            .await
        })
    }
}
