//! One HTTP/2 connection, called a session. The `h2` crate implements the protocol on one end of an in-memory pipe, and the session moves
//! bytes between the other end and the real connection. No executor or waker is needed, because a session can make progress only when a
//! request is added or bytes arrive, and it is polled at both times.

use super::body_check::BodyCheck;
use super::grpc::CallStatus;
use super::request::Reply;
use crate::plan::HttpRequest;
use bytes::Bytes;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, RecvStream};
use machine::Instant;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// The flow-control window of each stream and of the connection. Bodies are consumed as they arrive, so a large window costs no memory,
/// and it keeps flow control from limiting the server.
const WINDOW_BYTES: u32 = 1 << 30;
/// The same limit as for the head of an HTTP/1.1 response.
const HEAD_BYTES_MAX: u32 = 1 << 20;
const OUTPUT_CHUNK_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Session {
    request: Arc<HttpRequest>,
    pipe: DuplexStream,
    connection: Connection<DuplexStream>,
    sender: SendRequest<Bytes>,
    streams: Vec<Stream>,
    /// Whether the session accepts no more requests, usually because the server has sent GOAWAY.
    is_closing: bool,
    /// The numbers of the requests that have no stream, and will therefore get no response in this session.
    unprocessed: Vec<u64>,
    /// The result of the connection, once `h2` has ended it.
    ended: Option<Result<(), h2::Error>>,
    has_answered: bool,
    pings: Option<PingPong>,
    /// When a PING was sent, if no bytes have arrived since then.
    probed_at: Option<Instant>,
}

#[derive(Debug)]
struct Stream {
    /// The number of the operation, which is unique within a run.
    number: u64,
    response: ResponseFuture,
    body: Option<(RecvStream, BodyCheck)>,
    call: CallStatus,
    location: Option<Box<[u8]>>,
}

/// A stream that has ended.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) number: u64,
    /// The response, or the reason why the stream was reset or the gRPC call failed.
    pub(super) reply: Result<Reply<'static>, String>,
    /// The redirect target, if redirects are followed.
    pub(super) location: Option<Box<[u8]>>,
}

#[derive(Debug)]
pub(super) enum Ending {
    /// The server has sent GOAWAY, and has not processed the unanswered requests. They can be sent again, whatever their method.
    Graceful,
    /// The server has sent GOAWAY before any response. Sending the requests again might never end.
    Rejected,
    Failed(String),
}

