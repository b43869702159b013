//! One connection between two nodes, which carries messages, calls and replies in both directions.
//!
//! A frame has a header of 16 bytes and a body, which is padded to a multiple of 16 so that archives can be read in place. The header has
//! the body's length in 24 bits, the [`Kind`] in 8, the number of the call in 32, and the channel in 64.

use super::encoding::Fields;
use super::error::{Error, invalid_data};
use super::handshake::Secured;
use crate::executor::oneshot::{self, Receiver, Sender};
use crate::executor::unless;
use crate::sync::Notify;
use crate::task::yield_now;
use machine::message::ALIGN;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::pin::pin;
use std::rc::Rc;

const HEADER_BYTES: usize = 16;
const LENGTH_BITS: u32 = 24;
/// Further calls on a channel wait while this many of its calls, or this many bytes, have no reply. That includes calls whose callers have
/// given up. Each channel has its own bounds, so that a slow one blocks no other.
const CALLS_MAX: usize = 4096;
const CALL_BYTES_MAX: usize = 8 << 20;
/// Calls and large replies wait while this many bytes are unsent, so that they delay heartbeats only briefly.
const CONGESTED_BYTES: usize = 2 << 20;
/// Messages are dropped while this many bytes are unsent.
const DROPPING_BYTES: usize = 64 << 20;
/// The replies to writes cannot wait. The link is closed if they make the unsent bytes exceed this bound.
const UNSENT_BYTES_MAX: usize = 256 << 20;
/// A link keeps buffers of at most this size between two writes.
const SPARE_BYTES_MAX: usize = 1 << 20;
/// The failure timeout has this many ticks. A count of ticks, unlike a time, does not advance while this process is paused.
pub(super) const SILENT_TICKS_MAX: u32 = 4;

#[derive(Clone, Copy)]
enum Kind {
    KeepAlive,
    Message,
    Call,
    Reply,
    /// The call has not run.
    Refusal,
    /// The call may have run, but has no reply.
    Failure,
}

const KINDS: [Kind; 6] =
    [Kind::KeepAlive, Kind::Message, Kind::Call, Kind::Reply, Kind::Refusal, Kind::Failure];

impl Kind {
    fn outcome(self, body: &[&[u8]]) -> Outcome {
        match self {
            Self::Reply => Ok(body.concat()),
            Self::Refusal => Err(Error::Unavailable),
            Self::Failure | Self::KeepAlive | Self::Message | Self::Call => Err(Error::Failed),
        }
    }
}

pub(super) type Outcome = Result<Vec<u8>, Error>;

/// Receives the channel and the body of a message, or of a call.
pub(super) type Deliver<'a> = &'a dyn Fn(u64, &[u8], Option<Responder>);

#[derive(Default)]
pub(super) struct Link {
    unsent: RefCell<Vec<u8>>,
    /// Whether the unsent frames are already a whole turn's batch.
    is_urgent: Cell<bool>,
    has_output: Notify,
    calls: RefCell<BTreeMap<u32, Call>>,
    loads: RefCell<BTreeMap<u64, Load>>,
    last_call: Cell<u32>,
    /// Notified when this link, which was full, may have room.
    room: Rc<Notify>,
    closed: Notify,
    is_closed: Cell<bool>,
    has_sent: Cell<bool>,
    silent_ticks: Cell<u32>,
}

struct Call {
    caller: Sender<Outcome>,
    channel: u64,
    bytes: usize,
}

/// The unanswered calls of one channel.
#[derive(Default)]
struct Load {
    calls: usize,
    bytes: usize,
}

impl Load {
    fn is_full(&self) -> bool {
        self.calls >= CALLS_MAX || self.bytes >= CALL_BYTES_MAX
    }
}

/// Answers one call. If it is dropped instead, the caller gets [`Error::Failed`].
pub(super) struct Responder(Option<Caller>);

enum Caller {
    Remote(Rc<Link>, u32),
    Local(Sender<Outcome>),
}

impl Link {
    pub(super) fn new(room: Rc<Notify>) -> Rc<Self> {
        Rc::new(Self { room, ..Self::default() })
    }

