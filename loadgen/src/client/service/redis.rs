//! Sends the requests of `--command` and `--replay`, and reads their replies. Such a request can have several commands, and thus several
//! replies. It fails if any of them is an error.

use super::Client;
use crate::client::message::Message;
use crate::client::replay::Replay;
use crate::client::request::{Purpose, Reply, Request};
use crate::measurement::{CommandTimes, ErrorKind, RequestTimes};
use crate::options::without_arguments;
use crate::plan::{Load, Operation, RedisLoad, Shape, Source, Stage, TemplateWriter};
use core::fmt::NumBuffer;
use machine::{ConnId, Context, Input, Instant};
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::{Outcome, resp};

/// The state of one core in a load of arbitrary commands.
#[derive(Debug)]
pub(super) struct RedisRequests {
    load: Arc<RedisLoad>,
    seed: u64,
    writer: TemplateWriter,
    replay: Replay,
    /// The database of each connection that has sent `SELECT` in a replay.
    databases: BTreeMap<u32, u32>,
    /// For each connection, the first error among the replies so far to its oldest request.
    errors: BTreeMap<u32, Vec<u8>>,
}

impl RedisRequests {
    pub(super) fn new(load: &Load, core: u16, cores: u16) -> Option<Box<Self>> {
        Some(Box::new(Self {
            load: load.redis.clone()?,
            seed: load.seed,
            writer: TemplateWriter::new(load, core, cores),
            replay: load.capture().map(Replay::new).unwrap_or_default(),
            databases: BTreeMap::new(),
            errors: BTreeMap::new(),
        }))
    }

    pub(super) fn is_replay(&self) -> bool {
        self.load.capture().is_some()
    }

    pub(super) fn on_connection_opened(&mut self, index: u32) {
        self.databases.remove(&index);
        self.errors.remove(&index);
    }

    /// Returns the key that selects the operation's node in a cluster.
    pub(super) fn routing_key(&mut self, operation: &Operation) -> &[u8] {
        match &self.load.source {
            Source::Templates(all) => {
                self.writer.routing_key(all.of(operation.version, self.seed), operation)
            }
            Source::Capture(_) => unreachable!("a capture is never replayed against a cluster"),
        }
    }

    /// In a replay, the `key` of an operation is the index of its request.
    fn shape(&self, operation: &Operation) -> Shape {
        match &self.load.source {
            Source::Templates(all) => all.of(operation.version, self.seed).shape,
            Source::Capture(capture) => capture.requests[operation.key as usize].shape,
        }
    }

    /// Appends the commands of an operation that is sent on connection `index`.
    fn write(&mut self, index: u32, operation: &Operation, asking: bool, into: &mut Vec<u8>) -> Shape {
        let mut shape = self.shape(operation);
        match &self.load.source {
            Source::Templates(all) => {
                shape.commands =
                    self.writer.write(all.of(operation.version, self.seed), operation, asking, into);
            }
            Source::Capture(capture) => {
                let request = &capture.requests[operation.key as usize];
                if let Some(database) = request.database
                    && self.databases.insert(index, database).unwrap_or(0) != database
                {
                    resp::write_request(
                        into,
                        &[b"SELECT", database.format_into(&mut NumBuffer::new()).as_bytes()],
                    );
                    shape.commands += 1;
                }
                into.extend_from_slice(&capture.bytes[request.bytes.clone()]);
            }
        }
        shape
    }
}

impl Client {
    /// Writes the request's commands to a connection. Returns the request with the number of replies that it awaits.
    pub(super) fn write_commands(
        &mut self,
        (index, conn): (u32, ConnId),
        request: Request,
        asking: bool,
        cx: &mut impl Context<Message = Message>,
    ) -> Request {
        let Some(redis) = &mut self.redis else { return request };
        self.message.clear();
        let shape = redis.write(index, &request.operation, asking, &mut self.message);
        cx.write(conn, &self.message);
        self.count_sent(self.message.len(), request.sent);
        self.result.written += u64::from(shape.commands);
        self.result.commands.script_calls += u64::from(shape.script_calls);
        Request { earlier_replies: shape.commands - 1, ..request }
    }

    /// Returns the connection for the next request of a replay, unless that request must wait.
    pub(super) fn replay_connection(&mut self) -> Option<(u32, ConnId, Instant)> {
        let redis = self.redis.as_mut()?;
        redis.replay.connection(redis.load.capture()?, &mut self.connections)
    }

