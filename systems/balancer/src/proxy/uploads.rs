//! Receives the body of a request before the request occupies a replica.
//!
//! A short body stays in memory, and a longer one goes to a temporary file. If the disk budget is used up or the disk fails, a request with
//! a length is sent with the part that has arrived, and the rest is streamed. A request without a length is refused instead, because FastCGI
//! and many WSGI applications would read its body as empty. It first tries to [evict a larger one](crate::unfinished_bodies).
//!
//! Without such buffering, an HTTP/2 request still *gathers* a body of moderate size for a moment, so that one system call sends it. Each
//! further send would wake the replica again, and a response before the last one would cost the connection. The body waits in the stream's
//! input, to which the HTTP/2 layer copies it anyway. HTTP/1.1 would need an extra copy.

use super::Proxy;
use super::client::{Client, Phase};
use super::framing::write_body_piece;
use super::plan::{FileTransfer, Job, Jobs, Product, Progress, RequestKey, Spool};
use crate::config::{Config, RequestBuffering};
use crate::http2::{GATHERED_BODY_MAX, is_stream};
use crate::message::Context;
use crate::rules::{HeadEditor, values_in};
use crate::shortage::OUT_OF_RESOURCES;
use machine::blob::BLOB_MIN;
use machine::shortage::{ReserveRequest, is_shortage};
use machine::{BufferPressure, ConnId, Input, RuntimeRequests, RuntimeStatus};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;
use web::files::FileBody;
use wire::fastcgi;
use wire::http::{RequestHead, Version};

const NO_ROOM: &str =
    "a body without a length does not fit on the disk; see buffer-disk and request-buffering";

/// Reading pauses while this many bytes wait for the previous write.
const MEMORY_BYTES_MAX: usize = 128 * 1024;

/// After this time, a gathering request is sent with the part that has arrived, and the rest is streamed.
const GATHERING_TIMEOUT: Duration = Duration::from_millis(10);

/// The media types of the Connect protocol's streams begin with this. Like gRPC calls, they may run in both directions at once.
const CONNECT_STREAM: &[u8] = b"application/connect+";

impl Client {
    /// Whether the body of the request with this head is received before the request goes to a replica.
    pub(super) fn must_buffer(&self, head: &RequestHead<'_>, config: &Config) -> bool {
        let handling = &config.handling;
        let is_duplex = || {
            self.is_grpc
                || head.upgrade.is_some()
                || head.fields.get("content-type").is_some_and(|media| media.starts_with(CONNECT_STREAM))
        };
        match handling.request_buffering {
            _ if self.is_chunked && handling.fastcgi.is_some() => true,
            RequestBuffering::WithoutLength => self.is_chunked && !is_duplex(),
            // A media type alone must not let a slow client occupy an HTTP/1.1 replica.
            RequestBuffering::Always => {
                !(self.is_grpc && (config.replicas.has_http2 || handling.other_app.is_some()))
            }
            RequestBuffering::Never => false,
        }
    }

    /// Whether the body spans several frames, and the client can send all of it without any reply.
    fn is_worth_gathering(&self, cx: &impl Context) -> bool {
        self.body
            .missing_length()
            .is_some_and(|length| (BLOB_MIN as u64..=GATHERED_BODY_MAX).contains(&length))
            && cx.runtime_status().buffer_pressure() == BufferPressure::Low
            && values_in(&self.buffer, "expect").next().is_none()
    }

    /// Whether the replica still lacks a part of the buffered body.
    pub(super) fn is_sending_spool(&self) -> bool {
        self.plan.as_ref().and_then(|plan| plan.spool.as_ref()).is_some_and(|spool| spool.sending.is_some())
    }

    pub(super) fn is_fastcgi(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.script.is_some())
    }

    /// Writes a part of the body to the replica. `trailers` is `Some` only for the last part.
    pub(super) fn write_body(
        &self,
        to: ConnId,
        payload: &[u8],
        trailers: Option<&[u8]>,
        cx: &mut impl Context,
    ) {
        if !self.is_fastcgi() {
            return write_body_piece(to, payload, self.is_chunked, trailers, cx);
        }
        let mut records = Vec::new();
        fastcgi::write_body(payload, &mut records);
        records.extend(trailers.into_iter().flat_map(|_| fastcgi::BODY_END));
        cx.write(to, &records);
    }

    /// Tells a client that waits for status 100 to send its body, in place of the replica.
    pub(super) fn invite_body(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.plan.as_mut().is_some_and(|plan| core::mem::take(&mut plan.expects_continue)) {
            HeadEditor::new(&mut self.buffer).remove("expect");
            if self.version == Version::Http11 {
                cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n");
            }
        }
    }

    /// Ends the plan of a request that has ended.
    #[inline]
    pub(super) fn end_plan(&mut self, jobs: &mut Jobs, cx: &mut impl Context) {
        if let Some(mut spool) = self.plan.take().and_then(|plan| plan.spool)
            && spool.file.is_some()
        {
            // The visitor's next request can arrive before the pool has closed the file.
            spool.release();
            let discard = move || {
                drop(spool);
                Ok(Product::Nothing)
            };
            jobs.run(Job::Discard, discard, cx);
        }
    }
}