fn task() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Session {
    /// Begins a session. Call [`flush`](Self::flush) to send its preface.
    pub(super) fn new(request: Arc<HttpRequest>) -> Self {
        // The pipe is emptied after each write, so it needs no limit.
        let (pipe, inner) = tokio::io::duplex(usize::MAX);
        let mut builder = Builder::new();
        builder
            .enable_push(false)
            // Further requests wait for the server's SETTINGS frame, because the server would refuse the streams above its limit.
            .initial_max_send_streams(1)
            // Late responses on cancelled streams must not end the connection.
            .max_local_error_reset_streams(None)
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_header_list_size(HEAD_BYTES_MAX);
        let Poll::Ready(Ok((sender, mut connection))) = pin!(builder.handshake(inner)).poll(&mut task())
        else {
            unreachable!("a client's handshake only writes, and the pipe is writable")
        };
        Self {
            request,
            pipe,
            pings: connection.ping_pong(),
            probed_at: None,
            connection,
            sender,
            streams: Vec::new(),
            is_closing: false,
            unprocessed: Vec::new(),
            ended: None,
            has_answered: false,
        }
    }

    /// Adds a request, which is given as HTTP/1.1 text. If the session cannot carry it, the request becomes
    /// [unprocessed](Self::take_unprocessed).
    pub(super) fn send(&mut self, number: u64, text: &[u8]) {
        let open = || {
            let (head, body) = self.request.to_http2(text).ok()?;
            // Each handle can have only one request that waits for the server's limit on streams.
            let (response, mut stream) = self.sender.clone().send_request(head, body.is_empty()).ok()?;
            if !body.is_empty() {
                stream.send_data(body, true).ok()?;
            }
            Some(response)
        };
        match open() {
            Some(response) => self.streams.push(Stream {
                number,
                response,
                body: None,
                call: CallStatus::default(),
                location: None,
            }),
            None => {
                self.is_closing = true;
                self.unprocessed.push(number);
            }
        }
    }

    /// Abandons a request. `h2` resets a stream when its handles are dropped.
    pub(super) fn cancel(&mut self, number: u64) {
        self.streams.retain(|stream| stream.number != number);
        self.unprocessed.retain(|other| *other != number);
    }

    /// Sends a PING, unless the server has been silent since the previous one. Returns the time of the latest PING.
    pub(super) fn probe(&mut self, now: Instant) -> Instant {
        if let (None, Some(pings)) = (self.probed_at, &mut self.pings) {
            // `h2` refuses a PING until the reply to the previous one has been taken.
            let _ = pings.poll_pong(&mut task());
            let _ = pings.send_ping(Ping::opaque());
        }
        *self.probed_at.get_or_insert(now)
    }

    /// Processes bytes from the server, and appends the streams that have ended to `finished`.
    pub(super) fn receive(&mut self, bytes: &[u8], finished: &mut Vec<Finished>) {
        self.probed_at = None;
        // The write fails only if `h2` has ended the connection.
        let _ = Pin::new(&mut self.pipe).poll_write(&mut task(), bytes);
        self.poll_connection();
        // This detects a GOAWAY even if the server still processes all open streams.
        self.is_closing |= matches!(self.sender.poll_ready(&mut task()), Poll::Ready(Err(_)));
        self.streams.retain_mut(|stream| {
            let Poll::Ready(reply) = stream.poll(&self.request) else { return true };
            match reply {
                Err(error) if !error.is_reset() => {
                    self.is_closing = true;
                    self.unprocessed.push(stream.number);
                }
                reply => {
                    self.has_answered = true;
                    let reply = reply.map_err(|error| format!("HTTP/2: {error}"));
                    finished.push(Finished {
                        number: stream.number,
                        reply: reply.and_then(|reply| stream.call.check(reply)),
                        location: stream.location.take(),
                    });
                }
            }
            false
        });
    }

    /// Passes the pending frames to `write`, and returns their size in bytes.
    pub(super) fn flush(&mut self, mut write: impl FnMut(&[u8])) -> usize {
        self.poll_connection();
        let mut count = 0;
        let mut chunk = [MaybeUninit::uninit(); OUTPUT_CHUNK_BYTES];
        loop {
            let mut output = ReadBuf::uninit(&mut chunk);
            let _ = Pin::new(&mut self.pipe).poll_read(&mut task(), &mut output);
            match output.filled() {
                [] => return count,
                bytes => {
                    count += bytes.len();
                    write(bytes);
                }
            }
        }
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Removes and returns the numbers of the requests that the server has not processed. They can be sent again if the session has not
    /// [ended](Self::ending). Otherwise, the kind of ending decides.
    pub(super) fn take_unprocessed(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.unprocessed)
    }

    /// Returns how the session has ended, or `None` if it may still deliver responses.
    pub(super) fn ending(&self) -> Option<Ending> {
        match &self.ended {
            Some(Err(error)) if error.is_remote() || self.has_answered => {
                Some(Ending::Failed(format!("HTTP/2: {error}")))
            }
            Some(Err(error)) => {
                Some(Ending::Failed(format!("the server does not seem to speak HTTP/2: {error}")))
            }
            _ if !self.streams.is_empty() => None,
            None if !self.is_closing => None,
            _ if self.has_answered => Some(Ending::Graceful),
            _ => Some(Ending::Rejected),
        }
    }

    fn poll_connection(&mut self) {
        if self.ended.is_none()
            && let Poll::Ready(result) = Pin::new(&mut self.connection).poll(&mut task())
        {
            self.ended = Some(result);
        }
    }
}

impl Stream {
    fn poll(&mut self, request: &HttpRequest) -> Poll<Result<Reply<'static>, h2::Error>> {
        let (mut body, mut check) = match self.body.take() {
            Some(begun) => begun,
            None => {
                let (head, body) = ready!(Pin::new(&mut self.response).poll(&mut task()))?.into_parts();
                let header = |name: &str| head.headers.get(name).map(http::HeaderValue::as_bytes);
                let status = head.status.as_u16();
                self.call = CallStatus::of_head(&head.headers);
                if request.follows(status) {
                    self.location = header("location").filter(|location| !location.is_empty()).map(Box::from);
                }
                (body, BodyCheck::new(request, status, || header("content-encoding")))
            }
        };
        while let Poll::Ready(piece) = body.poll_data(&mut task())? {
            let Some(piece) = piece else {
                if let Poll::Ready(Ok(Some(trailers))) = body.poll_trailers(&mut task()) {
                    self.call.update(&trailers);
                }
                return Poll::Ready(Ok(check.finish(request)));
            };
            check.add(&piece, request);
            body.flow_control().release_capacity(piece.len())?;
        }
        self.body = Some((body, check));
        Poll::Pending
    }
}
