//! Closes listeners, either all of them for a shutdown, or one at the service's request.

use super::{Accepts, Listener, Listeners};
use crate::context::CoreContext;
use crate::io_uring::{Op, Tag};
use crate::timers::RuntimeTimer;
use machine::ListenerId;
use socket2::Socket;
use std::net::Shutdown;
use std::sync::Arc;

impl<M> CoreContext<M> {
    pub(crate) fn stop_listening(&mut self) {
        self.listeners.addresses.close_duplicates();
        (0..self.listeners.all.len() as u32).for_each(|index| self.stop_accepting(index));
        self.runtime_timers.set(RuntimeTimer::Accept, None);
    }

    pub(crate) fn remove_listener(&mut self, id: ListenerId) {
        for index in 0..self.listeners.all.len() as u32 {
            let listener = &mut self.listeners.all[index as usize];
            if listener.id == id {
                listener.is_removed = true;
                // The last core stops a Unix socket at once, although its poll keeps the socket open a little longer.
                if let Some(socket) = listener.unix_socket.take().and_then(Arc::into_inner) {
                    let _ = socket.shutdown(Shutdown::Read);
                }
                self.stop_accepting(index);
            }
        }
    }

    pub(super) fn stop_accepting(&mut self, index: u32) {
        let listener = &mut self.listeners.all[index as usize];
        let Some(fd) = listener.fd.take() else { return };
        listener.shared_by.set(self.shard.core.index(), false);
        if listener.accepts == (Accepts::OnRequest { is_polled: false })
            || self.listeners.stalled.contains(&index)
        {
            self.listeners.stalled.retain(|stalled| *stalled != index);
            self.close_listening_socket(index, fd.into());
        } else {
            self.ring.cancel(Tag::new(Op::Accept, index, 0));
            self.listeners.closing.insert(index, fd);
        }
    }
}

impl Listeners {
    /// Closes a socket that no request uses any more.
    pub(super) fn release(&mut self, index: u32, socket: Socket) {
        let listener = &mut self.all[index as usize];
        listener.unix_socket = None;
        if listener.is_removed {
            self.addresses.leave(socket);
        }
    }

    /// Adds an entry, if possible in the place of a removed one. Returns its index.
    pub(super) fn insert(&mut self, listener: Listener) -> u32 {
        self.next_id += 1;
        let vacant =
            (0..).zip(&mut self.all).find(|(index, old)| old.is_removed && !self.closing.contains_key(index));
        if let Some((index, old)) = vacant {
            *old = listener;
            return index;
        }
        self.all.push(listener);
        self.all.len() as u32 - 1
    }
}
