//! Listeners. Each core has a listening socket of its own for an address that cores share, and each accepted connection goes to
//! the core that holds fewest.

mod accept;
pub(crate) mod addresses;
mod socket;
mod unix_socket;

pub use addresses::ListenAddresses;
use addresses::SharedBy;
use machine::ListenerId;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

pub(crate) struct Listeners {
    addresses: ListenAddresses,
    all: Vec<Listener>,
    /// Those that stopped accepting for want of descriptors.
    stalled: Vec<u32>,
    /// Accepts that the kernel has not ended.
    pub(crate) accepting: usize,
}

struct Listener {
    /// As the service knows it; a second socket of one address has an entry of its own and the same id.
    id: ListenerId,
    /// None when it could not listen, or no longer does.
    fd: Option<OwnedFd>,
    at: Option<SocketAddr>,
    shared_by: Arc<SharedBy>,
}

impl Listeners {
    pub(crate) fn new(addresses: ListenAddresses) -> Self {
        Self { addresses, all: Vec::new(), stalled: Vec::new(), accepting: 0 }
    }
}
