//! The requests that the supervisor receives from one client, and that client's lease. A client is a core of the server process. If the
//! client does not renew its lease in time, the supervisor stops the children that depend on the lease.
//!
//! Requests are handled in order, and a burst of spawns can take longer than a lease lasts. Before a lease counts as
//! expired, the inbox therefore reads ahead, in case a renewal waits behind other requests.

use super::protocol::{self, Request};
use super::{CHILDREN_MAX, packet_socket};
use machine::Instant;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;

/// The maximum number of requests that are read ahead. If more requests precede a renewal, the renewal is not found and
/// the lease expires.
const BACKLOG_MAX: usize = CHILDREN_MAX;

/// A request and its descriptors. The request is `None` if the client has disconnected or sent a malformed packet.
type Received = (Option<Request>, Vec<OwnedFd>);

#[derive(Default)]
pub(super) struct Inbox {
    /// The requests that have been read ahead.
    backlog: VecDeque<Received>,
    /// The time at which the client's lease expires, if the client uses leases.
    pub(super) lease: Option<Instant>,
}

impl Inbox {
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Returns the next request, or `None` if none is waiting.
    pub(super) fn take(&mut self, socket: &OwnedFd, buffer: &mut [u8]) -> Option<Received> {
        self.backlog.pop_front().or_else(|| receive(socket, buffer))
    }

    /// If the lease appears to have expired, reads further requests from the socket in search of a renewal.
    pub(super) fn refresh_lease(&mut self, now: Instant, socket: &OwnedFd, buffer: &mut [u8]) {
        while self.lease.is_some_and(|until| until <= now)
            && self.backlog.len() < BACKLOG_MAX
            && !matches!(self.backlog.back(), Some((None, _)))
            && let Some(received) = receive(socket, buffer)
        {
            match received {
                (Some(Request::Lease(until)), _) => self.lease = Some(until),
                other => self.backlog.push_back(other),
            }
        }
    }
}

fn receive(socket: &OwnedFd, buffer: &mut [u8]) -> Option<Received> {
    match packet_socket::receive(socket, buffer) {
        Ok(packet) => Some((protocol::read_request(&buffer[..packet.length]), packet.descriptors)),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => None,
        Err(_) => Some((None, Vec::new())),
    }
}
