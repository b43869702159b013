//! The preamble of a pipe, which is the hidden command `DHT.PIPE`. A follower sends it to the leader to describe one of its clients. The
//! leader then treats the pipe as if it were that client's own connection.
//!
//! `DHT.PIPE token member address login database protocol name library version` is the first request of a pipe, and gets `+OK`. The
//! follower sends it again when the client has changed a setting, but a repeated preamble gets no reply. No more words can be added to this
//! request, because it already has the maximum number that a connection may send before AUTH. The short form `DHT.PIPE token` asks the
//! leader to end the pipe after its last reply.
//!
//! `login` is the client's user name, a NUL, and the hash of its password. The leader checks the hash, because the users of a follower may
//! be out of date.
//!
//! A [pipe to a shard](crate::clients::relay) begins in the same way, but `member` is the opening node's *disk ID*, the random number that
//! identifies its data directory. That node may not know the shard's current term, so the token of such a pipe does not depend on the term.

use crate::clients::relay::Settings;
use crate::clients::session::Session;
use crate::cluster::routes::Routes;
use crate::execution::engine::Engine;
use crate::execution::role::Role;
use crate::membership::view::View;
use crate::service::node::Node;
use data_encoding::HEXLOWER;
use dht_data::commands::needs::PIPE_COMMAND;
use dht_data::sharding::ShardId;
use wire::cluster_auth::{CHALLENGE, End, Key, PROOF};
use wire::link::Hello;
use wire::resp::{Version, Writer};

pub(super) const ACCEPTED: &[u8] = b"+OK\r\n";

/// The token of a pipe to a shard is computed from this value instead of the real term.
const ANY_TERM: u64 = u64::MAX;

/// Proves that its sender knows the cluster key. It is valid for one term of one cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Token([u8; PROOF]);

impl Token {
    pub(super) fn new(key: &Key, view: &View) -> Self {
        Self::for_term(key, view.cluster, view.term)
    }

    fn for_term(key: &Key, cluster: u64, term: u64) -> Self {
        let hello = Self::subject(cluster, term);
        Self(key.proof(End::Dialler, &hello, &hello))
    }

    /// Whether `token` was made for this term with a key that `key` accepts.
    fn is_valid(token: &[u8], key: &Key, cluster: u64, term: u64) -> bool {
        let hello = Self::subject(cluster, term);
        token.try_into().is_ok_and(|proof| key.is_proved(End::Dialler, &hello, &hello, proof))
    }

    /// Returns the message of which a token is the proof.
    fn subject(cluster: u64, term: u64) -> Hello<'static> {
        let mut challenge = [0; CHALLENGE];
        challenge[..8].copy_from_slice(&cluster.to_le_bytes());
        challenge[8..16].copy_from_slice(&term.to_le_bytes());
        // Links between nodes never use the system name `dht-pipe`, so their handshakes never reveal a token.
        Hello { system: "dht-pipe", version: 1, node: 0, core: 0, challenge: Some(challenge) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the preamble that describes `session`. `member` is the ID of the node to which the client is connected.
    pub(super) fn preamble(&self, member: u16, session: &Session) -> Vec<u8> {
        let protocol =
            if session.is_framed() { b"framed" } else { protocol_word(session, session.version()) };
        self.describe(&member.to_le_bytes(), session, session.database, protocol)
    }

    /// Like [`preamble`](Self::preamble), for a pipe to a shard from the node with this disk ID.
    pub(super) fn shard_preamble(&self, disk: u64, session: &Session, settings: Settings) -> Vec<u8> {
        let protocol = protocol_word(session, settings.version);
        self.describe(&disk.to_le_bytes(), session, settings.database, protocol)
    }

    fn describe(&self, member: &[u8], session: &Session, database: u8, protocol: &[u8]) -> Vec<u8> {
        let info = &session.info;
        self.request(&[
            member,
            info.address.to_string().as_bytes(),
            format!("{}\0{}", info.user.name, HEXLOWER.encode(&info.password.0)).as_bytes(),
            &[database],
            protocol,
            &info.name,
            &info.library,
            &info.library_version,
        ])
    }

    /// Returns the request that ends a pipe.
    pub(super) fn end_request(&self) -> Vec<u8> {
        self.request(&[])
    }

    fn request(&self, settings: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, Version::Two);
        writer.array(2 + settings.len());
        [PIPE_COMMAND, &self.0].iter().chain(settings).for_each(|word| writer.bulk(word));
        bytes
    }
}

/// Returns the version of RESP, followed by `c` for a cluster client.
fn protocol_word(session: &Session, version: Version) -> &'static [u8] {
    let word = if version == Version::Three { b"3c" } else { b"2c" };
    &word[..1 + usize::from(session.routing.is_cluster_client)]
}

impl core::fmt::Debug for Token {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Token")
    }
}

pub(super) fn accepts_token(token: &[u8], role: &Role, node: &Node) -> bool {
    let view = role.view();
    view.is_leader() && Token::is_valid(token, node.cluster_key(), view.cluster, view.term)
}

fn group_of(shard: ShardId, routes: &Routes) -> u64 {
    routes.topology.state(shard).map_or(0, |state| state.group)
}

pub(super) fn shard_token(shard: ShardId, routes: &Routes, node: &Node) -> Token {
    Token::for_term(node.cluster_key(), group_of(shard, routes), ANY_TERM)
}

pub(super) fn accepts_shard_token(token: &[u8], engine: &Engine, node: &Node) -> bool {
    let routes = engine.cluster.routes.as_ref();
    engine.role.view().is_leader()
        && routes.is_some_and(|routes| {
            Token::is_valid(token, node.cluster_key(), group_of(routes.own, routes), ANY_TERM)
        })
}
