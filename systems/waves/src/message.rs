//! Messages between cores, or between processes if each unit is a process.
//!
//! A request carries a [`ReplyTo`], and the reply carries it back, so the replying core keeps no state. Long text, such as a JSON
//! result, is sent as a blob (reference-counted bytes) alongside the message.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use crate::topology::request::{ChangeRequest, Refusal};
use crate::topology::{NetworkChange, NetworkState, UnitId};
use crate::wave::counts::WaveCounts;
use crate::wave::message::MessageBatch;
use crate::wave::recording::Step;
use crate::wave::{Algorithm, Purpose};
use machine::{Blob, Context, CoreId, Peer};
use rkyv::{Archive, Deserialize, Serialize};

/// The runtime's context, with this service's message type.
pub trait Cx: Context<Message = Message> {}

impl<C: Context<Message = Message>> Cx for C {}

/// A message from one core to another.
#[derive(Archive, Serialize, Clone, Debug, PartialEq)]
pub enum Message {
    /// Wave messages for the receiver's units.
    Wave(MessageBatch),
    /// Makes one of the receiver's units start a wave.
    StartWave { algorithm: Algorithm, purpose: Purpose, unit: u32, reply_to: ReplyTo },
    /// The reply to `StartWave`. `wave` is `None` if the wave could not be started.
    WaveStarted { reply_to: ReplyTo, wave: Option<u64> },
    /// The result of an echo. The blob holds its spanning tree.
    SpanningTree(ReplyTo),
    /// These units on the sending core have decided, which means that they know the wave's result. The receiving core is the core
    /// on which the wave was started.
    UnitsDecided { wave: u64, units: Vec<u32> },
    /// Requests the receiver's counters for a wave, such as the numbers of messages sent and received. If `is_over` is set, the
    /// receiver also removes its state for the wave.
    CountWave { wave: u64, is_over: bool },
    /// The answer to `CountWave`.
    WaveCounted { wave: u64, counts: WaveCounts },
    /// Makes the receiver send the blob to all its WebSockets on the main port.
    Broadcast,
    /// Requests a network change from the first core, which determines the order of all changes.
    RequestChange { request: ChangeRequest, reply_to: ReplyTo },
    /// Applies a network change. All cores receive the same changes in the same order.
    ApplyChange { change: NetworkChange, at: u64 },
    /// New tasks for a unit of the receiver.
    AddTasks { unit: u32, count: u32, reply_to: ReplyTo },
    /// The answer to `MoveTasks`, and to a successful `RequestChange` or `AddTasks`.
    Done { reply_to: ReplyTo, is_done: bool },
    /// Makes the receiver's units give tasks to other units.
    MoveTasks { moves: Vec<TaskMove>, reply_to: ReplyTo },
    /// Offers tasks that are being moved to the receiver's units. The receiver accepts or refuses each task.
    OfferTasks(Vec<TaskOffer>),
    /// The answer to `OfferTasks`: the ID of each offer, and whether its task was accepted.
    AnswerOffers(Vec<(u64, bool)>),
    /// Subscribes the sender to the receiver's live events for the web page (`true`), or unsubscribes it (`false`).
    Subscribe(bool),
    /// The blob holds the sender's live events.
    LiveEvents,
    /// Requests the task count of each of the receiver's units, and the recorded steps of `wave` if it is given.
    GetLoads { reply_to: ReplyTo, wave: Option<u64> },
    /// The reply to `GetLoads`. `loads` holds pairs of unit and task count, and `reports` holds the sender's wave
    /// reports as JSON. If the request specified a wave, `reports` holds only that wave's report, `steps` holds its
    /// recorded steps, and `steps_more` is the number of steps that were not recorded.
    Loads { reply_to: ReplyTo, loads: Vec<(u32, u32)>, reports: String, steps: Vec<Step>, steps_more: u64 },
    /// Reports to the first core whether any of the sender's units has tasks. Periodic rebalancing runs only while there are tasks.
    HasTasks(bool),
    /// Reports the end of a wave that was started on the sending core. The blob holds the wave's report.
    WaveReport { is_violated: bool, is_periodic: bool },
    /// Follows the `ApplyChange` of the request `reply_to`. Messages from one core arrive in order, so the receiver has applied that change.
    ConfirmChange(ReplyTo),
    /// The answer to `ConfirmChange`.
    ChangeConfirmed(ReplyTo),
    /// The answer to a `RequestChange` or `AddTasks` that was not executed, or to a change that was not confirmed in time.
    Refused { reply_to: ReplyTo, refusal: Refusal },
}

/// The destination of a reply. A request carries this value, and the reply carries it back.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    /// The core of the recipient.
    pub core: u16,
    pub recipient: Recipient,
}

impl ReplyTo {
    /// No reply is wanted.
    pub(crate) const NOBODY: Self = Self { core: 0, recipient: Recipient::Nobody };
}

/// Identifies the recipient of a reply within its core.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    Nobody,
    /// An HTTP request. The value is its ID, as returned by [`RequestId::to_bits`](web::RequestId::to_bits).
    Request((u64, u64)),
    /// An HTTP request that waits for the result of a wave, and not only for its start.
    ResultRequest((u64, u64)),
    /// A pending request for a wave, identified by its sequence number. The spanning tree of an echo is sent over WebSockets instead of
    /// in an HTTP response.
    Asker(u64),
    /// A query for the loads of all units, by its number.
    LoadQuery(u64),
}

/// A request to move `count` tasks from one unit to another.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskMove {
    pub from: u32,
    pub to: u32,
    pub count: u32,
}

/// A task that has left its unit for another.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskOffer {
    pub id: u64,
    /// How much work is left, in nanoseconds.
    pub left: u64,
    pub to: u32,
}

/// The core that determines the order of network changes, starts the rebalancing waves and stores reports.
pub(crate) const COORDINATOR: CoreId = CoreId(0);

/// Sends a message to the core of `unit`. If the unit does not exist, the message goes to the coordinator.
pub(crate) fn send_to_unit(unit: UnitId, message: Message, network: &NetworkState, cx: &mut impl Cx) {
    cx.send_to_core(network.core_of(unit).unwrap_or(COORDINATOR), message);
}

/// Sends a text message to all WebSockets on the main port.
pub(crate) fn broadcast(text: String, cx: &mut impl Cx) {
    let blob = Blob::from(text.into_bytes());
    for core in cx.shard().all_cores() {
        cx.send_with_blob(Peer::Core(core), Message::Broadcast, blob.clone());
    }
}

/// Reports success or failure to `reply_to`, unless no reply is wanted.
pub(crate) fn send_done(reply_to: ReplyTo, is_done: bool, cx: &mut impl Cx) {
    if reply_to.recipient != Recipient::Nobody {
        cx.send_to_core(CoreId(reply_to.core), Message::Done { reply_to, is_done });
    }
}

/// Reports a refusal to `reply_to`, unless no reply is wanted.
pub(crate) fn send_refusal(reply_to: ReplyTo, refusal: Refusal, cx: &mut impl Cx) {
    if reply_to.recipient != Recipient::Nobody {
        cx.send_to_core(CoreId(reply_to.core), Message::Refused { reply_to, refusal });
    }
}