    pub(super) fn has_room(&self, channel: u64) -> bool {
        let is_full = self.loads.borrow().get(&channel).is_some_and(Load::is_full);
        !self.is_closed.get() && !is_full && !self.is_congested()
    }

    fn is_congested(&self) -> bool {
        self.unsent.borrow().len() >= CONGESTED_BYTES
    }

    /// Sends a message that may be lost, as soon as the calling task waits.
    pub(super) fn send(&self, channel: u64, parts: &[&[u8]]) {
        if self.unsent.borrow().len() < DROPPING_BYTES {
            self.is_urgent.set(true);
            self.push(Kind::Message, 0, channel, parts);
        }
    }

    /// Sends a call together with the other calls of this turn. The link must [have room](Self::has_room).
    pub(super) fn call(&self, channel: u64, body: &[u8]) -> Receiver<Outcome> {
        let (sender, reply) = oneshot::channel();
        let mut calls = self.calls.borrow_mut();
        self.last_call.update(|call| call.wrapping_add(1));
        while calls.contains_key(&self.last_call.get()) {
            self.last_call.update(|call| call.wrapping_add(1));
        }
        calls.insert(self.last_call.get(), Call { caller: sender, channel, bytes: body.len() });
        let mut loads = self.loads.borrow_mut();
        let load = loads.entry(channel).or_default();
        *load = Load { calls: load.calls + 1, bytes: load.bytes + body.len() };
        self.push(Kind::Call, self.last_call.get(), channel, &[body]);
        reply
    }

    fn push(&self, kind: Kind, call: u32, channel: u64, parts: &[&[u8]]) {
        let mut unsent = self.unsent.borrow_mut();
        if self.is_closed.get() || unsent.len() > UNSENT_BYTES_MAX {
            return self.close();
        }
        if unsent.is_empty() {
            self.has_output.notify_one();
        }
        let length: usize = parts.iter().map(|part| part.len()).sum();
        assert!(length < 1 << LENGTH_BITS, "a frame of {length} bytes is too long for a link");
        unsent.extend_from_slice(&(length as u32 | (kind as u32) << LENGTH_BITS).to_le_bytes());
        unsent.extend_from_slice(&call.to_le_bytes());
        unsent.extend_from_slice(&channel.to_le_bytes());
        parts.iter().for_each(|part| unsent.extend_from_slice(part));
        unsent.extend_from_slice(&[0; ALIGN][..length.next_multiple_of(ALIGN) - length]);
        self.has_sent.set(true);
    }

    /// Keeps an idle link alive, and closes a silent one.
    pub(super) fn tick(&self) {
        if self.silent_ticks.replace(self.silent_ticks.get() + 1) >= SILENT_TICKS_MAX {
            self.close();
        } else if !self.has_sent.get() {
            self.is_urgent.set(true);
            self.push(Kind::KeepAlive, 0, 0, &[]);
        }
        self.has_sent.set(false);
    }

    fn close(&self) {
        self.is_closed.set(true);
        self.closed.notify_one();
    }

    /// Moves frames until the link fails, and then fails its calls.
    pub(super) async fn run(self: &Rc<Self>, secured: Secured, deliver: Deliver<'_>) -> io::Result<()> {
        let Secured { mut stream, tls, mut input } = secured;
        // The records are TLS's output, which must be sent in the order in which reads and writes have produced it.
        let encryption = RefCell::new((tls, Vec::new()));
        let (mut reader, mut writer) = stream.split();
        let read = async {
            loop {
                let used = self.receive(&input, deliver)?;
                input.drain(..used);
                input.shrink_to(SPARE_BYTES_MAX.max(2 * input.len()));
                let Some(mut chunk) = reader.next_chunk().await? else { return io::Result::Ok(()) };
                self.silent_ticks.set(0);
                match &mut *encryption.borrow_mut() {
                    (Some(tls), records) => {
                        _ = tls.decrypt(&mut chunk, &mut input, records).map_err(invalid_data)?
                    }
                    (None, _) => input.append(&mut chunk),
                }
            }
        };
        let write = async {
            loop {
                self.has_output.notified().await;
                if !self.is_urgent.get() {
                    yield_now().await;
                }
                self.is_urgent.set(false);
                if self.is_congested() {
                    self.room.notify_waiters();
                }
                let output = match &mut *encryption.borrow_mut() {
                    (Some(tls), records) => {
                        let mut unsent = self.unsent.borrow_mut();
                        let encrypted = tls.encrypt(&unsent, records);
                        unsent.clear();
                        unsent.shrink_to(SPARE_BYTES_MAX);
                        encrypted.map(|()| take(records))
                    }
                    (None, _) => Ok(self.unsent.take()),
                };
                let Ok(output) = output else { return };
                if writer.write_owned(output).await.is_err() {
                    return;
                }
            }
        };
        let stopped = async { _ = unless(pin!(self.closed.notified()), pin!(write)).await };
        let ended = unless(pin!(stopped), pin!(read)).await;
        stream.abort();
        self.close();
        self.unsent.take();
        self.calls.take().into_values().for_each(|call| call.caller.send(Err(Error::Unknown)));
        ended.unwrap_or(Ok(()))
    }