    /// Sends the next request of a replay. Call this only if `replay_connection` returns a connection.
    pub(super) fn replay_next(
        &mut self,
        due: Instant,
        measured: bool,
        cx: &mut impl Context<Message = Message>,
    ) {
        let (index, conn, free_since) = self.replay_connection().expect("has_room found a connection");
        let Some(redis) = &mut self.redis else { return };
        let Some(capture) = redis.load.capture() else { return };
        let (operation, unblocked_at) = redis.replay.take(capture, index);
        let ready = due.max(free_since).max(unblocked_at);
        let request =
            self.write_commands((index, conn), Request::new(operation, due, cx.now(), measured), false, cx);
        self.connections.on_sent_before(index, Request { ready, ..request });
    }

    pub(super) fn read_command_replies(
        &mut self,
        (index, conn): (u32, ConnId),
        input: &mut Input<'_>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let before = input.bytes().len();
        while !input.bytes().is_empty() {
            let bytes = input.bytes();
            let (reply, used) = match self.connections.reader(index).next(bytes) {
                Outcome::Done { value, used } if !self.connections.is_idle(index) => (value, used),
                Outcome::Partial { need } => {
                    if need >= machine::blob::BLOB_MIN {
                        input.require(need);
                    }
                    break;
                }
                Outcome::Done { .. } | Outcome::Fault(_) => {
                    cx.abort(conn);
                    self.on_connection_lost(index, ErrorKind::Malformed, cx.now());
                    break;
                }
            };
            input.consume(used);
            let is_answered = self.on_command_reply(index, reply, &bytes[..used], input, cx);
            if is_answered && self.load.reconnect && self.stage == Stage::Running {
                cx.abort(conn);
                self.on_graceful_close(index);
                break;
            }
        }
        self.count_bytes(before - input.bytes().len(), input.received_at);
        self.advance(cx);
    }

    /// Handles one reply, which was parsed from `bytes`. Returns whether it completed an operation.
    fn on_command_reply(
        &mut self,
        index: u32,
        reply: Reply<'_>,
        bytes: &[u8],
        input: &Input<'_>,
        cx: &mut impl Context<Message = Message>,
    ) -> bool {
        let (Some(redis), Some(oldest)) = (&mut self.redis, self.connections.oldest(index)) else {
            return false;
        };
        let is_operation = oldest.purpose == Purpose::Operation;
        let error = match reply {
            Reply::Error(message) => Some(message),
            Reply::Unknown if is_operation && redis.shape(&oldest.operation).has_transaction => {
                inner_error(bytes)
            }
            _ => None,
        };
        if let Some(message) = error {
            redis.errors.entry(index).or_insert_with(|| without_arguments(message).to_vec());
        }
        if oldest.earlier_replies > 0 {
            oldest.earlier_replies -= 1;
            return false;
        }
        redis.replay.replied_at = input.received_at;
        let error = redis.errors.remove(&index);
        let Some(request) = self.connections.on_reply(index, input.received_at, input.sent_at) else {
            return false;
        };
        if let Some(message) = &error {
            if self.on_cluster_error(index, request, message, cx) {
                return false;
            }
            self.result.record_refusal(message);
        }
        if is_operation {
            let is_null =
                matches!(bytes, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n" | b"*1\r\n*-1\r\n" | b"*1\r\n$-1\r\n");
            self.count_answer(&request, error.as_deref(), is_null, input.received_at, cx.now());
        } else {
            self.on_reply(index, request, reply, input.received_at, cx.now());
        }
        is_operation
    }

    fn count_answer(
        &mut self,
        request: &Request,
        error: Option<&[u8]>,
        is_null: bool,
        received: Instant,
        now: Instant,
    ) {
        self.last_reply = now;
        self.stalls.record_reply();
        let times = RequestTimes::new(request.due, request.ready, request.sent, received, now);
        match error {
            Some(_) => self.result.record_failure(ErrorKind::Refused, times, request.measured),
            None if self.stage == Stage::Preloading => self.result.preloaded += 1,
            None => self.count_success(request, times, received),
        }
        let Some(of_command) = self.command_times(request) else { return };
        if error.is_some() {
            return of_command.record_failure(times.response, error);
        }
        of_command.response.saturating_record(times.response);
        of_command.misses += u64::from(is_null);
        self.result.misses += u64::from(is_null);
    }

    /// Returns the statistics of the request's name, if the request is measured and belongs to a load of arbitrary commands.
    pub(super) fn command_times(&mut self, request: &Request) -> Option<&mut CommandTimes> {
        let redis = self.redis.as_ref().filter(|_| request.measured)?;
        self.result.commands.by_name.get_mut(redis.shape(&request.operation).name)
    }
}

/// Returns the first error in the reply to `EXEC`.
fn inner_error(bytes: &[u8]) -> Option<&[u8]> {
    let Outcome::Done { value: resp::Reply::Array(replies), .. } =
        resp::Replies::new(resp::ReplyLimits::default()).next(bytes)
    else {
        return None;
    };
    replies
        .iter()
        .find_map(|reply| if let resp::Reply::Error(message) = reply { Some(message) } else { None })
}
