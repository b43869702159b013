//! Reads the input for which the driver only polls: that of pipes and of [streaming](super::streaming) sockets.

use super::connection::{Connection, Kind, Owner, Receive, ResetState, State, WriteHalf};
use super::receive::Arrived;
use super::splice;
use crate::context::deliver;
use crate::syscall::append_from;
use crate::timers::clock;
use crate::turn::Core;
use machine::direct_io::{BULK_BYTES_MIN, ReadMode, Spliced};
use machine::task_sockets::SocketEvent;
use machine::{ConnId, Event, Service};
use std::io;

/// The size of a read. With the kernel's copy and the decrypted bytes, it fits an L2 cache of 512 KiB.
const READ_BYTES: usize = 128 * 1024;
/// The size of a read from a pipe, and for a task, which buffers two such reads when it stalls.
const SMALL_READ_BYTES: usize = 64 * 1024;
/// A socket is read this often in one turn, as long as each read fills the buffer.
const READS_MAX: usize = 4;
/// Further connections wait for a later turn, so that timers and back-pressure can take effect.
const TURN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Unconsumed input and a new read count together against `Limits::input_max`, so a low limit shortens the reads to this fraction of it.
const INPUT_MAX_DIVISOR: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Read,
    Poll,
}

impl Connection {
    /// Makes the connection unwritable until it has sent all output.
    fn block_until_drained(&mut self) {
        self.is_throttled = true;
        self.is_over_high = true;
        self.awaits_drain = true;
    }

    /// Returns whether the socket can be an end of a splice, and makes it non-blocking if so.
    fn prepare_for_splice(&mut self) -> bool {
        let is_plain =
            matches!((&self.state, self.kind, self.owner), (State::Open, Kind::Socket, Owner::Service))
                && self.tls.is_none()
                && self.write_half == WriteHalf::Open
                && self.reset != ResetState::Received
                && self.failure.is_none();
        if is_plain
            && !self.is_nonblocking
            && let Some(fd) = &self.fd
        {
            self.is_nonblocking = socket2::SockRef::from(fd).set_nonblocking(true).is_ok();
        }
        is_plain && self.is_nonblocking
    }

    fn read_size(&self, input_max: usize) -> usize {
        match (self.kind, self.is_task_stream()) {
            // The head of another message that can be relayed is likely to follow.
            _ if self.streaming.has_relayed => BULK_BYTES_MIN,
            (Kind::Pipe, _) => SMALL_READ_BYTES,
            (Kind::Socket, true) => (input_max / INPUT_MAX_DIVISOR).clamp(BULK_BYTES_MIN, SMALL_READ_BYTES),
            (Kind::Socket, false) => (input_max / INPUT_MAX_DIVISOR).clamp(BULK_BYTES_MIN, READ_BYTES),
        }
    }
}

impl<S: Service> Core<S> {
    /// Handles the completion of a poll for readability.
    pub(crate) fn readable(&mut self, id: ConnId, result: i32) {
        let conn =
            self.cx.connections.table.get_mut(id.0).expect("the caller has already looked up the connection");
        conn.receive = Receive::Nothing;
        if conn.has_waiting_reader() {
            conn.read_mode = ReadMode::Task;
            deliver(&mut self.service, &mut self.cx, Event::Bytes, |service, cx| {
                service.on_socket_event(SocketEvent::Readable(id), cx);
            });
        } else if result < 0 {
            self.received_no_bytes(id, result);
        } else if self.cx.connections.polled_bytes < TURN_BYTES_MAX {
            // The next poll of this connection follows those of the connections that this turn skips.
            self.cx.connections.last_served = Some(id);
            for _ in 0..READS_MAX {
                if !self.may_read(id) || self.relay(id).unwrap_or_else(|| self.read(id)) == Next::Poll {
                    break;
                }
            }
        }
        self.cx.after_receive(id, true);
    }

    fn may_read(&self, id: ConnId) -> bool {
        self.cx.connections.table.get(id.0).is_some_and(|conn| {
            matches!(conn.receive, Receive::Nothing)
                && conn.wants_input()
                && conn.is_polled(self.cx.budget.pressure)
        })
    }

