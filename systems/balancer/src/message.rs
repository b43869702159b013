//! What the cores of the balancer send to each other. Archived by rkyv, read in place by the core that receives it.
//!
//! Core 0 keeps the registry of replicas. It sends each change to every core, itself too, in order and numbered, so all tables
//! are equal after equally many changes. The other cores send it what only they can see: that a replica has nothing in flight
//! any more or fails, and what their clients request of the control interface.

#![allow(missing_docs, reason = "rkyv derives archived twins, whose fields have no documentation")]

use machine::Address;
use rkyv::{Archive, Serialize};

/// One message. `index` and `id` name a [`ReplicaInstance`](crate::ReplicaInstance).
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// From core 0 to all: the change that follows `number` others.
    ReplicaChanged { number: u64, index: u16, id: u32, change: ReplicaChange },
    /// From core 0 to all, in order with the changes: whether a replica serves or is on its way, so that a request without one
    /// should wait. It is so at first.
    ReplicasExpected { is_expected: bool },
    /// To core 0: this core has nothing in flight to a draining replica any more.
    ReplicaIdle { index: u16, id: u32 },
    /// To core 0: requests to the replica fail on this core, one after another.
    ReplicaFailing { index: u16, id: u32 },
    /// To core 0: a client's request that only the registry can answer.
    ControlRequest { conn: u64, action: ControlAction, is_json: bool, body: Vec<u8> },
    /// From core 0: the response to it.
    ControlResponse { conn: u64, status: u16, body: String },
    /// To core 0: this core shuts down, and its last client is gone.
    ClientsGone,
}

/// The context of the balancer's events.
pub trait Context: machine::Context<Message = Message> {}

impl<C: machine::Context<Message = Message>> Context for C {}

/// What changes about a replica.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    /// It is healthy: requests may be sent to it.
    Join {
        name: String,
        /// As [`Address`] displays it.
        address: String,
        /// It takes its whole share at once, without a slow start.
        is_warm: bool,
    },
    /// It gets no requests for a while, unless every other is ejected too.
    Eject,
    /// It gets requests again, after [`ReplicaChange::Eject`] or [`ReplicaChange::Drain`].
    Readmit,
    /// It gets no new requests; core 0 waits for [`Message::ReplicaIdle`].
    Drain,
    /// It is gone: what is in flight to it is lost.
    Leave,
}

/// What a request of the control interface does.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlAction {
    /// `GET /rep`
    List,
    /// `POST /add`, and `GET /add` with a body.
    Add,
    /// `DELETE /rm`
    Remove,
}

impl From<&ArchivedControlAction> for ControlAction {
    fn from(action: &ArchivedControlAction) -> Self {
        match action {
            ArchivedControlAction::List => Self::List,
            ArchivedControlAction::Add => Self::Add,
            ArchivedControlAction::Remove => Self::Remove,
        }
    }
}

/// Reads an address as [`Address`] displays it.
#[must_use]
pub fn parse_address(text: &str) -> Address {
    match text.parse() {
        Ok(ip) => Address::Ip(ip),
        Err(_) => match text.rsplit_once(':') {
            Some((host, port)) => Address::Name(host.into(), port.parse().unwrap_or(0)),
            None => Address::Name(text.into(), 0),
        },
    }
}
