//! The PROXY protocol, with which a trusted proxy names the visitor at the start of each connection.

use super::options::Serve;
use balancer::ClientIpFrom;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use reactor::{ExitError, ParsedPreamble, Preamble};
use std::net::IpAddr;
use std::sync::{PoisonError, RwLock};
use web::Network;

/// The proxies that must send the header. A reload replaces them, and each core reads them when it accepts a connection.
#[derive(Debug)]
pub(super) struct ProxyProtocol(RwLock<Vec<Network>>);

impl ProxyProtocol {
    /// Returns `None` unless the options select the protocol.
    pub(super) fn new(args: &Serve) -> Option<Self> {
        is_selected(args).then(|| Self(args.trusted_proxy.clone().into()))
    }

    pub(super) fn reload(&self, args: &Serve) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).clone_from(&args.trusted_proxy);
    }
}

impl Preamble for ProxyProtocol {
    fn is_sent_by(&self, peer: IpAddr) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).iter().any(|network| network.contains(peer))
    }

    fn parse(&self, input: &[u8]) -> ParsedPreamble {
        match ProxyHeader::parse(input, ParseConfig { include_tlvs: false, ..ParseConfig::default() }) {
            Ok((header, length)) => {
                ParsedPreamble::Complete { length, client: header.proxied_address().map(|ends| ends.source) }
            }
            Err(Error::BufferTooShort) => ParsedPreamble::Incomplete,
            Err(_) => ParsedPreamble::Invalid(
                "it must begin with a valid header of the PROXY protocol, because client-ip-from is proxy-protocol",
            ),
        }
    }
}

fn is_selected(args: &Serve) -> bool {
    args.client_ip_from == ClientIpFrom::ProxyProtocol
}

/// Fails if a reload would switch the protocol on or off. On the open connections, a proxy could then pass for a visitor, or the reverse.
pub(super) fn check_is_kept(args: &Serve, first: &Serve) -> Result<(), ExitError> {
    if is_selected(args) == is_selected(first) {
        return Ok(());
    }
    Err(ExitError::misuse("switching client-ip-from to or from proxy-protocol requires a restart or SIGUSR2"))
}
