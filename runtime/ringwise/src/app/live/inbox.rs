//! The queue from a connection to a task. It uses a mutex because a `Request`, which holds one, must be `Send` and `Sync`.

use super::{ITEM_OVERHEAD_BYTES, QUEUE_BYTES_MAX};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

pub(in crate::app) struct Inbox<T>(Arc<Mutex<State<T>>>);

/// The input has ended early.
#[derive(Clone, Copy)]
pub(in crate::app) struct Incomplete;

struct State<T> {
    /// Each item, and the bytes that it counts as.
    items: VecDeque<(T, usize)>,
    bytes: usize,
    end: Option<Result<(), Incomplete>>,
    is_paused: bool,
    has_reader: bool,
    reader: Option<Waker>,
    connection: Waker,
}

impl<T> Inbox<T> {
    pub(super) fn new(connection: Waker) -> Self {
        let items = VecDeque::new();
        let state = State {
            items,
            bytes: 0,
            end: None,
            is_paused: false,
            has_reader: false,
            reader: None,
            connection,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Waits for the next item. Dropping the future loses no item.
    pub(in crate::app) async fn next(&self) -> Result<Option<T>, Incomplete> {
        poll_fn(|cx| {
            let mut state = self.state();
            state.has_reader = true;
            let Some((item, bytes)) = state.items.pop_front() else {
                state.reader = Some(cx.waker().clone());
                return state.end.map_or(Poll::Pending, |end| Poll::Ready(end.map(|()| None)));
            };
            state.bytes -= bytes;
            if state.is_paused && state.items.is_empty() {
                state.connection.wake_by_ref();
            }
            Poll::Ready(Ok(Some(item)))
        })
        .await
    }

    /// Adds an item of `length` bytes. Returns whether the connection must be paused.
    pub(super) fn push(&self, item: T, length: usize) -> bool {
        let mut state = self.state();
        state.items.push_back((item, length + ITEM_OVERHEAD_BYTES));
        state.bytes += length + ITEM_OVERHEAD_BYTES;
        state.is_paused |= state.bytes >= QUEUE_BYTES_MAX;
        let is_paused = state.is_paused;
        wake_reader(state);
        is_paused
    }

    /// Returns whether the connection was paused and must now be resumed.
    pub(super) fn take_resume(&self) -> bool {
        let mut state = self.state();
        state.items.is_empty() && std::mem::take(&mut state.is_paused)
    }

    pub(super) fn end(&self, end: Result<(), Incomplete>) {
        let mut state = self.state();
        state.end = Some(end);
        wake_reader(state);
    }

    /// Returns whether a task has ever asked for an item.
    pub(super) fn has_reader(&self) -> bool {
        self.state().has_reader
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().expect("nothing panics while the inbox is locked")
    }
}

impl<T> Clone for Inbox<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

fn wake_reader<T>(mut state: MutexGuard<'_, State<T>>) {
    let reader = state.reader.take();
    drop(state);
    reader.into_iter().for_each(Waker::wake);
}
