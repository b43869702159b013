//! Sends the service's requests to HTTP/2 replicas, and receives their responses.
//!
//! A replica limits the number of concurrent streams on each session (HTTP/2 connection). The balancer service sees each stream
//! as an HTTP/1.1 connection, and keeps it in its connection pool between requests. This module counts even such an idle stream
//! towards the limit, so a request on a pooled stream never has to wait for room in its session. If the replica refuses a
//! request without processing it, the request is sent again, whatever its method (RFC 9113 section 8.7).

use super::PROTOCOL;
use super::heads::{self, Malformed};
use super::limits::{INTERIM_MAX, REFUSALS_MAX, REPLAY_MAX, SILENCE_MAX, STREAMS_MAX};
use super::multiplexer::Multiplexer;
use super::outgoing::OutgoingBody;
use super::session::{Peer, Session};
use super::stream::{Call, Charge, Exchange, Role, State, Stream, Target};
use super::task::Task;
use crate::config::response_limits;
use h2::Reason;
use machine::{ConnId, Context, Dial, DisconnectReason, Instant, Opened};
use std::pin::Pin;
use std::task::Poll;
use wire::Outcome;
use wire::http::{Framing, HEAD_CEILING, Limits, RequestReader};

impl Multiplexer {
    /// Opens a stream to a replica.
    pub(super) fn dial(&mut self, dial: Dial, is_private: bool, cx: &mut impl Context) -> ConnId {
        let target = Target { address: dial.to, tls: dial.tls, is_private };
        let conn = self.find_or_dial_session(&target, 0, dial.by, cx);
        let call = Call {
            target,
            connect_timeout: dial.by.since(cx.now()),
            is_connected: false,
            dial_failure: None,
            exchange: Exchange::Unsent,
            replay: None,
            refusals: 0,
        };
        let id = self.streams.insert(conn, Role::Replica(Box::new(call)), None, &self.ready);
        self.attach(id, conn);
        id
    }

    /// Returns a session that has room for another stream. `refusals` is the number of times that the request was refused. Some
    /// replicas accept only the first few requests of each connection, so a refused request looks for a less busy session: each
    /// refusal halves the number of streams that the chosen session may have.
    fn find_or_dial_session(
        &mut self,
        to: &Target,
        refusals: u8,
        by: Instant,
        cx: &mut impl Context,
    ) -> ConnId {
        let known = self.by_address.entry(to.address.clone()).or_default();
        let mut streams_max = STREAMS_MAX;
        for conn in known.iter().take_while(|_| !to.is_private) {
            if let Some(session) = self.sessions.get(*conn)
                && matches!(&session.peer, Peer::Replica { target, .. } if target == to)
            {
                if !session.is_draining
                    && session.streams.len() < session.streams_max.min(STREAMS_MAX >> refusals)
                {
                    return *conn;
                }
                streams_max = streams_max.min(session.streams_max);
            }
        }
        let conn = cx.dial_with_protocol(
            Dial { to: to.address.clone(), from: None, tls: to.tls.clone(), by },
            PROTOCOL,
        );
        known.push(conn);
        let peer = Peer::replica(to.clone(), &self.transport, |preface| cx.write(conn, preface));
        let session = Session::new(Task::new(conn, &self.ready), peer, cx.now(), by);
        self.sessions.insert(conn, Session { streams_max, ..session });
        conn
    }

    fn attach(&mut self, id: ConnId, conn: ConnId) {
        if let (Some(stream), Some(session)) = (self.streams.get_mut(id), self.sessions.get_mut(conn)) {
            session.streams.push(id);
            stream.session = conn;
            stream.task.wake();
        }
    }

    /// Detaches a stream from its session and chooses a session for it again. The stream's request must be unsent. Each
    /// reassignment counts as a refusal, and this method fails when the count reaches `REFUSALS_MAX`.
    fn reassign(&mut self, id: ConnId, cx: &mut impl Context) -> Result<(), DisconnectReason> {
        self.set_charge(id, Charge::default(), cx);
        let Some(Stream { role: Role::Replica(call), session, .. }) = self.streams.get_mut(id) else {
            return Ok(());
        };
        call.refusals += 1;
        if call.refusals >= REFUSALS_MAX {
            return Err(DisconnectReason::Refused);
        }
        if let Some(session) = self.sessions.get_mut(*session) {
            session.detach(id, cx.now());
        }
        let target = call.target.clone();
        let refusals = call.refusals;
        let by = cx.now() + call.connect_timeout;
        let conn = self.find_or_dial_session(&target, refusals, by, cx);
        self.attach(id, conn);
        Ok(())
    }

