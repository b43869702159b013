//! Streams and their ids. A stream is a virtual HTTP/1.1 connection that the HTTP/2 layer presents to the balancer service. A stream
//! carries one HTTP/2 request at a time, over a real HTTP/2 connection called a session.

use super::incoming::Incoming;
use super::outgoing::{Outgoing, Payload, SpareBuffers};
use super::task::{ReadyQueue, Task};
use h2::client::ResponseFuture;
use h2::server::SendResponse;
use machine::id::Key;
use machine::{
    Address, Blob, BufferPressure, ConnId, DisconnectReason, Opened, RuntimeStatus, ShardInfo, Slab, Tls,
};
use std::time::Duration;
use wire::http::Asked;

/// This bit is set in the index of a stream's id. The indices of real connections are far smaller, so they never have this bit
/// set.
const STREAM_BIT: u32 = 1 << 31;

/// Returns whether the connection is a stream rather than a real connection.
#[inline]
pub(crate) fn is_stream(conn: ConnId) -> bool {
    conn.0.index & STREAM_BIT != 0
}

/// Converts the key in a stream's `ConnId` to the stream's key in the slab, or the reverse. The two differ only in
/// `STREAM_BIT`.
fn toggle_stream_bit(key: Key) -> Key {
    Key { index: key.index ^ STREAM_BIT, ..key }
}

/// Whether the service still uses a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Open,
    /// The service has closed the stream.
    Closed,
    /// The stream is closed and is sending its remaining output. The value is the number of bytes that had been sent when the stream
    /// entered this state. If no more are sent within `STALL_TIMEOUT`, the stream is aborted.
    Flushing(u64),
    /// The stream is closed and its response is complete, but the client is still sending the request.
    Discarding,
    Aborted,
}

/// The address of a replica. Requests with equal targets can share a session, unless they are private.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) address: Address,
    pub(super) tls: Option<Tls>,
    pub(super) is_private: bool,
}

/// The progress of a request to a replica.
#[derive(Debug)]
pub(super) enum Exchange {
    Unsent,
    AwaitingHead(ResponseFuture),
    ReceivingBody,
}

/// The state that only a stream to a replica has.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) target: Target,
    pub(super) connect_timeout: Duration,
    /// Whether the dial has been reported as successful.
    pub(super) is_connected: bool,
    /// The reason why the stream's session could not be established.
    pub(super) dial_failure: Option<DisconnectReason>,
    pub(super) exchange: Exchange,
    /// A copy of the request bytes sent so far, for sending them again. It is dropped when it grows too long or the
    /// response begins.
    pub(super) replay: Option<Vec<u8>>,
    pub(super) refusals: u8,
}

#[derive(Debug)]
pub(super) enum Role {
    /// The stream belongs to a client. It holds the handle of the current request, if there is one.
    Client(Option<SendResponse<Payload>>),
    Replica(Box<Call>),
}

/// The memory of a stream, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Charge {
    pub(super) total: usize,
    /// The part of `total` that the peer has sent and the service has not consumed.
    pub(super) unread: usize,
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) task: Task,
    /// The stream's session, which may have ended.
    pub(super) session: ConnId,
    pub(super) role: Role,
    pub(super) state: State,
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    pub(super) asked: Asked,
    /// The number of 1xx responses to the current request.
    pub(super) interim_count: u8,
    /// If the service has yet to receive `on_open` for this stream, the argument for that event.
    pub(super) opened: Option<Opened>,
    pub(super) is_paused: bool,
    /// Whether the unsent output has reached its limit since the last `on_writable` event.
    pub(super) is_blocked: bool,
    /// The size of the head of a client's current request.
    pub(super) head_bytes: usize,
    /// The bytes that the service has reported with `Context::charge_buffers`.
    pub(super) service_bytes: usize,
    /// The memory that is charged to the stream's session.
    pub(super) charge: Charge,
}

impl Stream {
    pub(super) fn write(&mut self, bytes: &[u8], pressure: BufferPressure) {
        self.outgoing.write(bytes, pressure);
        self.after_write();
    }

    pub(super) fn write_blob(&mut self, blob: Blob, pressure: BufferPressure) {
        match self.role {
            Role::Client(_) => self.outgoing.write_blob(blob, pressure),
            // A refused request is sent again from a copy of the buffer.
            Role::Replica(_) => self.outgoing.write(&blob, pressure),
        }
        self.after_write();
    }

    fn after_write(&mut self) {
        self.is_blocked |= self.outgoing.writable_bytes() == 0;
        self.task.wake();
    }

    pub(super) fn resume(&mut self) {
        if std::mem::take(&mut self.is_paused) {
            self.incoming.needs_delivery = true;
            self.task.wake();
        }
    }

    /// Under pressure, a blocked stream also waits for its session's socket. Further output would only wait in memory.
    #[inline]
    pub(super) fn writable_bytes(&self, cx: &impl machine::Context) -> usize {
        let awaits_socket = self.is_blocked
            && cx.runtime_status().buffer_pressure() != BufferPressure::Low
            && cx.writable_bytes(self.session) == 0;
        if awaits_socket { 0 } else { self.outgoing.writable_bytes() }
    }

    /// Returns whether an `on_writable` event is due, and marks it as delivered.
    pub(super) fn take_writable(&mut self, cx: &impl machine::Context) -> bool {
        let is_full = self.writable_bytes(cx) == 0;
        std::mem::replace(&mut self.is_blocked, is_full) && !is_full
    }
}

/// The streams of one core.
#[derive(Debug)]
pub(super) struct Streams {
    slab: Slab<Stream>,
    spare_buffers: SpareBuffers,
}

impl Streams {
    pub(super) fn new(shard: ShardInfo) -> Self {
        Self { slab: Slab::of_core(shard), spare_buffers: SpareBuffers::default() }
    }

    /// Creates a stream and schedules its first poll.
    pub(super) fn insert(
        &mut self,
        session: ConnId,
        role: Role,
        opened: Option<Opened>,
        ready: &ReadyQueue,
    ) -> ConnId {
        let id = ConnId(toggle_stream_bit(self.slab.next_key()));
        let task = Task::new(id, ready);
        task.wake();
        self.slab.insert(Stream {
            outgoing: Outgoing::new(task.clone(), self.spare_buffers.clone()),
            task,
            session,
            role,
            state: State::Open,
            incoming: Incoming::default(),
            asked: Asked::Plain,
            interim_count: 0,
            opened,
            is_paused: false,
            is_blocked: false,
            head_bytes: 0,
            service_bytes: 0,
            charge: Charge::default(),
        });
        id
    }

    pub(super) fn get(&self, id: ConnId) -> Option<&Stream> {
        self.slab.get(toggle_stream_bit(id.0))
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Stream> {
        self.slab.get_mut(toggle_stream_bit(id.0))
    }

    /// Returns a stream unless the service has closed it.
    pub(super) fn get_open(&mut self, id: ConnId) -> Option<&mut Stream> {
        self.get_mut(id).filter(|stream| stream.state == State::Open)
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<Stream> {
        self.slab.remove(toggle_stream_bit(id.0))
    }

    pub(super) fn len(&self) -> usize {
        self.slab.len()
    }

    pub(super) fn open_ids(&self) -> impl Iterator<Item = ConnId> {
        let open = self.slab.iter().filter(|(_, stream)| stream.state == State::Open);
        open.map(|(key, _)| ConnId(toggle_stream_bit(key)))
    }
}
