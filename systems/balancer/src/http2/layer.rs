//! Routes each event from the runtime either to a session (an HTTP/2 connection) or to the wrapped service (the balancer, which speaks only
//! HTTP/1.1). This module also generates the service's events for streams, which are the virtual HTTP/1.1 connections that the service
//! sees.

use super::PROTOCOL;
use super::limits::THROUGH_BYTES_MAX;
use super::multiplexer::Multiplexer;
use super::stream::Role;
use super::transport::BLOCK_BYTES;
use crate::config::Config;
use crate::message::{ArchivedMessage, Context, Message};
use machine::file_io::FileReply;
use machine::task_sockets::SocketEvent;
use machine::udp::{UdpEvent, UdpId};
use machine::{
    Blob, BlobEvent, ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, EventTiming, Input, Instant,
    LinkEvent, ListenerId, Listening, LookupError, Metrics, NodeId, Opened, Parcel, Peer, Recovered,
    RuntimeRequests, Service, StorageEvent, Ticket, TimerId,
};
use std::net::IpAddr;

/// The start of a client's connection preface. The method `PRI` is reserved for it.
const PREFACE_START: &[u8] = b"PRI ";

/// Adds HTTP/2 to the balancer. Run `Http2<Balancer>` in place of `Balancer`.
///
/// A TLS client gets HTTP/2 if it has negotiated the ALPN protocol `h2`. A plain client gets HTTP/2 if it begins with
/// the connection preface and [`accepts_http2`](crate::TrafficConfig::accepts_http2) is set.
#[derive(Debug)]
pub struct Http2<S> {
    service: S,
    multiplexer: Multiplexer,
    /// An empty list that `run_ready` swaps with the queue of woken sessions and streams, so that both allocations are reused.
    batch: Vec<ConnId>,
}

/// Implements event handlers by calling the wrapped service.
macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*);)*) => {
        $(fn $name(&mut self, $($argument: $type,)* cx: &mut impl Context) {
            self.service.$name($($argument,)* &mut self.multiplexer.wrap(cx));
        })*
    };
}

impl<S: Service<Config = Config, Message = Message>> Service for Http2<S> {
    type Config = Config;
    type Message = Message;

    const CAUSAL_DELIVERY: bool = S::CAUSAL_DELIVERY;
    const COALESCE_WAKEUPS: bool = S::COALESCE_WAKEUPS;

    fn start(config: &Config, cx: &mut impl Context) -> Self {
        cx.runtime_requests().set_buffer_budget(config.buffers.memory);
        let mut multiplexer = Multiplexer::new(config, cx.shard());
        Self { service: S::start(config, &mut multiplexer.wrap(cx)), multiplexer, batch: Vec::new() }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context) {
        cx.charge_buffers(conn, 0, 0);
        if self.multiplexer.is_session(conn) {
            return self.multiplexer.on_writable(conn, cx);
        }
        if matches!(opened, Opened::Accepted { .. }) {
            match cx.tls_session(conn) {
                Some(tls) if tls.protocol.as_deref() == Some(PROTOCOL) => {
                    return self.multiplexer.accept_client(conn, opened, cx.now());
                }
                None if self.multiplexer.options.accepts_plain => {
                    self.multiplexer.undecided.insert(conn, opened.clone())
                }
                Some(_) | None => {}
            }
        }
        self.service.on_open(conn, opened, &mut self.multiplexer.wrap(cx));
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if input.bytes().len() >= PREFACE_START.len()
            && let Some(opened) = self.multiplexer.undecided.remove(conn)
            && input.bytes().starts_with(PREFACE_START)
        {
            self.service.on_close(conn, DisconnectReason::Closed, &mut self.multiplexer.wrap(cx));
            self.multiplexer.accept_client(conn, *opened, cx.now());
        }
        if self.multiplexer.is_session(conn) {
            self.multiplexer.follow_pressure(cx);
            self.multiplexer.on_bytes(conn, input, cx);
            self.run_ready(cx);
        } else {
            let is_bulk = input.bytes().len() >= BLOCK_BYTES;
            self.service.on_bytes(conn, input, &mut self.multiplexer.wrap(cx));
            // By the end of the turn, a large response would have left the CPU's cache.
            if is_bulk {
                self.run_ready(cx);
            }
        }
    }

    /// Only real connections are relayed, so the service needs no context that knows streams.
    fn relay_target(&self, conn: ConnId, cx: &impl Context) -> Option<(ConnId, u64)> {
        self.service.relay_target(conn, cx)
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.multiplexer.is_session(conn) {
            return self.multiplexer.on_writable(conn, cx);
        }
        self.service.on_writable(conn, &mut self.multiplexer.wrap(cx));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.multiplexer.is_session(conn) {
            return self.multiplexer.end_session(conn, DisconnectReason::Closed, cx);
        }
        self.service.on_read_closed(conn, &mut self.multiplexer.wrap(cx));
    }

