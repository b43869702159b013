//! Uses a core's io_uring to poll the core's socket to the supervisor.

use super::SupervisorClient;
use crate::connections::Kind;
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::{Op, Tag};
use machine::{Opened, PipeKind};

/// Tag indices that distinguish the socket's two polls.
const READABLE: u32 = 0;
const WRITABLE: u32 = 1;

impl<M> CoreContext<M> {
    pub(crate) fn watch_supervisor(&mut self) {
        if let Some(client) = &self.children.client {
            self.ring.poll_once(client.fd(), libc::POLLIN, Tag::new(Op::Supervisor, READABLE, 0));
        }
    }

    /// Sends this turn's requests to the supervisor.
    pub(crate) fn flush_children(&mut self) {
        if !std::mem::take(&mut self.children.has_requests) {
            return;
        }
        let Some(client) = &mut self.children.client else { return };
        client.flush();
        if client.unsent() && !self.children.is_room_polled {
            self.children.is_room_polled = true;
            self.ring.poll_once(client.fd(), libc::POLLOUT, Tag::new(Op::Supervisor, WRITABLE, 0));
        }
        // `SupervisorClient` may have refused a request without sending it. The socket does not become readable in that case, so report the
        // refusal now.
        self.take_child_updates();
    }

    pub(crate) fn supervisor_ready(&mut self, which: u32) {
        if which == WRITABLE {
            self.children.is_room_polled = false;
            self.children.has_requests = true;
            return;
        }
        self.take_child_updates();
        if !self.children.are_lost() {
            self.watch_supervisor();
        }
    }

    /// Queues the supervisor's updates for the service. Children that died with the supervisor are not reported,
    /// because they did not fail on their own and this process is about to exit.
    fn take_child_updates(&mut self) {
        while let Some(update) = self.children.client.as_mut().and_then(SupervisorClient::receive) {
            if self.children.are_lost() {
                continue;
            }
            self.pending.push_back(PendingEvent::Child(update.child, update.what));
            for (pipe, fd) in update.pipes {
                let opened = Opened::Pipe(update.child, pipe);
                if pipe == PipeKind::Input {
                    self.add_input_pipe(fd, opened);
                } else {
                    self.add_connection(fd, Kind::Pipe, opened);
                }
            }
        }
    }
}
