//! The calls that a task makes on a real UDP socket. They save a copy and an event for each datagram.

use machine::udp::{BATCH_MAX, DirectUdp, unless_blocked};
use std::io;
use std::net::SocketAddr;
use std::sync::Weak;

pub(super) struct Direct {
    socket: Weak<dyn DirectUdp>,
    /// The task may receive this many datagrams before it waits for the next report of the runtime, which applies back-pressure.
    receives_left: usize,
    /// Whether the next send must follow new options through the runtime.
    pub(super) has_new_options: bool,
}

impl Direct {
    pub(super) fn new(socket: Weak<dyn DirectUdp>) -> Self {
        Self { socket, receives_left: 0, has_new_options: false }
    }

    pub(super) fn on_readable(&mut self) {
        self.receives_left = BATCH_MAX;
    }

    /// Returns `None` if the task must wait for a report.
    pub(super) fn receive(&mut self, buffer: &mut [u8]) -> Option<io::Result<(usize, SocketAddr)>> {
        self.receives_left = self.receives_left.checked_sub(1)?;
        let received = unless_blocked(self.socket.upgrade()?.receive(buffer));
        if received.is_none() {
            self.receives_left = 0;
        }
        received
    }

    /// Returns `None` if the runtime must send the datagram.
    pub(super) fn send(&self, bytes: &[u8], to: SocketAddr) -> Option<io::Result<usize>> {
        unless_blocked(self.socket.upgrade().filter(|_| !self.has_new_options)?.send_to(bytes, to))
    }
}