impl Proxy {
    /// Chooses a replica for a request that has passed all checks, unless the request should wait for its body.
    #[inline]
    pub(super) fn gather_or_place(&mut self, conn: ConnId, cx: &mut impl Context) {
        if is_stream(conn)
            && let Some(client) = self.clients.get_mut(conn)
            && client.is_worth_gathering(cx)
        {
            client.phase = Phase::Gathering;
            client.resume(conn, cx);
            self.set_deadline(conn, cx.now() + GATHERING_TIMEOUT, cx);
        } else {
            self.place(conn, cx);
        }
    }

    /// Chooses a replica if `input` holds the whole body. Returns false if the request keeps waiting.
    pub(super) fn continue_gathering(
        &mut self,
        conn: ConnId,
        input: &Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        // The flag causes another delivery after the timeout. The stream itself is not paused, because its window bounds the input.
        client.is_paused =
            client.body.missing_length().is_some_and(|length| length > input.bytes().len() as u64);
        if client.is_paused {
            return false;
        }
        self.place(conn, cx);
        true
    }

    fn spool_mut(&mut self, key: RequestKey) -> Option<&mut Spool> {
        self.client_of(key)?.plan.as_mut()?.spool.as_mut()
    }

    pub(super) fn begin_buffering(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(plan) = &mut client.plan else { return };
        plan.spool = Some(self.spool_disk.new_spool());
        client.phase = Phase::Buffering;
        client.invite_body(conn, cx);
        client.resume(conn, cx);
        self.set_deadline(conn, cx.now() + self.config_of(conn).timeouts.body, cx);
    }

    /// Buffers the received part of a body. Returns false if the body must wait or is malformed.
    pub(super) fn buffer_request_body(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        let Some(plan) = client.plan.as_deref_mut() else { return false };
        let Some(spool) = &mut plan.spool else { return false };
        if client.body.is_done() || spool.tail.len() >= MEMORY_BYTES_MAX {
            self.leave_unread(conn, input, cx);
            return false;
        }
        let bytes = &input.bytes()[..input.bytes().len().min(MEMORY_BYTES_MAX)];
        match client.body.next(bytes) {
            Ok(piece) => {
                spool.tail.extend_from_slice(&bytes[piece.payload]);
                input.consume(piece.used);
            }
            Err(fault) => {
                input.consume(input.bytes().len());
                self.reject(conn, fault.status(), &fault.to_string(), cx);
                return false;
            }
        }
        let (key, timeout) = (plan.key, plan.config.timeouts.body);
        self.set_deadline(conn, cx.now() + timeout, cx);
        self.continue_buffering(key, cx);
        true
    }

    /// Sends a complete request on, or writes the bytes in memory to the file.
    fn continue_buffering(&mut self, key: RequestKey, cx: &mut impl Context) {
        let (disk_max, host) = (self.spool_disk.bytes_max, self.spool_disk.host.clone());
        let is_complete = self.client_of(key).is_some_and(|client| client.body.is_done());
        let lacks_length = self.client_of(key).is_some_and(|client| client.is_chunked);
        // Unless the operator has asked for buffering, a visitor must not be able to fill a small disk or a tmpfs.
        let spares_disk =
            self.config_of(key.conn).handling.request_buffering == RequestBuffering::WithoutLength;
        let Some(spool) = self.spool_mut(key).filter(|spool| spool.writing.is_none()) else { return };
        if !spool.must_spill() {
            if is_complete {
                self.end_buffering(key, cx);
            }
            return;
        }
        let has_room = if lacks_length {
            spool.reserve(disk_max) || (!is_complete && spool.evict_larger() && spool.reserve(disk_max))
        } else {
            // This body is never evicted, so it leaves as much room as it takes. Its rest can be streamed.
            spool.reserve(disk_max.saturating_sub(spool.length()))
        };
        let Some(host) = host.filter(|_| has_room) else { return self.end_buffering(key, cx) };
        let evicted = core::mem::take(&mut spool.evicted_file);
        let bytes = spool.writing.insert(core::mem::take(&mut spool.tail).into()).clone();
        let (file, offset) = (spool.file.clone(), spool.stored);
        let reserved = spool.total_reserved();
        let write = move || {
            evicted.upgrade().map_or(Ok(()), |file| file.set_len(0))?;
            let file = file.map_or_else(|| host.temporary_file().map(Arc::new), Ok)?;
            if spares_disk {
                host.check_spare_space(&file, reserved)?;
            }
            file.write_all_at(&bytes, offset).map(|()| Product::File(file))
        };
        self.jobs.run(Job::Spill(key), write, cx);
    }

