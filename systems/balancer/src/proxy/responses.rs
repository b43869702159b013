//! Reads responses from replicas and forwards them to clients.

use super::client::{Client, Phase};
use super::site_rules;
use super::streams::is_event_stream;
use super::timeouts::TUNNEL_IDLE;
use super::{AppIndex, Proxy, compressing, forwarded, headers};
use crate::compression::Compressor;
use crate::config::response_limits;
use crate::http2::is_stream;
use crate::message::Context;
use crate::rules::HeadEditor;
use crate::timer::timer_of;
use machine::{ConnId, Input};
use std::time::Duration;
use wire::Outcome;
use wire::http::{Asked, Body, Framing, ParseError, ResponseReader, Version, sloppy};

/// The head of a chunked response is held back for up to this long, so that the first chunk can be validated before the
/// client receives anything. Many servers send the head and the first chunk separately.
const FIRST_CHUNK: Duration = Duration::from_millis(10);

/// The position of the space after `HTTP/1.1 200`, which must be sent even without a reason phrase.
const SPACE_AFTER_STATUS: usize = 12;

impl Client {
    /// Sends a part of a response's body, or passes it to the compressor. `trailers` is `Some` only for the last part.
    #[inline]
    pub(super) fn write_response_body(
        &mut self,
        conn: ConnId,
        payload: &[u8],
        is_chunked: bool,
        trailers: Option<&[u8]>,
        cx: &mut impl Context,
    ) {
        if let Some(compressor) = self.plan.as_mut().and_then(|plan| plan.compressor.as_mut()) {
            return compressor.push(payload, trailers.is_some());
        }
        if let Some(entry) = &mut self.log {
            entry.bytes += payload.len() as u64;
        }
        self.output.write(conn, payload, is_chunked, trailers, cx);
    }

    pub(super) fn compressor(&self) -> Option<&Compressor> {
        self.plan.as_ref()?.compressor.as_deref()
    }
}

