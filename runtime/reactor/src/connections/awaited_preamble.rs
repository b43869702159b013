//! The state of a connection that waits for its proxy's [preamble](crate::listeners::preamble).

use crate::listeners::policy::PortPolicy;
use crate::listeners::preamble::ParsedPreamble;
use machine::ListenerId;
use std::net::{Ipv4Addr, SocketAddr};

/// A connection with a longer preamble is closed. nginx has the same limit.
const BYTES_MAX: usize = 4096;

/// An accepted connection whose preamble is incomplete.
pub(crate) struct AwaitedPreamble {
    pub(crate) listener: ListenerId,
    pub(crate) proxy: SocketAddr,
    pub(crate) policy: PortPolicy,
}

impl AwaitedPreamble {
    /// Returns the length of the preamble and the client's address, or `None` if more input is needed.
    pub(super) fn read(&self, input: &[u8]) -> Result<Option<(usize, SocketAddr)>, &'static str> {
        let format = self.policy.preamble.as_ref().expect("the port has preambles");
        match format.parse(&input[..input.len().min(BYTES_MAX)]) {
            ParsedPreamble::Complete { length, client } => {
                Ok(Some((length, client.unwrap_or((Ipv4Addr::UNSPECIFIED, self.proxy.port()).into()))))
            }
            ParsedPreamble::Incomplete if input.len() < BYTES_MAX => Ok(None),
            ParsedPreamble::Incomplete => Err("the header that names its client is too long"),
            ParsedPreamble::Invalid(why) => Err(why),
        }
    }
}
