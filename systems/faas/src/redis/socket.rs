//! One pipelined connection, which pairs replies with requests and detects a silent server.

use super::value::Value;
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, Instant, Tls};
use std::collections::VecDeque;
use wire::Outcome;
use wire::resp::{Replies, ReplyFault, ReplyLimits, write_request};

/// A server counts as lost if it sends nothing for this long while a request is unanswered.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The slowest upload that is tolerated, in bytes per second. The reply timeout is extended by the time that it takes to send the request
/// at this rate.
const UPLOAD_RATE_MIN: u64 = 512 * 1024;

/// A connection whose requests each have a tag of type `T`.
#[derive(Debug)]
pub(super) struct Socket<T> {
    pub conn: ConnId,
    pub address: Address,
    reader: Replies,
    /// The start of an incomplete reply, which may be larger than the runtime's input buffer.
    partial: Vec<u8>,
    /// The tag and size of each unanswered request, oldest first.
    pending: VecDeque<(T, usize)>,
    pending_bytes: usize,
    silent_since: Instant,
}

impl<T> Socket<T> {
    pub(super) fn dial(address: Address, is_tls: bool, cx: &mut impl Context) -> Self {
        let server_name = match &address {
            Address::Ip(at) => at.ip().to_string().into(),
            Address::Name(name, _) | Address::Unix(name) => name.clone(),
        };
        let tls = is_tls.then_some(Tls::new(server_name));
        Self {
            conn: cx.dial(Dial { to: address.clone(), from: None, tls, by: cx.now() + REPLY_TIMEOUT }),
            address,
            reader: Replies::new(ReplyLimits::default()),
            partial: Vec::new(),
            pending: VecDeque::new(),
            pending_bytes: 0,
            silent_since: cx.now(),
        }
    }

    pub(super) fn send(&mut self, tag: T, command: &[&[u8]], cx: &mut impl Context) {
        let mut request = Vec::new();
        write_request(&mut request, command);
        cx.write(self.conn, &request);
        if self.pending.is_empty() {
            self.silent_since = cx.now();
        }
        self.pending.push_back((tag, request.len()));
        self.pending_bytes += request.len();
    }

    /// Returns the replies that `bytes` completes.
    pub(super) fn receive(&mut self, bytes: &[u8], now: Instant) -> Result<Vec<Value>, ReplyFault> {
        self.silent_since = now;
        self.partial.extend_from_slice(bytes);
        let mut rest = &self.partial[..];
        let mut replies = Vec::new();
        loop {
            match self.reader.next(rest) {
                Outcome::Done { value, used } => {
                    replies.push(value.into());
                    rest = &rest[used..];
                }
                Outcome::Partial { .. } => break,
                Outcome::Fault(fault) => return Err(fault),
            }
        }
        if !replies.is_empty() {
            self.partial = rest.to_vec();
        }
        Ok(replies)
    }

    /// Returns the tag of the oldest unanswered request.
    pub(super) fn next_request(&self) -> Option<&T> {
        self.pending.front().map(|(tag, _)| tag)
    }

    /// Removes the oldest unanswered request, and returns its tag.
    pub(super) fn pop_request(&mut self) -> Option<T> {
        let (tag, size) = self.pending.pop_front()?;
        self.pending_bytes -= size;
        Some(tag)
    }

    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Returns the time at which the server counts as lost, or `None` if no reply is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let (_, size) = self.pending.front()?;
        Some(self.silent_since + REPLY_TIMEOUT + Duration::from_secs(*size as u64 / UPLOAD_RATE_MIN))
    }
}
