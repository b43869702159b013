//! Chooses the key exchange so that a TLS 1.3 handshake takes one round trip.
//!
//! A ClientHello lists the groups that the client supports, and has keys (*key shares*) for some of them. rustls chooses by the list alone,
//! and asks for a second hello if the key is missing. It does not expose the key shares, so this module reads their groups, and picks a
//! configuration in which only the post-quantum exchange ranks above them. rustls still validates the whole hello.

use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::{NamedGroup, ServerConfig};
use std::sync::Arc;
use std::task::Poll;

/// A hello that is longer, or is split into more records, gets the default configuration.
const HELLO_BYTES_MAX: usize = 16 * 1024;
const HELLO_RECORDS_MAX: usize = 16;

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const KEY_SHARE_EXTENSION: usize = 51;
/// The length of the version and the random value with which a hello begins.
const HELLO_PREFIX_BYTES: usize = 34;

/// The configurations of a server, which differ only in their groups.
#[derive(Debug)]
pub(crate) struct ServerConfigs {
    pub(crate) default: Arc<ServerConfig>,
    /// A configuration for each classical group, in the order that rustls prefers. Each also has the post-quantum groups.
    by_group: Vec<(NamedGroup, Arc<ServerConfig>)>,
}

impl ServerConfigs {
    pub(crate) fn new(crypto: &CryptoProvider, build: impl Fn(Arc<CryptoProvider>) -> ServerConfig) -> Self {
        let classical =
            crypto.kx_groups.iter().map(|group| group.name()).filter(|name| !name.post_quantum_secure());
        let by_group = classical.map(|name| {
            let mut crypto = crypto.clone();
            crypto.kx_groups.retain(|group| group.name() == name || group.name().post_quantum_secure());
            (name, build(crypto.into()).into())
        });
        Self { by_group: by_group.collect(), default: build(crypto.clone().into()).into() }
    }

    /// Returns the configuration for a client that has sent `records`, once its hello is complete or cannot be read.
    pub(crate) fn choose(&self, records: &[u8]) -> Poll<Arc<ServerConfig>> {
        gather_hello(records).map(|hello| {
            let shares = hello.and_then(|hello| key_share_groups(&hello)).unwrap_or_default();
            let chosen = self.by_group.iter().find(|(name, _)| shares.contains(name));
            chosen.map_or(&self.default, |(_, config)| config).clone()
        })
    }
}

/// Returns the body of the ClientHello, or `None` if the records hold something else or exceed the bounds.
fn gather_hello(mut records: &[u8]) -> Poll<Option<Vec<u8>>> {
    let mut message = Vec::new();
    for _ in 0..HELLO_RECORDS_MAX {
        let Some((&[kind, major, _, high, low], rest)) = records.split_first_chunk() else {
            return Poll::Pending;
        };
        let length = usize::from(u16::from_be_bytes([high, low]));
        if kind != HANDSHAKE_RECORD || major != 3 || length == 0 || message.len() + length > HELLO_BYTES_MAX {
            break;
        }
        let Some((fragment, rest)) = rest.split_at_checked(length) else { return Poll::Pending };
        message.extend_from_slice(fragment);
        records = rest;
        if !matches!(message[..], [CLIENT_HELLO] | [CLIENT_HELLO, 0, ..]) {
            break;
        }
        if let Some(body) = read_vector(&mut &message[1..], 3) {
            return Poll::Ready(Some(body.to_vec()));
        }
    }
    Poll::Ready(None)
}

/// See RFC 8446, sections 4.1.2 and 4.2.8.
fn key_share_groups(hello: &[u8]) -> Option<Vec<NamedGroup>> {
    let rest = &mut hello.get(HELLO_PREFIX_BYTES..)?;
    let _session_id = read_vector(rest, 1)?;
    let _cipher_suites = read_vector(rest, 2)?;
    let _compression_methods = read_vector(rest, 1)?;
    let (_, mut shares) = entries(read_vector(rest, 2)?).find(|(kind, _)| *kind == KEY_SHARE_EXTENSION)?;
    Some(entries(read_vector(&mut shares, 2)?).map(|(group, _)| NamedGroup::from(group as u16)).collect())
}

/// Returns the type and the content of each extension or key share.
fn entries(mut list: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || Some((read_number(&mut list, 2)?, read_vector(&mut list, 2)?)))
}

fn read_number(input: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(input.split_off(..bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn read_vector<'a>(input: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = read_number(input, length_bytes)?;
    input.split_off(..length)
}

/// Makes a client send a key for each of its groups, unless it remembers the group that the server has chosen before.
#[derive(Debug)]
pub(crate) struct EveryGroup;

impl KeyShareSelector for EveryGroup {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        let positions = hint.map_or(0..supported.len(), |position| position..position + 1);
        positions.fold(KeyShareSelection::new(), KeyShareSelection::with)
    }
}