    fn on_reset(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.multiplexer.is_session(conn) {
            return self.multiplexer.end_session(conn, DisconnectReason::Reset, cx);
        }
        self.service.on_reset(conn, &mut self.multiplexer.wrap(cx));
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if self.multiplexer.is_session(conn) {
            return self.multiplexer.end_session(conn, reason, cx);
        }
        self.multiplexer.undecided.remove(conn);
        self.service.on_close(conn, reason, &mut self.multiplexer.wrap(cx));
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        if !self.multiplexer.on_timer(timer, cx) {
            self.service.on_timer(timer, &mut self.multiplexer.wrap(cx));
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context) {
        self.multiplexer.follow_pressure(cx);
        self.run_ready(cx);
        self.service.on_turn_end(&mut self.multiplexer.wrap(cx));
        self.run_ready(cx);
        // The service may hold state for the carrier of its streams, all of which have ended by now.
        while let Some(conn) = self.multiplexer.ended_clients.pop() {
            self.service.on_close(conn, DisconnectReason::Closed, &mut self.multiplexer.wrap(cx));
            self.run_ready(cx);
        }
        if self.multiplexer.counters.clients > 0 {
            return;
        }
        if let Some(to) = self.multiplexer.report_clients_gone_to.take() {
            cx.send(to, Message::ClientsGone);
        }
        if std::mem::take(&mut self.multiplexer.is_service_done) {
            cx.shutdown_complete();
        }
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context) {
        cx.runtime_requests().set_buffer_budget(config.buffers.memory);
        self.multiplexer.options = config.into();
        self.service.on_reload(config, &mut self.multiplexer.wrap(cx));
    }

    fn delays_shutdown(config: &Config) -> bool {
        S::delays_shutdown(config)
    }

    /// Clients keep an HTTP/2 connection for a long time, so they are asked at once to choose their server again.
    fn on_termination_signal(&mut self, cx: &mut impl Context) {
        self.multiplexer.has_termination_signal = true;
        self.multiplexer.drain_clients(cx);
        self.service.on_termination_signal(&mut self.multiplexer.wrap(cx));
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        self.multiplexer.is_shutting_down = true;
        self.multiplexer.drain_clients(cx);
        self.service.on_shutdown(by, &mut self.multiplexer.wrap(cx));
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.service.on_recover(stored);
    }

    fn on_import_state(&mut self, from: CoreId, state: &[u8]) {
        self.service.on_import_state(from, state);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.in_seconds_only(|into| self.service.metrics(into));
        self.multiplexer.write_metrics(into);
    }

    delegate! {
        fn on_ready();
        fn on_relayed(conn: ConnId, count: usize);
        fn on_message(from: Peer, message: &ArchivedMessage);
        fn on_message_with_blob(from: Peer, message: &ArchivedMessage, blob: Blob);
        fn on_parcel(from: CoreId, parcel: Parcel);
        fn on_transfer(conn: Option<ConnId>, state: Parcel);
        fn on_link(node: NodeId, link: LinkEvent);
        fn on_event_timed(timing: EventTiming);
        fn on_storage(event: StorageEvent);
        fn on_blob_store(event: BlobEvent);
        fn on_work_done(ticket: Ticket, result: Parcel);
        fn on_file_reply(ticket: Ticket, reply: std::io::Result<FileReply>);
        fn on_udp_event(socket: UdpId, event: UdpEvent);
        fn on_child(child: ChildId, event: ChildEvent);
        fn on_listen(listener: ListenerId, event: Listening);
        fn on_socket_event(event: SocketEvent);
        fn on_metrics(ticket: Ticket, cores: &[Metrics]);
        fn on_resolved(ticket: Ticket, found: Result<Vec<IpAddr>, LookupError>);
        fn on_reload_failed(why: &str);
        fn on_upgrade();
        fn on_upgrade_aborted();
    }
}

impl<S: Service<Message = Message>> Http2<S> {
    /// Polls the woken sessions and streams until none is left. The loop ends because no new input arrives while it runs, so it
    /// has only the buffered data to process. Polling in batches means that when several streams of one batch wake the same
    /// session, that session is polled only once.
    fn run_ready(&mut self, cx: &mut impl Context) {
        let mut batch = std::mem::take(&mut self.batch);
        loop {
            std::mem::swap(&mut batch, &mut *self.multiplexer.ready.lock());
            if batch.is_empty() {
                break;
            }
            for id in batch.drain(..) {
                if let Some(session) = self.multiplexer.sessions.get(id) {
                    session.task.mark_dequeued();
                    self.multiplexer.poll_session(id, &[], cx);
                } else {
                    self.run_stream(id, cx);
                    self.multiplexer.recount(id, cx);
                }
            }
        }
        self.batch = batch;
        self.multiplexer.through_budget = THROUGH_BYTES_MAX;
    }

    /// Polls a stream, and delivers the resulting events to the service.
    fn run_stream(&mut self, id: ConnId, cx: &mut impl Context) {
        let result = self.multiplexer.poll_stream(id, cx);
        if let Some(opened) = self.multiplexer.streams.get_open(id).and_then(|stream| stream.opened.take()) {
            self.service.on_open(id, opened, &mut self.multiplexer.wrap(cx));
        }
        self.deliver_input(id, cx);
        if let Err(reason) = result {
            if self.multiplexer.remove_stream(id, cx) {
                self.service.on_close(id, reason, &mut self.multiplexer.wrap(cx));
            }
        } else if self.multiplexer.streams.get_open(id).is_some_and(|stream| stream.take_writable(cx)) {
            self.service.on_writable(id, &mut self.multiplexer.wrap(cx));
        }
    }

    fn deliver_input(&mut self, id: ConnId, cx: &mut impl Context) {
        let Some(stream) = self.multiplexer.streams.get_open(id).filter(|stream| !stream.is_paused) else {
            return;
        };
        let range = stream.incoming.deliverable();
        if !std::mem::take(&mut stream.incoming.needs_delivery) || range.is_empty() {
            return;
        }
        let buffer = std::mem::take(&mut stream.incoming.buffer);
        let mut input = Input::lent(&buffer[range], cx.now(), None);
        self.service.on_bytes(id, &mut input, &mut self.multiplexer.wrap(cx));
        let (consumed, _) = input.outcome();
        let Some(stream) = self.multiplexer.streams.get_mut(id) else { return };
        stream.incoming.buffer = buffer;
        stream.incoming.consume(consumed);
        if matches!(stream.role, Role::Replica(_)) && stream.incoming.is_consumed() {
            // The next poll prepares the stream for another request.
            stream.task.wake();
        }
    }
}