    /// Reads once, and delivers the input.
    fn read(&mut self, id: ConnId) -> Next {
        let conn = self.cx.connections.table.get_mut(id.0).expect("the connection may be read");
        let wanted = conn.read_size(self.cx.limits.input_max);
        let (fd, kind, is_encrypted) = (conn.raw(), conn.kind, conn.tls.is_some());
        // SAFETY: both calls write at most `wanted` bytes, and return their number.
        let result = self.own_buffer.edit_buffer(|buffer| unsafe {
            append_from(buffer, wanted, |into| match kind {
                Kind::Socket => libc::recv(fd, into, wanted, libc::MSG_DONTWAIT),
                Kind::Pipe => libc::read(fd, into, wanted),
            })
        });
        // After a full read, the reads have their usual size again.
        conn.streaming.has_relayed &= self.own_buffer.len() < wanted;
        let Some(count) = self.count_polled_input(id, result) else { return Next::Poll };
        if is_encrypted {
            self.arrived_encrypted(id, Arrived::InOwnBuffer);
        } else {
            self.arrived(id, Arrived::InOwnBuffer);
        }
        self.own_buffer.recycle();
        if count == wanted && kind == Kind::Socket { Next::Read } else { Next::Poll }
    }

    /// Moves input to the service's relay target within the kernel. Returns `None` if the input must be read instead.
    fn relay(&mut self, from: ConnId) -> Option<Next> {
        let (to, length) = self.service.relay_target(from, &self.cx)?;
        let source = self.cx.connections.usable(from)?;
        if length < BULK_BYTES_MIN as u64 || !source.input.is_empty() || !source.prepare_for_splice() {
            return None;
        }
        let target = self.cx.connections.usable(to)?;
        if target.is_throttled || !target.prepare_for_splice() {
            return None;
        }
        target.follow_pressure(self.cx.budget.pressure);
        let wanted = length.min(READ_BYTES as u64) as usize;
        let count = if target.unsent_bytes() == 0 {
            self.splice(from, to, wanted)?
        } else if length <= self.cx.limits.output_high as u64 {
            // The rest fits the output buffer, so the source need not wait for the target.
            return None;
        } else {
            target.block_until_drained();
            self.cx.mark_dirty(to);
            0
        };
        deliver(&mut self.service, &mut self.cx, Event::Bytes, |service, cx| {
            service.on_relayed(from, count, cx)
        });
        Some(if count == wanted { Next::Read } else { Next::Poll })
    }

    /// Returns the number of bytes that have left the source. A splice also stops at TCP's urgent data, so only a read can tell that a socket
    /// is empty or has ended. The result is then `None`.
    fn splice(&mut self, from: ConnId, to: ConnId, count_max: usize) -> Option<usize> {
        let connections = &mut self.cx.connections;
        let received = match splice::relay(connections.socket(from)?, connections.socket(to)?, count_max)? {
            Ok(Spliced { received: 0, .. }) => return None,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
            Err(error) => Err(error),
            Ok(Spliced { received, sent, rest }) => {
                connections.usable(from).expect("the source is open").streaming.has_relayed = true;
                self.cx.after_early_send(to, received, sent);
                if !rest.is_empty() {
                    self.cx.queue_blob(to, rest.into());
                }
                Ok(received)
            }
        };
        Some(self.count_polled_input(from, received).unwrap_or(0))
    }

    /// Accounts for the result of a read or splice. Returns `None` if it has brought no bytes.
    fn count_polled_input(&mut self, id: ConnId, result: io::Result<usize>) -> Option<usize> {
        let Ok(count @ 1..) = result else {
            self.received_no_bytes(
                id,
                result.map_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO), |_| 0),
            );
            return None;
        };
        // Read the clock again, because these bytes may have arrived after the turn began.
        self.cx.now = clock::now();
        self.cx.connections.polled_bytes += count;
        self.cx.counters.bytes_in += count as u64;
        self.cx.connections.table.get_mut(id.0)?.streaming.count_receive(count);
        Some(count)
    }
}
