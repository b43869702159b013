//! Messages between the balancer's cores. They are archived with rkyv and read in place by the receiver.
//!
//! Core 0 owns the registry of replicas. It numbers each change and sends it in order to every core, including itself, so two
//! cores that have applied the same number of changes have equal replica tables. The cores report idle and failing replicas to
//! core 0, and forward their clients' control requests to it.

#![allow(missing_docs, reason = "rkyv derives archived types, whose fields have no documentation")]

use machine::{Address, CoreId, Instant, Parcel};
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::Panic;
use rkyv::{Archive, Deserialize, Serialize};
use std::net::SocketAddr;

/// A message between two cores. The fields `index` and `id` together identify a [`ReplicaInstance`](crate::ReplicaInstance).
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// From core 0 to all cores: a change to a replica. `number` counts the changes in the replica's pool (see `PoolChange`), from 0.
    ReplicaChanged { pool: u32, number: u64, index: u16, id: u32, change: ReplicaChange },
    /// From core 0 to all cores, in order with the changes: a step in the stop of a replica.
    ReplicaLeaving { pool: u32, index: u16, step: LeavingStep },
    /// From core 0 to all cores, in order with the changes to replicas.
    PoolChanged { pool: u32, change: PoolChange },
    /// To all cores: the working directories of the versions of a pool's application, newest first.
    Directories { pool: u32, serving: Vec<String>, previous: Vec<String> },
    /// To core 0: the sending core has no more requests for which a draining replica must wait.
    ReplicaIdle { pool: u32, index: u16, id: u32 },
    /// To core 0: the replica has reached the limit of consecutive failures.
    ReplicaFailing { pool: u32, index: u16, id: u32 },
    /// To core 0: a client's request that only the registry can answer. `authorization` is the value of the client's header.
    ControlRequest {
        conn: u64,
        app: Option<String>,
        action: ControlAction,
        is_json: bool,
        body: Vec<u8>,
        authorization: Option<String>,
    },
    /// From core 0: the response to a control request.
    ControlResponse { conn: u64, status: u16, body: String },
    /// To core 0: the sending core is shutting down and has no clients left.
    ClientsGone,
    /// The request of `core` with this ticket has a place at a replica. Any other core that receives this is asked for an idle connection.
    Place { pool: u32, index: u16, core: u16, ticket: u64 },
    /// To the core that owns a client's rate limit bucket: take a token for one request.
    TokenRequest { ticket: u64, bucket: u64, interval_ns: u64, burst: u32 },
    /// The response to a token request. `wait_ns` is 0 if a token was taken, and otherwise the time until a token is available.
    TokenResponse { ticket: u64, wait_ns: u64 },
    /// To core 0: why a request to an application has failed. `effect` is the part of `message` that everybody may see. `file` has the
    /// directory and the path of a lookup that has failed.
    RequestFailed { app: String, effect: String, message: String, file: Option<(Vec<u8>, Vec<u8>)> },
    /// From core 0 to all cores, in order with the changes: a request to answer with `ChangesConfirmed`.
    ConfirmChanges { ticket: u64 },
    /// To core 0: the sending core has applied all changes that preceded the `ConfirmChanges` with this ticket.
    ChangesConfirmed { ticket: u64 },
}

/// The runtime's context, specialized to the balancer's messages.
pub trait Context: machine::Context<Message = Message> {}

impl<C: machine::Context<Message = Message>> Context for C {}

/// Copies a part of a received message.
pub(crate) fn owned<T>(archived: &impl Deserialize<T, HighDeserializer<Panic>>) -> T {
    let Ok(value) = rkyv::deserialize(archived);
    value
}

/// Sends a handle to shared state to all cores, in order with this core's messages. A single core keeps its own instance.
pub(crate) fn share<T: Clone + Send + 'static>(handle: &T, cx: &mut impl Context) {
    if cx.shard().cores > 1 {
        broadcast(handle, cx);
    }
}