    fn finish_call(&self, call: u32, outcome: Outcome) {
        let Some(Call { caller, channel, bytes }) = self.calls.borrow_mut().remove(&call) else { return };
        let mut loads = self.loads.borrow_mut();
        let load = loads.entry(channel).or_default();
        if load.is_full() {
            self.room.notify_waiters();
        }
        *load = Load { calls: load.calls - 1, bytes: load.bytes - bytes };
        caller.send(outcome);
    }

    /// Handles the complete frames, and returns their size.
    fn receive(self: &Rc<Self>, input: &[u8], deliver: Deliver<'_>) -> io::Result<usize> {
        let mut used = 0;
        while let Some((kind, call, channel, body)) = read_frame(&input[used..]) {
            used += HEADER_BYTES + body.len().next_multiple_of(ALIGN);
            match *KINDS.get(kind).ok_or_else(|| invalid_data("a frame has an unknown kind"))? {
                Kind::KeepAlive => {}
                Kind::Message => deliver(channel, body, None),
                Kind::Call => {
                    deliver(channel, body, Some(Responder(Some(Caller::Remote(self.clone(), call)))))
                }
                kind @ (Kind::Reply | Kind::Refusal | Kind::Failure) => {
                    self.finish_call(call, kind.outcome(&[body]));
                }
            }
        }
        Ok(used)
    }
}

fn read_frame(bytes: &[u8]) -> Option<(usize, u32, u64, &[u8])> {
    let mut fields = Fields(bytes);
    let (first, call, channel) = (fields.read_u32()? as usize, fields.read_u32()?, fields.read_u64()?);
    let length = first % (1 << LENGTH_BITS);
    Some((first >> LENGTH_BITS, call, channel, &fields.0.get(..length.next_multiple_of(ALIGN))?[..length]))
}

impl Responder {
    /// Returns a responder for a caller on this core, and the future of its answer.
    pub(super) fn local() -> (Self, Receiver<Outcome>) {
        let (sender, outcome) = oneshot::channel();
        (Self(Some(Caller::Local(sender))), outcome)
    }

    /// Returns whether the caller's link has too much unsent data, so that a large reply should be avoided.
    pub(super) fn is_congested(&self) -> bool {
        matches!(&self.0, Some(Caller::Remote(link, _)) if link.is_congested())
    }

    /// Waits until the link is not congested, or has failed.
    pub(super) async fn wait_for_room(&self) {
        while let Some(Caller::Remote(link, _)) = &self.0
            && link.is_congested()
        {
            link.room.notified().await;
        }
    }

    pub(super) fn reply(mut self, parts: &[&[u8]]) {
        self.answer(Kind::Reply, parts);
    }

    /// Reports that the call has not run.
    pub(super) fn refuse(mut self) {
        self.answer(Kind::Refusal, &[]);
    }

    fn answer(&mut self, kind: Kind, parts: &[&[u8]]) {
        match self.0.take() {
            Some(Caller::Remote(link, call)) => link.push(kind, call, 0, parts),
            Some(Caller::Local(sender)) => sender.send(kind.outcome(parts)),
            None => {}
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.answer(Kind::Failure, &[]);
    }
}