    pub(super) fn on_spilled(&mut self, key: RequestKey, result: io::Result<Product>, cx: &mut impl Context) {
        let needs_room =
            self.client_of(key).is_some_and(|client| client.is_chunked && !client.body.is_done());
        let Some(spool) = self.spool_mut(key) else { return };
        let bytes = spool.writing.take().expect("a write was in progress");
        if !spool.withdraw() {
            return self.send_private_error(key.conn, 503, NO_ROOM, cx);
        }
        match result {
            Ok(Product::File(file)) => {
                spool.file = Some(file);
                spool.stored += bytes.len() as u64;
                if needs_room {
                    spool.offer();
                }
                self.client_of(key).into_iter().for_each(|client| client.resume(key.conn, cx));
                self.continue_buffering(key, cx);
            }
            Ok(_) => unreachable!("a write produces its file"),
            Err(error) => {
                spool.tail.splice(..0, bytes.iter().copied());
                if needs_room && error.kind() == io::ErrorKind::StorageFull && spool.evict_larger() {
                    return self.continue_buffering(key, cx);
                }
                let cause = format!("cannot write a temporary file: {error}");
                self.log_failure(key.conn, format_args!("a request was not buffered"), &cause, cx);
                if is_shortage(&error) {
                    cx.runtime_requests().descriptor_reserve(ReserveRequest::Reclaim);
                    if needs_room {
                        return self.send_error_response(key.conn, 503, OUT_OF_RESOURCES, cx);
                    }
                }
                self.end_buffering(key, cx);
            }
        }
    }

    /// Sends the request on, with its whole body or with the part that could be buffered.
    fn end_buffering(&mut self, key: RequestKey, cx: &mut impl Context) {
        let Some(spool) = self.spool_mut(key) else { return };
        let length = spool.length();
        let is_evicted = !spool.withdraw();
        let Some(client) = self.client_of(key) else { return };
        if is_evicted || (client.is_chunked && !client.body.is_done()) {
            let status = if length > self.spool_disk.bytes_max { 413 } else { 503 };
            return self.send_private_error(key.conn, status, NO_ROOM, cx);
        }
        if core::mem::take(&mut client.is_chunked) {
            let mut head = HeadEditor::new(&mut client.buffer);
            ["transfer-encoding", "trailer"].into_iter().for_each(|name| head.remove(name));
            head.add("Content-Length", length.to_string());
        }
        self.proceed(key.conn, cx);
    }

    /// Appends a buffered body that has no file to the head, so that both are sent and retried together.
    pub(super) fn append_short_body(&mut self, conn: ConnId) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(plan) = client.plan.as_deref_mut() else { return };
        let short = plan.spool.take_if(|spool| spool.file.is_none());
        let body = short.as_ref().map_or(&[][..], |spool| &spool.tail);
        if plan.script.is_some() {
            fastcgi::write_body(body, &mut client.buffer);
            if client.body.is_done() && plan.spool.is_none() {
                client.buffer.extend(fastcgi::BODY_END);
            }
        } else {
            client.buffer.extend_from_slice(body);
        }
    }

    /// Begins to send the buffered body from its start, after the head.
    pub(super) fn begin_upload(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(spool) = self.plan_mut(conn).and_then(|plan| plan.spool.as_mut()) else { return };
        let body = spool.file.clone().map(|file| FileBody::with_tail(file, spool.stored, spool.tail.clone()));
        spool.sending = body.map(FileTransfer::new);
        self.continue_upload(conn, cx);
    }

    /// Sends as much of the buffered body as the replica accepts.
    pub(super) fn continue_upload(&mut self, conn: ConnId, cx: &mut impl Context) {
        while let Some(client) = self.clients.get_mut(conn)
            && let Some(to) = client.upstream
            && self.upstreams.get(to).is_some_and(|upstream| upstream.is_connected)
            && cx.writable_bytes(to) > 0
            && let Some(plan) = client.plan.as_deref_mut()
            && let Some(spool) = &mut plan.spool
            && let Some(transfer) = &mut spool.sending
        {
            let direct = plan.script.is_none().then_some(to);
            let bytes =
                match transfer.advance(direct, Job::Upload(plan.key, client.attempts), &mut self.jobs, cx) {
                    Progress::Waiting => return,
                    Progress::Sent(_) => Vec::new(),
                    Progress::Bytes(bytes) => bytes,
                };
            let is_last =
                spool.sending.take_if(|transfer| transfer.is_done()).is_some() && client.body.is_done();
            client.write_body(to, &bytes, is_last.then_some(&[]), cx);
            let is_complete = client.body.is_done();
            self.await_body_or_response(conn, is_complete, cx);
        }
    }

    pub(super) fn on_upload_read(
        &mut self,
        key: RequestKey,
        attempt: usize,
        result: io::Result<Product>,
        cx: &mut impl Context,
    ) {
        if self.client_of(key).is_none_or(|client| client.attempts != attempt) {
            return;
        }
        match self
            .spool_mut(key)
            .and_then(|spool| spool.sending.as_mut())
            .map(|transfer| transfer.on_read(result))
        {
            Some(Err(error)) => {
                self.send_private_error(key.conn, 500, &format!("cannot read a temporary file: {error}"), cx)
            }
            Some(Ok(())) | None => self.resume_client(key.conn, cx),
        }
    }
}
