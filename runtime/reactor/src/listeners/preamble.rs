//! A *preamble* is a header with which a proxy begins a connection to name its client, as in the PROXY protocol. It precedes TLS. The service
//! receives `on_open` after the preamble, with the client's address in place of the proxy's.

use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::panic::RefUnwindSafe;

/// The format of a port's preambles, and the proxies that send them.
pub trait Preamble: Debug + Send + Sync + RefUnwindSafe {
    /// Returns whether the connections of this peer must begin with a preamble. Other peers are ordinary clients.
    fn is_sent_by(&self, peer: IpAddr) -> bool;

    /// Parses the first bytes of a connection.
    fn parse(&self, input: &[u8]) -> ParsedPreamble;
}

/// The result of [`Preamble::parse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedPreamble {
    /// The input begins with a whole preamble.
    Complete {
        /// The number of its bytes.
        length: usize,
        /// The client, unless the proxy names none. The service then gets the unspecified address, with the port of the proxy.
        client: Option<SocketAddr>,
    },
    /// More input is needed.
    Incomplete,
    /// The connection is closed, and this reason is logged.
    Invalid(&'static str),
}
