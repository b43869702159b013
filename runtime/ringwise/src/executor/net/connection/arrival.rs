//! Lends new input to a task for the duration of its event, so that a read copies it only once, straight from the runtime's buffer.
//!
//! Input is lent only to a stream that has no other input. The stream buffers the rest when the event ends, or when its task needs the
//! input in one piece, for example to search for a line.

use super::{Connection, SharedConnection, UNREAD_HIGH, UNREAD_HIGH_AFTER_BLOCKED_FLUSH, wake};
use crate::executor::entered::{Entered, Variable};
use machine::direct_io::ReadMode;
use machine::{Blob, ConnId, Context, Input};
use reactor::{consume_lent_bytes, lend_bytes};
use std::io;
use std::task::{Poll, Waker, ready};

thread_local! {
    /// The buffer of the lent input, if a task may keep it.
    static SHAREABLE: Variable<Blob> = const { Variable::new() };
}

/// A stream for which input has arrived.
pub(in crate::executor) struct Recipient {
    pub(in crate::executor::net) connection: SharedConnection,
    /// Whether no other stream is likely to have input in this turn.
    pub(in crate::executor::net) is_alone: bool,
}

impl Recipient {
    #[inline]
    pub(in crate::executor) fn deliver<C: Context>(
        self,
        id: ConnId,
        input: &mut Input<'_>,
        cx: &mut C,
        poll_tasks: impl FnOnce(&mut C),
    ) {
        let _buffer = input.shareable().map(|buffer| Entered::new(&SHAREABLE, Some(buffer.clone())));
        let bytes = input.bytes();
        input.consume(bytes.len());
        lend_bytes(bytes, || {
            self.connection.borrow_mut().on_bytes(id, bytes, self.is_alone, cx);
            poll_tasks(cx);
            let mut connection = self.connection.borrow_mut();
            connection.direct.is_alone = false;
            if connection.has_lent_input {
                connection.keep_lent_input();
                connection.recount(cx);
            }
        });
    }
}

impl Connection {
    #[inline]
    fn on_bytes(&mut self, id: ConnId, bytes: &[u8], is_alone: bool, cx: &mut impl Context) {
        assert!(
            self.direct.mode != ReadMode::Task,
            "the runtime has received while the task may be receiving"
        );
        assert!(!self.has_lent_input, "lent input has outlived its event");
        let high =
            if self.extras().has_blocked_flush { UNREAD_HIGH_AFTER_BLOCKED_FLUSH } else { UNREAD_HIGH };
        if self.reader.is_none() && self.input.bytes().len() >= high {
            self.pause(id, cx);
        }
        self.notice_drain(id, cx);
        self.notice_input(id, bytes.len(), cx);
        self.direct.is_alone = is_alone;
        if self.input.bytes().is_empty() {
            self.has_lent_input = !bytes.is_empty();
        } else {
            self.input.append(bytes);
            self.recount(cx);
        }
        wake(&mut self.reader);
    }

    #[inline]
    pub(in crate::executor::net) fn has_input(&self) -> bool {
        self.has_lent_input || !self.input.bytes().is_empty()
    }

    #[inline]
    pub(super) fn keep_lent_input(&mut self) {
        if std::mem::take(&mut self.has_lent_input) {
            consume_lent_bytes(usize::MAX, |bytes| self.input.append(bytes));
        }
    }

    /// Waits for input, passes up to `count_max` bytes to `read`, and removes them. It passes none at the end of the input.
    #[inline]
    pub(in crate::executor::net) fn poll_consume<R>(
        &mut self,
        count_max: usize,
        waker: &Waker,
        read: impl FnOnce(&[u8]) -> R,
    ) -> Poll<io::Result<R>> {
        if !self.has_lent_input {
            return self.poll_input(count_max.min(1), waker).map_ok(|input| input.consume(count_max, read));
        }
        debug_assert!(self.input.bytes().is_empty(), "lent input would overtake buffered input");
        let result;
        (result, self.has_lent_input) = consume_lent_bytes(count_max, read);
        Poll::Ready(Ok(result))
    }

    /// Like [`poll_consume`](Self::poll_consume), but returns the stream's own buffer where it can.
    #[inline]
    pub(in crate::executor::net) fn poll_take(
        &mut self,
        count_max: usize,
        waker: &Waker,
    ) -> Poll<io::Result<Vec<u8>>> {
        if self.has_lent_input {
            return self.poll_consume(count_max, waker, <[u8]>::to_vec);
        }
        self.poll_input(1, waker).map_ok(|input| input.take(count_max))
    }

    /// Waits for input, and takes all of it.
    pub(in crate::executor::net) fn poll_blob(&mut self, waker: &Waker) -> Poll<io::Result<Option<Blob>>> {
        let blob = ready!(if self.has_lent_input {
            self.poll_consume(usize::MAX, waker, |bytes| {
                let shared = SHAREABLE.with(|buffer| buffer.read(|buffer| buffer.slice_of(bytes))?);
                shared.unwrap_or_else(|| bytes.to_vec().into())
            })
        } else {
            self.poll_take(usize::MAX, waker).map_ok(Blob::from)
        })?;
        if let Some(charge) = &mut self.charge {
            charge.add_blob(&blob);
        }
        Poll::Ready(Ok((!blob.is_empty()).then_some(blob)))
    }
}
