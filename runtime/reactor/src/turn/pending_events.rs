//! Delivers the events that are queued in `CoreContext::pending`. They concern connections, listeners, child processes,
//! links and the disk, for example. Timers, messages and input do not go through this queue.

use super::Core;
use crate::connections::Owner;
use crate::context::{PendingEvent, report_timing};
use crate::io_uring::COMPLETIONS_MAX;
use machine::task_sockets::SocketEvent;
use machine::{ConnId, Opened, Service};

impl<S: Service> Core<S> {
    /// Delivers pending events, including those that are queued during the delivery. The number of events per call is
    /// limited.
    #[inline]
    pub(crate) fn deliver_pending(&mut self) {
        for _ in 0..COMPLETIONS_MAX * 4 {
            let Some(event) = self.cx.pending.pop_front() else { return };
            self.deliver_event(event);
        }
    }

    #[inline(never)]
    fn deliver_event(&mut self, event: PendingEvent) {
        self.cx.stall_heartbeats.begin_event(self.cx.now.at);
        let timed = event.event();
        let (service, cx) = (&mut self.service, &mut self.cx);
        match event {
            PendingEvent::Opened(id, opened) => self.deliver_opened(id, opened),
            PendingEvent::HandshakeDone(id, opened) => self.deliver_handshake_done(id, opened),
            PendingEvent::Resumed(id) => self.deliver_resumed(id),
            PendingEvent::Writable(id) => {
                if cx.connections.owner(id) == Some(Owner::Service) {
                    service.on_writable(id, cx);
                }
            }
            PendingEvent::Reset(id) if cx.connections.is_task_stream(id) => {
                service.on_socket_event(SocketEvent::Reset(id), cx);
            }
            PendingEvent::Reset(id) => {
                if cx.connections.owner(id) == Some(Owner::Service) {
                    service.on_reset(id, cx);
                }
            }
            PendingEvent::Closed(id, reason) => match cx.take_disconnected(id) {
                Some(Owner::Service) => service.on_close(id, reason, cx),
                Some(Owner::Cluster) => cx.link_ended(id, reason),
                // The service has never seen the connection, or has closed or transferred it in the meantime.
                Some(Owner::Listener | Owner::Transfer) | None => return,
            },
            PendingEvent::Listening(listener, event) => {
                if !cx.is_link_listener(listener, &event) {
                    service.on_listen(listener, event, cx);
                }
            }
            PendingEvent::Socket(event) => service.on_socket_event(*event, cx),
            PendingEvent::Storage(event) => service.on_storage(event, cx),
            PendingEvent::BlobStore(event) => service.on_blob_store(event, cx),
            PendingEvent::Child(child, event) => service.on_child(child, event, cx),
            PendingEvent::Link(node, event) => service.on_link(node, event, cx),
            PendingEvent::Metrics(ticket, cores) => service.on_metrics(ticket, &cores, cx),
            PendingEvent::Resolved(ticket, found) => service.on_resolved(ticket, found, cx),
            PendingEvent::WorkDone(ticket, result) => service.on_work_done(ticket, result, cx),
            PendingEvent::File(ticket, reply) => service.on_file_reply(ticket, reply, cx),
            PendingEvent::Udp(socket, event) => service.on_udp_event(socket, event, cx),
        }
        if let Some(event) = timed {
            report_timing(&mut self.service, &mut self.cx, event, 1);
        }
    }

    fn deliver_opened(&mut self, id: ConnId, opened: Opened) {
        match self.cx.connections.owner(id) {
            Some(Owner::Cluster) => self.cx.link_connected(id),
            Some(Owner::Service) if self.cx.is_link(&opened) => self.cx.accept_link(id),
            Some(Owner::Service) => self.service.on_open(id, opened, &mut self.cx),
            Some(Owner::Listener | Owner::Transfer) | None => return,
        }
        self.cx.update_receive(id);
    }
}