/// Sends a parcel to all cores, including this one, in order with this core's messages.
pub(crate) fn broadcast<T: Clone + Send + 'static>(value: &T, cx: &mut impl Context) {
    for core in 0..cx.shard().cores {
        cx.send_parcel(CoreId(core), Parcel::new(value.clone(), size_of::<T>()));
    }
}

/// A step in the stop of a replica.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeavingStep {
    /// Follows a [`ReplicaChange::Drain`] if the replica will be stopped, and is not merely unhealthy.
    Draining(Drain),
    /// Precedes a [`ReplicaChange::Leave`] if the balancer stops the replica, and so interrupts its remaining requests.
    Stopping,
}

/// A stop that waits for open requests.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drain {
    /// When the stop began.
    pub(crate) since: Instant,
    /// Whether new requests are refused or queued until the stop has ended.
    pub(crate) keeps_visitors_out: bool,
}

/// A parcel that asks every core whether it has requests that a stop must wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Survey {
    /// The application whose replicas are to stop, or `None` for a shutdown.
    pub(crate) app: Option<Box<str>>,
    /// When the stop began.
    pub(crate) since: Instant,
    /// Later requests count only if they are WebSockets or event streams.
    pub(crate) begun_by: Instant,
}

/// A parcel to core 0 that answers a [`Survey`].
#[derive(Debug)]
pub(crate) struct SurveyResult {
    pub(crate) survey: Survey,
    pub(crate) has_requests: bool,
}

/// A change to a pool, which holds the replicas of one version of one application.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum PoolChange {
    /// The pool exists, but gets no requests yet.
    Open { app: String, version: u32 },
    /// The pool gets its application's requests, except that `share` out of every 10,000 go to the pool `canary`.
    Activate { canary: Option<u32>, share: u32 },
    /// Whether any replica is serving or expected to serve soon. If so, requests wait for a replica instead of failing. Until
    /// the first such message arrives, a core assumes that a replica is expected.
    Expect { is_expected: bool },
    /// The pool's last replica has left, and its id may be reused.
    Close,
}

/// A change in a replica's state.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    /// The replica is healthy and may receive requests.
    Join {
        name: String,
        endpoint: Endpoint,
        /// Whether the replica receives its full share of the requests immediately. Otherwise its share grows gradually (slow start).
        is_warm: bool,
    },
    /// The replica gets no requests for a while, unless no other replica is available.
    Eject,
    /// The replica gets requests again, after [`ReplicaChange::Eject`] or [`ReplicaChange::Drain`].
    Readmit,
    /// The replica gets no new requests. Core 0 waits for [`Message::ReplicaIdle`].
    Drain,
    /// The replica is gone, and its requests in flight fail or are retried.
    Leave,
}

/// Where and how a replica is reached.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    #[rkyv(with = AddressLayout)]
    pub(crate) address: Address,
    /// The name that the replica's certificate must contain, if the replica uses TLS.
    pub(crate) server_name: Option<Box<str>>,
    pub(crate) is_http2: bool,
}

/// Tells rkyv how to archive an [`Address`].
#[derive(Archive, Serialize, Deserialize)]
#[rkyv(remote = Address)]
pub(crate) enum AddressLayout {
    Ip(SocketAddr),
    Unix(Box<str>),
    Name(Box<str>, u16),
}

impl From<AddressLayout> for Address {
    fn from(address: AddressLayout) -> Self {
        match address {
            AddressLayout::Ip(at) => Self::Ip(at),
            AddressLayout::Unix(path) => Self::Unix(path),
            AddressLayout::Name(host, port) => Self::Name(host, port),
        }
    }
}

/// An operation of the control interface.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlAction {
    /// `GET /rep`
    List,
    /// `POST /add`, and `GET /add` with a body.
    Add,
    /// `DELETE /rm`
    Remove,
}
