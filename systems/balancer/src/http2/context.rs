//! The `Context` that the HTTP/2 layer gives to the balancer, which speaks only HTTP/1.1. This context handles calls for streams, which are
//! virtual HTTP/1.1 connections on top of HTTP/2. It also holds back `ClientsGone` and `shutdown_complete` until all HTTP/2 clients have
//! disconnected. All other calls go to the runtime.

use super::multiplexer::Multiplexer;
use super::stream::{State, is_stream};
use super::{PRIVATE_PROTOCOL, PROTOCOL};
use crate::message::Message;
use machine::task_sockets::TaskSockets;
use machine::{
    Address, Blob, ConnId, Context, CoreId, Dial, Input, Instant, Now, Parcel, Peer, Progress,
    RuntimeRequests, RuntimeStatus, Seed, ShardInfo, TlsRole, TlsSession, User,
};
use std::fs::File;
use std::net::SocketAddr;
use std::ops::{DerefMut, Range};
use std::sync::Arc;

pub(super) struct LayerContext<'a, C> {
    multiplexer: &'a mut Multiplexer,
    runtime: &'a mut C,
}

impl Multiplexer {
    #[inline]
    pub(super) fn wrap<'a, C>(&'a mut self, runtime: &'a mut C) -> LayerContext<'a, C> {
        LayerContext { multiplexer: self, runtime }
    }
}

impl<C> LayerContext<'_, C> {
    /// Returns the real connection that carries `conn`.
    fn socket(&self, conn: ConnId) -> ConnId {
        self.multiplexer.streams.get(conn).map_or(conn, |stream| stream.session)
    }

    fn end(&mut self, conn: ConnId, state: State, end_socket: impl FnOnce(&mut C, ConnId)) {
        if !is_stream(conn) {
            self.multiplexer.undecided.remove(conn);
            end_socket(self.runtime, conn);
        } else if let Some(stream) = self.multiplexer.streams.get_open(conn) {
            stream.state = state;
            stream.task.wake();
        }
    }
}

