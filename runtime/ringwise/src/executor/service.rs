//! The service that runs only tasks.

use super::engine::Executor;
use super::setup::Setup;
use super::user::User;
use machine::file_io::FileReply;
use machine::task_sockets::SocketEvent;
use machine::udp::{UdpEvent, UdpId};
use machine::{
    ConnId, Context, CoreId, DisconnectReason, Input, Instant, ListenerId, Listening, LookupError, Metrics,
    Opened, Parcel, Service, Ticket, TimerId,
};
use std::io;
use std::net::IpAddr;

pub(crate) struct TaskService<G = ()> {
    guest: G,
    setup: Setup,
    /// This field is the last, because the destructors of the others may use the core.
    executor: Executor,
}

/// A user that dials connections of its own. It receives the events that do not belong to the executor.
pub(crate) trait Guest: User + Default + 'static {
    fn on_open(&mut self, _: ConnId, _: &mut impl Context) {}
    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context) {}
    fn on_writable(&mut self, _: ConnId, _: &mut impl Context) {}
    fn on_read_closed(&mut self, _: ConnId, _: &mut impl Context) {}
    fn on_close(&mut self, _: ConnId, _: DisconnectReason, _: &mut impl Context) {}
    fn on_timer(&mut self, _: TimerId, _: &mut impl Context) {}
    fn metrics(&self, _: &mut Metrics) {}
}

impl Guest for () {}

impl<G: Guest> Service for TaskService<G> {
    type Config = Setup;
    type Message = ();

    fn start(setup: &Setup, cx: &mut impl Context) -> Self {
        Self { guest: G::default(), setup: setup.clone(), executor: Executor::new(setup, cx) }
    }

    fn on_ready(&mut self, cx: &mut impl Context) {
        self.executor.on_ready(&self.setup);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_listen(&mut self, listener: ListenerId, event: Listening, cx: &mut impl Context) {
        self.executor.sockets.on_listen(listener, event, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context) {
        match opened {
            Opened::Accepted { listener, from, .. } => {
                self.executor.sockets.enqueue(listener, conn, from, cx)
            }
            Opened::Dialled if self.executor.sockets.on_dialled(conn, cx) => {}
            Opened::Dialled | Opened::Pipe(..) => self.guest.on_open(conn, cx),
        }
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if !self.executor.on_bytes(conn, input, &mut self.guest, cx) {
            self.guest.on_bytes(conn, input, cx);
            self.executor.advance(&mut self.guest, cx);
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        if !self.executor.sockets.on_writable(conn, cx) {
            self.guest.on_writable(conn, cx);
        }
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        if !self.executor.sockets.on_read_closed(conn, cx) {
            self.guest.on_read_closed(conn, cx);
        }
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if !self.executor.sockets.on_close(conn, reason, cx) {
            self.guest.on_close(conn, reason, cx);
        }
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_socket_event(&mut self, event: SocketEvent, cx: &mut impl Context) {
        self.executor.sockets.on_event(event, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        cx: &mut impl Context,
    ) {
        self.executor.sockets.on_resolved(ticket, found);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context) {
        assert!(self.executor.on_parcel(from, parcel, cx).is_none(), "only executors send parcels");
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context) {
        self.executor.on_transfer(conn, state, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        if !self.executor.on_timer(timer, &mut self.guest, cx) {
            self.guest.on_timer(timer, cx);
            self.executor.advance(&mut self.guest, cx);
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context) {
        self.executor.expire_timers(&mut self.guest, cx);
        self.executor.end_turn(cx);
    }

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context) {
        self.executor.on_work_done(result, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_file_reply(&mut self, ticket: Ticket, reply: io::Result<FileReply>, cx: &mut impl Context) {
        self.executor.on_file_reply(ticket, reply);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_udp_event(&mut self, socket: UdpId, event: UdpEvent, cx: &mut impl Context) {
        self.executor.on_udp_event(socket, event, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        self.executor.on_shutdown(by, cx);
        self.executor.advance(&mut self.guest, cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.executor.metrics(into);
        self.guest.metrics(into);
    }
}
