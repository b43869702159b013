//! Listeners. When several cores listen at the same address, each has its own listening socket. If the core that
//! accepts a connection has clearly more connections than another core, it passes the new connection to that core.
//! A service that lets most of its cores sleep can instead have core 0 accept for all of them.
//!
//! The listener of a task has no accept request in the kernel. The core calls accept(2) when the task asks for a connection, and polls the
//! socket if its backlog is empty.

mod accept;
mod address_groups;
pub(crate) mod addresses;
mod bind_error;
mod closing;
pub(crate) mod descriptor_reserve;
pub(crate) mod in_use;
pub(crate) mod policy;
pub(crate) mod preamble;
mod shortage;
mod socket;
mod turnover;
mod unix_socket;

use crate::lifecycle::fatal::ExitError;
pub use addresses::ListenAddresses;
use addresses::SharedBy;
use descriptor_reserve::DescriptorReserve;
use machine::{Address, CoreId, ListenerId};
pub use policy::{AddressLimit, PortPolicy, TlsMode};
use shortage::Shortage;
use socket2::Socket;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use turnover::Turnover;

pub(crate) struct Listeners {
    pub(crate) addresses: ListenAddresses,
    all: Vec<Listener>,
    next_id: u32,
    pub(crate) reserve: DescriptorReserve,
    shortage: Shortage,
    /// The listeners whose connections may use part of the reserve.
    for_nodes: Vec<ListenerId>,
    /// Listeners that stopped accepting because descriptors or memory ran out.
    stalled: Vec<u32>,
    /// The sockets of listeners whose accept request is being cancelled.
    closing: BTreeMap<u32, OwnedFd>,
    /// The number of accept requests and polls in flight.
    pub(crate) accepting: usize,
    /// After each accept, this core compares its number of connections with that of a few consecutive cores. The next
    /// comparison begins at the core whose index is this core's index plus this offset.
    next_compared: usize,
    turnover: Turnover,
    /// The cores that get the connections of a listener that accepts for all cores.
    pub(crate) accepting_cores: Range<u16>,
}

struct Listener {
    /// The ID that the service sees. If an address has several sockets, each has its own entry with the same ID.
    id: ListenerId,
    /// `None` if listening failed or has stopped, or if core 0 accepts for this core.
    fd: Option<OwnedFd>,
    at: Option<Address>,
    /// Keeps the socket of a Unix address open, so that further cores can share it.
    unix_socket: Option<Arc<Socket>>,
    /// Whether the service has closed the listener.
    is_removed: bool,
    shared_by: Arc<SharedBy>,
    policy: PortPolicy,
    acceptor: Acceptor,
    accepts: Accepts,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Accepts {
    Always,
    OnRequest { is_polled: bool },
}

/// The cores that have a socket for an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Acceptor {
    EachCore,
    FirstCore,
}

impl Listener {
    fn ip_address(&self) -> Option<SocketAddr> {
        let Some(Address::Ip(at)) = self.at else { return None };
        (!self.is_removed).then_some(at)
    }

    fn without_socket(id: ListenerId) -> Self {
        let policy = PortPolicy::default();
        Self {
            id,
            fd: None,
            at: None,
            unix_socket: None,
            is_removed: false,
            shared_by: Arc::default(),
            policy,
            acceptor: Acceptor::EachCore,
            accepts: Accepts::Always,
        }
    }
}

impl Listeners {
    pub(crate) fn new(addresses: ListenAddresses, reserve: DescriptorReserve) -> Self {
        Self {
            addresses,
            all: Vec::new(),
            next_id: 0,
            reserve,
            shortage: Shortage::default(),
            for_nodes: Vec::new(),
            stalled: Vec::new(),
            closing: BTreeMap::new(),
            accepting: 0,
            next_compared: 0,
            turnover: Turnover::default(),
            accepting_cores: 0..1,
        }
    }
}

/// Reserves an address, and opens its sockets as `cores` cores would. Returns them with the actual address.
pub(crate) fn listen_for_cores(
    at: SocketAddr,
    cores: u16,
    keepalive: Duration,
) -> Result<(SocketAddr, Vec<Socket>), ExitError> {
    let addresses = ListenAddresses::default();
    let at = addresses.reserve(at)?;
    let mut sockets = Vec::new();
    for core in 0..cores {
        sockets.extend(addresses.join(at, (CoreId(core), cores.into()), keepalive)?.sockets);
    }
    Ok((at, sockets))
}
