//! A *producer* is the closure that writes the body of a live response.

use super::inbox::Inbox;
use super::outbox::Outbox;
use crate::app::error::HttpError;
use crate::executor::BoxFuture;
use crate::executor::parked::Parked;
use crate::time::sleep;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// How long the task of a closed WebSocket may keep running. A client often sends its last messages and closes at once, and those messages
/// would be lost if the task were cancelled immediately.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// A WebSocket message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Message {
    /// A text message.
    Text(String),
    /// A binary message.
    Binary(Vec<u8>),
}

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

impl Producer {
    pub(super) fn park(
        kind: Kind,
        run: impl AsyncFnOnce(Outbox, Option<Inbox<Message>>) -> Result<(), HttpError> + 'static,
    ) -> Parked {
        Parked::new(Self { kind, run: Box::new(|outbox, messages| Box::pin(run(outbox, messages))) })
    }

    /// Returns `None` if the producer has been taken, or belongs to another thread.
    pub(super) fn take(parked: &Parked) -> Option<Self> {
        Some(*parked.take()?.downcast().expect("only producers are parked"))
    }

    /// Returns a task that runs the producer until it ends or its outbox is closed.
    pub(super) fn start(
        self,
        outbox: Outbox,
        messages: Option<Inbox<Message>>,
    ) -> BoxFuture<Result<(), HttpError>> {
        Box::pin(async move {
            let mut task = (self.run)(outbox.clone(), messages);
            let mut cancelled = pin!(async {
                if outbox.closed().await {
                    sleep(LINGER_MAX).await;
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