impl Proxy {
    pub(crate) fn on_upstream_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        let Some(client) = upstream.client else {
            // The connection has no request, so any data on it is a protocol error.
            input.consume(input.bytes().len());
            return self.end_upstream(conn, cx);
        };
        if upstream.fastcgi.is_some() {
            self.on_fastcgi_bytes(conn, client, input, cx);
        } else {
            self.forward_response(conn, client, input, cx);
        }
    }

    fn on_fastcgi_bytes(&mut self, conn: ConnId, to: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(decoder) = self.upstreams.get_mut(conn).and_then(|upstream| upstream.fastcgi.as_mut())
        else {
            return;
        };
        let mut decoded = wire::fastcgi::Decoded::default();
        let outcome = decoder.decode(input.bytes(), &mut decoded);
        input.consume(input.bytes().len());
        if !decoded.errors.is_empty() {
            let text = super::fastcgi::error_line(&decoded.errors);
            self.log_failure(to, format_args!("a script has reported an error"), &text, cx);
        }
        if let Err(error) = outcome {
            return self.fail_upstream(
                conn,
                &format!("The replica's response cannot be forwarded: {error}"),
                cx,
            );
        }
        self.forward_response(conn, to, &mut Input::lent(&decoded.http, input.received_at, None), cx);
        if decoded.is_complete {
            self.end_response_body(conn, cx);
        }
    }

    /// Forwards the HTTP bytes of a response.
    pub(super) fn forward_response(
        &mut self,
        conn: ConnId,
        client: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) {
        while !input.bytes().is_empty() {
            let Some(upstream) = self.upstreams.get(conn) else { return };
            let should_continue = match upstream.body {
                None => self.read_response(conn, client, input, cx),
                Some(_) => self.pass_response_body(conn, client, input, cx),
            };
            if !should_continue {
                break;
            }
        }
        if self.upstreams.get(conn).is_some_and(|upstream| upstream.client == Some(client)) {
            self.continue_response(client, cx);
        }
    }

    /// Reads a response head. Returns false if it is incomplete or the response has ended.
    fn read_response(
        &mut self,
        conn: ConnId,
        to: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        let via = self.config_of(to).traffic.forwarded_headers.via.then_some(forwarded::via(is_stream(conn)));
        let Some(upstream) = self.upstreams.get_mut(conn) else { return false };
        let Some(client) = self.clients.get_mut(to) else { return false };
        let (head, used) = match upstream.reader.next(input.bytes(), client.asked) {
            Outcome::Done { value, used } => (value, used),
            Outcome::Partial { need: _ } => return false,
            Outcome::Fault(_) => return self.read_sloppy_response(conn, to, input, cx),
        };
        upstream.is_sloppy |= input.bytes().get(SPACE_AFTER_STATUS) != Some(&b' ');
        if head.status == 401 {
            upstream.on_challenge(conn, &head, cx.carrier(to), client);
        }
        // Detect a malformed first chunk before any of the response is sent to the client. HTTP/2 has no chunks.
        if head.framing == Framing::Chunked && !is_stream(conn) {
            let behind = &input.bytes()[used..];
            if let Err(fault) = Body::tolerant(head.framing, response_limits()).next(behind) {
                return self.refuse_response(conn, input, fault, cx);
            }
            if !behind.contains(&b'\n') {
                let until = *upstream.first_chunk_by.get_or_insert(cx.now() + FIRST_CHUNK);
                if cx.now() < until {
                    cx.set_timer_at(timer_of(conn), until);
                    return false;
                }
            }
            upstream.first_chunk_by = None;
        }
        self.scratch.clear();
        if head.is_interim() {
            if client.version == Version::Http11 {
                headers::write_response(&mut self.scratch, &head, client.version, &client.address, true, via);
                cx.write(to, &self.scratch);
            }
            input.consume(used);
            self.set_deadline(to, cx.now() + self.config_of(to).timeouts.response, cx);
            return true;
        }
        if client.is_redirected_by(&head.fields) {
            // The body is not read, so only a connection without one can be used again.
            upstream.keep_alive = head.persistent
                && upstream.fastcgi.is_none()
                && used == input.bytes().len()
                && matches!(head.framing, Framing::None | Framing::Length(0));
            let (pool, index) = (upstream.pool, upstream.replica.index);
            self.count_response(pool, index, head.status >= 500);
            self.release_replica(conn, to, cx);
            self.redirect_internally(to, &head.fields, cx);
            input.consume(input.bytes().len());
            return false;
        }
        client.keep_alive &= client.body.is_done() && !client.has_ended() && self.shutdown.is_none();
        let (framing, wants_buffering) = headers::write_response(
            &mut self.scratch,
            &head,
            client.version,
            &client.address,
            client.keep_alive,
            via,
        );
        let handling = &self.apps[client.app].config_for(client.plan.as_deref()).handling;
        // Tunnels and gRPC calls rely on flow control from end to end.
        let is_duplex = framing == Framing::Tunnel || (client.is_grpc && is_stream(conn));
        client.output.allow_buffering(!is_duplex && wants_buffering.unwrap_or(!handling.streams_responses));
        client.is_event_stream = is_event_stream(&head);
        client.fin_hides_truncation = framing == Framing::UntilClose;
        client.keep_alive &= !client.fin_hides_truncation;
        client.phase = if framing == Framing::Tunnel { Phase::Tunnel } else { Phase::Responding };
        // So far, `reading` has tracked how much of the request the replica has read. From here on, it tracks how much of
        // the response the client has read.
        client.reading = machine::Reader::default();
        if let Some(entry) = &mut client.log {
            entry.status = head.status;
            entry.responded_at = Some(cx.now());
        }
        upstream.body = Some(Body::tolerant(head.framing, response_limits()));
        upstream.keep_alive = head.persistent;
        upstream.is_chunked = framing == Framing::Chunked && client.asked != Asked::Head;
        self.apps[client.app].metrics.count_status(head.status);
        let pool = upstream.pool;
        let (index, is_error) = (upstream.replica.index, head.status >= 500);
        let is_complete = upstream.is_complete();
        if client.has_stream() && upstream.park(&self.pools[pool].view) {
            self.freed.push((pool, index));
        }
        if upstream.fastcgi.is_some() {
            client.complete_script_head(&mut self.scratch, head.status, &self.date.at(cx.wall_time()));
        }
        site_rules::edit_response(
            &mut self.scratch,
            head.status,
            client,
            &self.apps[client.app],
            &self.pools[pool].view,
            index,
        );
        if let Some(plan) = client.plan.as_deref_mut().filter(|plan| plan.config.handling.compresses) {
            let mut edited = HeadEditor::new(&mut self.scratch);
            if head.status == 304
                || edited.values("content-type").any(|media| plan.config.handling.compresses_type(media))
            {
                let length = if let Framing::Length(length) = framing { Some(length) } else { None };
                let body = compressing::Body {
                    status: head.status,
                    length,
                    asked: client.asked,
                    version: client.version,
                    is_file: false,
                };
                plan.begin_compression(&mut edited, body, &self.long_responses);
                upstream.is_chunked |= plan.compressor.is_some();
            }
        }
        cx.write(to, &self.scratch);
        input.consume(used);
        if is_complete {
            // Discard stray bytes after a complete response, such as a body in response to HEAD.
            upstream.keep_alive &= input.bytes().is_empty();
            input.consume(input.bytes().len());
        }
        self.count_response(pool, index, is_error);
        if is_complete {
            self.finish_response(conn, to, cx);
            return false;
        }
        let is_tunnel = framing == Framing::Tunnel;
        self.await_more(to, is_tunnel, cx);
        if is_tunnel {
            self.resume_client(to, cx);
        }
        true
    }

    /// Reads a head that the strict parser has refused, by passing a repaired copy of the input to [`Self::read_response`].
    #[cold]
    fn read_sloppy_response(
        &mut self,
        conn: ConnId,
        to: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        let (Some(upstream), Some(client)) = (self.upstreams.get_mut(conn), self.clients.get(to)) else {
            return false;
        };
        let (mut copy, used) = match sloppy::repair_head(input.bytes(), client.asked, response_limits()) {
            Outcome::Done { value, used } => (value, used),
            Outcome::Partial { need: _ } => return false,
            Outcome::Fault(fault) => return self.refuse_response(conn, input, fault, cx),
        };
        upstream.is_sloppy = true;
        upstream.reader = ResponseReader::new(response_limits());
        let head_length = copy.len();
        copy.extend_from_slice(&input.bytes()[used..]);
        let mut repaired = Input::lent(&copy, input.received_at, None);
        let should_continue = self.read_response(conn, to, &mut repaired, cx);
        // Nothing is consumed while the head waits for its first chunk.
        if let Some(beyond_head) = repaired.outcome().0.checked_sub(head_length) {
            input.consume(used + beyond_head);
        }
        should_continue
    }

    /// Handles an invalid response by retrying the request or sending an error. Always returns false, to stop reading.
    fn refuse_response(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        fault: ParseError,
        cx: &mut impl Context,
    ) -> bool {
        input.consume(input.bytes().len());
        let message = format!("The replica's response cannot be forwarded: {fault}");
        self.fail_upstream(conn, &message, cx);
        false
    }

    pub(super) fn await_more(&mut self, to: ConnId, is_tunnel: bool, cx: &mut impl Context) {
        let span = if is_tunnel { TUNNEL_IDLE } else { self.config_of(to).timeouts.response };
        self.set_deadline(to, cx.now() + span, cx);
    }

    /// Forwards the received part of a response body. Returns false if the response has ended.
    fn pass_response_body(
        &mut self,
        conn: ConnId,
        to: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return false };
        let Some(body) = upstream.body.as_mut() else { return false };
        let Some(client) = self.clients.get_mut(to) else { return false };
        let bytes = input.bytes();
        let Ok(piece) = body.next(bytes) else {
            input.consume(bytes.len());
            self.cut_response(to, cx);
            return false;
        };
        let is_complete = body.is_done();
        upstream.trailers.extend_from_slice(&bytes[piece.trailers]);
        if is_complete && body.is_sloppy() {
            upstream.is_sloppy = true;
            // The payload is complete, so trailers that cannot be repaired are merely dropped.
            upstream.trailers = sloppy::repair_trailers(&upstream.trailers).unwrap_or_default();
        }
        let trailers = is_complete.then_some(&upstream.trailers[..]);
        let payload = &bytes[piece.payload];
        client.output.prepare_for(to, payload, &mut self.response_buffers, &self.spool_disk, cx);
        client.write_response_body(to, payload, upstream.is_chunked, trailers, cx);
        input.consume(piece.used);
        if is_complete {
            upstream.keep_alive &= input.bytes().is_empty();
            input.consume(input.bytes().len());
            self.finish_response(conn, to, cx);
            return false;
        }
        // While bytes are queued, only the client's progress counts. A stream would otherwise keep a stalled client alive.
        if !client.output.is_behind() {
            let is_tunnel = client.phase == Phase::Tunnel;
            self.await_more(to, is_tunnel, cx);
        }
        true
    }

    /// Returns the client of a response whose body passes unchanged, and the number of bytes that the kernel may relay.
    pub(crate) fn relay_target(&self, conn: ConnId, cx: &impl Context) -> Option<(ConnId, u64)> {
        let upstream =
            self.upstreams.get(conn).filter(|upstream| upstream.fastcgi.is_none() && !upstream.is_chunked)?;
        let to = upstream.client.filter(|to| !is_stream(*to) && cx.writable_bytes(*to) > 0)?;
        self.clients.get(to).filter(|client| client.compressor().is_none() && !client.output.is_behind())?;
        // The last byte is read as usual, which also reveals any stray bytes after the body.
        Some((to, upstream.body.as_ref()?.missing_length()? - 1))
    }

    /// Accounts for a part of a body that the kernel has passed to the [client](Self::relay_target).
    pub(crate) fn on_relayed(&mut self, conn: ConnId, count: u64, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get_mut(conn) else { return };
        let (Some(to), Some(body)) = (upstream.client, &mut upstream.body) else { return };
        let Some(client) = self.clients.get_mut(to) else { return };
        body.skip(count);
        client.log.iter_mut().for_each(|entry| entry.bytes += count);
        client.output.add_credit(count, cx);
        self.await_more(to, false, cx);
        self.continue_response(to, cx);
    }

    /// Completes a forwarded response. The client's connection and the replica's connection are each either kept for
    /// another request or closed.
    pub(super) fn finish_response(&mut self, conn: ConnId, to: ConnId, cx: &mut impl Context) {
        self.release_replica(conn, to, cx);
        let is_compressed = self.clients.get(to).is_some_and(|client| client.compressor().is_some());
        if is_compressed { self.request_step(to, cx) } else { self.end_response(to, cx) }
    }

    /// Ends a replica's part in a request that it has answered.
    #[inline]
    fn release_replica(&mut self, conn: ConnId, to: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(to) else { return };
        client.upstream = None;
        let took = cx.now().since(client.received_at);
        let is_request_complete = client.body.is_done() && !client.is_sending_spool();
        if let Some(upstream) = self.upstreams.get(conn) {
            self.pools[upstream.pool].responses.count_response(upstream.replica.index);
            self.metrics.latencies.record(took);
            if client.app != AppIndex::DEFAULT {
                self.apps[client.app].metrics.record(took);
            }
        }
        self.release_upstream(conn, is_request_complete, cx);
    }
}