    pub(super) fn poll_replica_stream(
        &mut self,
        id: ConnId,
        cx: &mut impl Context,
    ) -> Result<(), DisconnectReason> {
        let stream = self.streams.get_mut(id).ok_or(DisconnectReason::Closed)?;
        let Role::Replica(call) = &mut stream.role else { return Ok(()) };
        let session = self.sessions.get_mut(stream.session);
        if stream.state != State::Open {
            if let Some(session) = session
                && matches!(call.exchange, Exchange::AwaitingHead(_))
                && cx.now().since(session.received_at) >= SILENCE_MAX
            {
                session.drain(cx.now());
            }
            if let Some(body) = &mut stream.outgoing.body {
                body.sender.send_reset(Reason::CANCEL);
            }
            return Err(DisconnectReason::Closed);
        }
        if let Some(reason) = call.dial_failure {
            return Err(reason);
        }
        if matches!(call.exchange, Exchange::ReceivingBody) && stream.incoming.is_consumed() {
            call.exchange = Exchange::Unsent;
            call.refusals = 0;
            stream.outgoing.body = None;
        }
        let sent = if matches!(call.exchange, Exchange::Unsent) {
            match session
                .filter(|session| !session.is_draining && session.streams.len() <= session.streams_max)
            {
                Some(session @ Session { preface_by: None, .. }) => stream.begin_request(session, cx.now()),
                Some(_) => return Ok(()),
                None if call.is_connected && stream.outgoing.buffer.is_empty() => {
                    return Err(DisconnectReason::Closed);
                }
                None => return self.reassign(id, cx),
            }
        } else {
            stream.send_request_body(0)
        };
        match sent.and_then(|()| stream.receive_response()) {
            Ok(()) => Ok(()),
            Err(error) if is_refusal(&error) && stream.rewind() => self.reassign(id, cx),
            Err(_) => Err(DisconnectReason::Reset),
        }
    }
}

/// Returns whether the replica guarantees that it has not processed the request. A GOAWAY error gives that guarantee: the
/// GOAWAY frame names the replica's last accepted stream, and `h2` reports the error only to streams that were opened after that one.
fn is_refusal(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
}

impl Stream {
    /// On the first call, schedules the `on_open` event that completes the service's dial. Then sends the next request, if the
    /// service has written that request's head.
    fn begin_request(&mut self, session: &mut Session, now: Instant) -> Result<(), h2::Error> {
        let (Role::Replica(call), Peer::Replica { sender, .. }) = (&mut self.role, &session.peer) else {
            return Ok(());
        };
        if !std::mem::replace(&mut call.is_connected, true) {
            self.opened = Some(Opened::Dialled);
        }
        let limits = Limits { target_max: HEAD_CEILING, ..response_limits() };
        let (request, framing, used) = match RequestReader::new(limits).next(&self.outgoing.buffer) {
            Outcome::Done { value: head, used } => {
                self.asked = head.asked();
                (heads::to_request(&head, call.target.tls.is_some())?, head.framing, used)
            }
            Outcome::Partial { need: _ } => return Ok(()),
            Outcome::Fault(_) => return Err(Malformed.into()),
        };
        // Cancelled streams may still count towards the replica's limit, and `h2` then queues the request. Each
        // `SendRequest` handle can queue only one request, so every request uses its own clone.
        let (response, body) = sender.clone().send_request(request, framing == Framing::None)?;
        session.count_request(now);
        call.exchange = Exchange::AwaitingHead(response);
        call.replay = Some(Vec::new());
        self.interim_count = 0;
        self.outgoing.body = Some(OutgoingBody::new(body, framing));
        self.send_request_body(used)
    }

    fn send_request_body(&mut self, start: usize) -> Result<(), h2::Error> {
        if let Role::Replica(call) = &mut self.role {
            call.replay.take_if(|replay| replay.len() + self.outgoing.buffer.len() > REPLAY_MAX);
            if let Some(replay) = &mut call.replay {
                replay.extend_from_slice(&self.outgoing.buffer);
            }
        }
        Ok(self.outgoing.send_body(start)?)
    }

    /// Puts the request back into the output buffer, to be sent again. Returns false if no copy of the request was
    /// kept.
    fn rewind(&mut self) -> bool {
        let Role::Replica(call) = &mut self.role else { return false };
        let Some(replay) = call.replay.take() else { return false };
        call.exchange = Exchange::Unsent;
        self.outgoing.buffer = replay;
        self.outgoing.body = None;
        true
    }

    fn receive_response(&mut self) -> Result<(), h2::Error> {
        let task = &mut self.task.context();
        if let Role::Replica(call) = &mut self.role
            && let Exchange::AwaitingHead(future) = &mut call.exchange
        {
            while let Poll::Ready(Some(interim)) = future.poll_informational(task)? {
                if self.interim_count < INTERIM_MAX {
                    self.interim_count += 1;
                    heads::write_response(&mut self.incoming.buffer, &interim, self.asked, false)?;
                    self.incoming.needs_delivery = true;
                }
            }
            let Poll::Ready(response) = Pin::new(future).poll(task)? else { return Ok(()) };
            let has_body = !response.body().is_end_stream();
            let framing = heads::write_response(&mut self.incoming.buffer, &response, self.asked, has_body)?;
            self.incoming.begin(framing, has_body.then(|| response.into_body()));
            call.exchange = Exchange::ReceivingBody;
            call.replay = None;
        }
        self.incoming.receive(task)
    }
}
