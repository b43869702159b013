//! The queue from the tasks of one core to a connection.

use super::{ITEM_OVERHEAD_BYTES, QUEUE_BYTES_MAX};
use crate::app::error::{DISCONNECTED, HttpError};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

#[derive(Clone)]
pub(super) struct Outbox(Rc<RefCell<State>>);

pub(super) enum Piece {
    Bytes(Vec<u8>),
    /// A text message of a WebSocket.
    Text(String),
}

struct State {
    pieces: VecDeque<Piece>,
    bytes: usize,
    /// Whether the task may linger, once the outbox is closed.
    closed: Option<bool>,
    senders: Vec<Waker>,
    /// The task that is cancelled when the outbox closes.
    owner: Option<Waker>,
    connection: Waker,
}

impl Outbox {
    pub(super) fn new(connection: Waker) -> Self {
        let pieces = VecDeque::new();
        let state = State { pieces, bytes: 0, closed: None, senders: Vec::new(), owner: None, connection };
        Self(Rc::new(RefCell::new(state)))
    }

    /// Waits for room, and then queues the piece. If the future is dropped earlier, nothing is sent.
    pub(super) async fn send(&self, piece: Piece) -> Result<(), HttpError> {
        poll_fn(|cx| {
            let mut state = self.0.borrow_mut();
            if state.closed.is_some() {
                return Poll::Ready(Err(HttpError::new(
                    DISCONNECTED,
                    "the response has ended, or its client has gone",
                )));
            }
            if state.bytes < QUEUE_BYTES_MAX {
                return Poll::Ready(Ok(()));
            }
            if !state.senders.iter().any(|sender| sender.will_wake(cx.waker())) {
                state.senders.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await?;
        let mut state = self.0.borrow_mut();
        if state.pieces.is_empty() {
            state.connection.wake_by_ref();
        }
        state.bytes += piece.cost();
        state.pieces.push_back(piece);
        Ok(())
    }

    pub(super) fn pop(&self) -> Option<Piece> {
        let mut state = self.0.borrow_mut();
        let piece = state.pieces.pop_front()?;
        state.bytes -= piece.cost();
        if state.bytes < QUEUE_BYTES_MAX {
            state.senders.drain(..).for_each(Waker::wake);
        }
        Some(piece)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().pieces.is_empty()
    }

    /// Makes all further sends fail. Queued pieces can still be taken.
    pub(super) fn close(&self, may_linger: bool) {
        let state = &mut *self.0.borrow_mut();
        state.closed = Some(may_linger);
        state.senders.drain(..).chain(state.owner.take()).for_each(Waker::wake);
    }

    /// Waits until the outbox is closed, and returns whether its task may linger.
    pub(super) async fn closed(&self) -> bool {
        poll_fn(|cx| {
            let mut state = self.0.borrow_mut();
            state.owner.get_or_insert_with(|| cx.waker().clone());
            state.closed.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Piece {
    fn cost(&self) -> usize {
        ITEM_OVERHEAD_BYTES
            + match self {
                Self::Bytes(bytes) => bytes.len(),
                Self::Text(text) => text.len(),
            }
    }
}
