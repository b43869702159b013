//! The sockets of tasks for a context that wraps another, and forwards only its documented methods.
//!
//! Listeners then accept without being asked and report to `on_listen`, a flush does not wait for the peer, and sockets have no options.

use super::Context;
use crate::event::Address;
use crate::id::{ConnId, ListenerId};
use crate::task_sockets::{Socket, SocketEvent, SocketOption, TaskSockets, no_ip_address};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

pub(super) struct EmulatedSockets<'a, C: ?Sized>(pub(super) &'a mut C);

struct EmulatedSocket {
    local_address: Option<SocketAddr>,
}

impl<C: Context + ?Sized> TaskSockets for EmulatedSockets<'_, C> {
    fn bind(&mut self, at: Address, is_tls: bool) -> ListenerId {
        if is_tls { self.0.listen_tls(at) } else { self.0.listen(at) }
    }

    fn accept(&mut self, _: ListenerId) {}

    fn close_listener(&mut self, listener: ListenerId) {
        self.0.fail(&format!("this context cannot close {listener:?}"));
    }

    fn adopt_stream(&mut self, conn: ConnId) -> Arc<dyn Socket> {
        Arc::new(EmulatedSocket { local_address: self.0.local_address(conn) })
    }

    fn report_flush(&mut self, conn: ConnId) {
        self.0.send_parcel(self.0.core(), SocketEvent::Flushed(vec![conn]).into());
    }

    fn send_and_reset(&mut self, conn: ConnId) {
        self.0.abort(conn);
    }

    fn os_error(&self, _: ConnId) -> Option<i32> {
        None
    }
}

impl Socket for EmulatedSocket {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_address.ok_or_else(no_ip_address)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(ErrorKind::Unsupported.into())
    }

    fn option(&self, _: SocketOption) -> io::Result<u32> {
        Err(ErrorKind::Unsupported.into())
    }

    fn set_option(&self, _: SocketOption, _: u32) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