/// Implements methods by calling the runtime's context.
macro_rules! delegate {
    ($(fn $name:ident(&self $(, $argument:ident: $type:ty)*) -> $result:ty;)*) => {
        $(#[inline] fn $name(&self $(, $argument: $type)*) -> $result { self.runtime.$name($($argument),*) })*
    };
    ($(fn $name:ident(&mut self $(, $argument:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        $(#[inline] fn $name(&mut self $(, $argument: $type)*) $(-> $result)? { self.runtime.$name($($argument),*) })*
    };
}

impl<C> machine::context::Sealed for LayerContext<'_, C> {}

impl<C: Context<Message = Message>> Context for LayerContext<'_, C> {
    type Message = Message;

    #[inline]
    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        if !is_stream(conn) {
            self.runtime.write(conn, bytes);
        } else if let Some(stream) = self.multiplexer.streams.get_open(conn) {
            stream.write(bytes, self.runtime.runtime_status().buffer_pressure());
        }
    }

    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        if !is_stream(conn) {
            self.runtime.write_blob(conn, blob);
        } else if let Some(stream) = self.multiplexer.streams.get_open(conn) {
            stream.write_blob(blob, self.runtime.runtime_status().buffer_pressure());
        }
    }

    #[inline]
    fn write_through(&mut self, conn: ConnId, bytes: &[u8]) {
        if is_stream(conn) { self.write(conn, bytes) } else { self.runtime.write_through(conn, bytes) }
    }

    fn can_write_files(&self, conn: ConnId) -> bool {
        !is_stream(conn) && self.runtime.can_write_files(conn)
    }

    fn write_file(&mut self, conn: ConnId, file: Arc<File>, range: Range<u64>) {
        assert!(!is_stream(conn), "a file cannot be sent over HTTP/2 without reading it");
        self.runtime.write_file(conn, file, range);
    }

    /// The next poll of a stream adds the bytes to the charge of its session.
    fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize) {
        if !is_stream(conn) {
            self.runtime.charge_buffers(conn, before, after);
        } else if before != after
            && let Some(stream) = self.multiplexer.streams.get_open(conn)
        {
            stream.service_bytes = (stream.service_bytes + after).saturating_sub(before);
            stream.task.wake();
        }
    }

    /// Has no effect on a stream, because only this core can put bytes into frames.
    fn send_when_stalled(&mut self, conn: ConnId, heartbeat: Option<&[u8]>) {
        if !is_stream(conn) {
            self.runtime.send_when_stalled(conn, heartbeat);
        }
    }

    #[inline]
    fn writable_bytes(&self, conn: ConnId) -> usize {
        if !is_stream(conn) {
            return self.runtime.writable_bytes(conn);
        }
        self.multiplexer.streams.get(conn).map_or(0, |stream| stream.writable_bytes(self.runtime))
    }

    fn progress(&self, conn: ConnId) -> Progress {
        match self.multiplexer.streams.get(conn) {
            Some(stream) => {
                let sent = stream.outgoing.progress();
                // A stream that waits for its socket has a slow reader, even if it holds no output itself.
                let is_delivered = sent.is_delivered && stream.writable_bytes(self.runtime) > 0;
                Progress { is_delivered, unread: stream.incoming.unread_bytes(), ..sent }
            }
            None => self.runtime.progress(conn),
        }
    }

    fn is_delivering(&self, closed_by: Instant) -> bool {
        self.runtime.is_delivering(closed_by) || self.multiplexer.is_delivering(closed_by, self.runtime)
    }

    fn carrier(&self, conn: ConnId) -> ConnId {
        self.socket(conn)
    }

    fn user(&self, conn: ConnId) -> User {
        self.runtime.user(self.socket(conn))
    }

    fn local_address(&self, conn: ConnId) -> Option<SocketAddr> {
        self.runtime.local_address(self.socket(conn))
    }

    fn is_tls(&self, conn: ConnId) -> bool {
        self.runtime.is_tls(self.socket(conn))
    }

    fn tls_session(&self, conn: ConnId) -> Option<TlsSession> {
        self.runtime.tls_session(self.socket(conn))
    }

    fn start_link_tls(&mut self, conn: ConnId, role: TlsRole, input: &mut Input<'_>) {
        assert!(!is_stream(conn), "an HTTP/2 stream cannot switch to TLS");
        self.runtime.start_link_tls(conn, role, input);
    }

    /// A stream stays on the core of its session.
    fn move_connection(&mut self, conn: ConnId, from: &Address, to: CoreId) -> bool {
        let is_moved = !is_stream(conn) && self.runtime.move_connection(conn, from, to);
        if is_moved {
            self.multiplexer.undecided.remove(conn);
        }
        is_moved
    }

    fn transfer_connection(&mut self, conn: ConnId, to: CoreId, state: Parcel) -> Result<(), Parcel> {
        if is_stream(conn) {
            return Err(state);
        }
        self.runtime.transfer_connection(conn, to, state)?;
        self.multiplexer.undecided.remove(conn);
        Ok(())
    }

    /// Has no effect on a stream, whose reset cancels the request.
    fn keep_input_after_reset(&mut self, conn: ConnId) {
        if !is_stream(conn) {
            self.runtime.keep_input_after_reset(conn);
        }
    }

    fn pause(&mut self, conn: ConnId) {
        match self.multiplexer.streams.get_mut(conn) {
            Some(stream) => stream.is_paused = true,
            None => self.runtime.pause(conn),
        }
    }

    fn resume(&mut self, conn: ConnId) {
        match self.multiplexer.streams.get_mut(conn) {
            Some(stream) => stream.resume(),
            None => self.runtime.resume(conn),
        }
    }

    /// Has no effect on a stream, because the end of each message is already known from its HTTP/1.1 framing.
    fn close_write(&mut self, conn: ConnId) {
        if !is_stream(conn) {
            self.runtime.close_write(conn);
        }
    }

    fn close(&mut self, conn: ConnId) {
        self.end(conn, State::Closed, C::close);
    }

    fn abort(&mut self, conn: ConnId) {
        self.end(conn, State::Aborted, C::abort);
    }

    fn connections(&self) -> Vec<ConnId> {
        let sockets =
            self.runtime.connections().into_iter().filter(|conn| !self.multiplexer.is_session(*conn));
        sockets.chain(self.multiplexer.streams.open_ids()).collect()
    }

    fn dial_with_protocol(&mut self, dial: Dial, protocol: &str) -> ConnId {
        match protocol {
            PROTOCOL => self.multiplexer.dial(dial, false, self.runtime),
            PRIVATE_PROTOCOL => self.multiplexer.dial(dial, true, self.runtime),
            other => self.runtime.dial_with_protocol(dial, other),
        }
    }

    fn send_parts(&mut self, to: Peer, message: &Message, blob: Option<Blob>) {
        match message {
            Message::ClientsGone => self.multiplexer.report_clients_gone_to = Some(to),
            _ => self.runtime.send_parts(to, message, blob),
        }
    }

    fn shutdown_complete(&mut self) {
        self.multiplexer.is_service_done = true;
    }

    delegate! {
        fn clocks(&self) -> Now;
        fn runtime_status(&self) -> impl RuntimeStatus;
        fn shard(&self) -> ShardInfo;
        fn seed(&self) -> Seed;
        fn forwarding_shard(&self) -> Option<ShardInfo>;
        fn core_queue_free(&self, core: CoreId) -> usize;
    }

    delegate! {
        fn send_parcel(&mut self, core: CoreId, parcel: Parcel);
        fn set_accepting_cores(&mut self, cores: Range<u16>);
        fn runtime_requests(&mut self) -> impl RuntimeRequests;
        fn task_sockets(&mut self) -> impl DerefMut<Target = dyn TaskSockets + '_>;
        fn send_parcel_lazily(&mut self, core: CoreId, parcel: Parcel);
    }
}
