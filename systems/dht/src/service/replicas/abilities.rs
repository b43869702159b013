//! Finds out which data a replica can hold. A replica skips a command that it does not know, so it must never be sent one.
//!
//! Valkey and dht announce their versions, but the handshake of Redis 7.4 equals that of Redis 7.0. Every Redis refuses a snapshot whose
//! RDB version is too new, however. So before a replica gets a new kind of command, it must load a snapshot of the matching version.

use crate::clients::client_info::ClientInfo;
use core::time::Duration;
use dht_data::keyspace::effect::translation::Requirement;
use dht_data::keyspace::export::Encodings;
use machine::{Address, Instant};
use std::collections::VecDeque;

/// The history of at most this many replicas is kept. A forgotten replica may need one more snapshot.
const HISTORIES_MAX: usize = 256;
/// A replica is refused after this many consecutive snapshots that it has not loaded. A single failure may be that of the link.
const FAILURES_MAX: u32 = 2;
/// A refusal ends after this time, because the replica may have been upgraded.
const REFUSAL_TIME: Duration = Duration::from_secs(30);

/// The address and the abilities that a replica has announced in its handshake.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) encodings: Encodings,
    /// The replica supports at least `certain`, and at most `possible`.
    certain: Requirement,
    possible: Requirement,
}

impl Identity {
    pub(super) fn of(client: &ClientInfo) -> Self {
        use Requirement::{FieldExpiry, Producers, Redis7};
        let options = &client.sync_options;
        let host = options.host.clone().unwrap_or_else(|| match &client.address {
            Address::Ip(address) => address.ip().to_canonical().to_string(),
            other => other.to_string(),
        });
        // A dht announces the version of a Valkey too, but it loads every encoding.
        let valkey_version = options.valkey_version.filter(|_| options.dht_cluster.is_none());
        let (certain, possible) = match valkey_version {
            _ if options.dht_cluster.is_some() => (Producers, Producers),
            Some((9.., _)) => (FieldExpiry, FieldExpiry),
            Some(_) => (Redis7, Redis7),
            None if options.is_redis_8 => (FieldExpiry, Producers),
            None => (Redis7, Producers),
        };
        let encodings = Encodings {
            has_valkey_hashes: valkey_version >= Some((9, 0)),
            // The handshake does not distinguish Redis 8.8 from earlier releases of Redis 8.
            has_old_listpacks: !options.is_redis_8 && valkey_version < Some((9, 1)),
        };
        Self { host, port: options.port.unwrap_or(0), encodings, certain, possible }
    }
}

impl core::fmt::Display for Identity {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[derive(Debug, Default)]
pub(super) struct Abilities(VecDeque<History>);

#[derive(Debug, Default)]
struct History {
    address: String,
    /// The requirement and the offset of the last snapshot that the replica has loaded.
    loaded: Option<(Requirement, u64)>,
    /// The next snapshot claims this requirement even if its keys do not have it, because the stream has had it.
    wanted: Requirement,
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug)]
struct Failure {
    of: Requirement,
    count: u32,
    at: Instant,
}

impl Abilities {
    fn history(&mut self, replica: &Identity) -> &mut History {
        let address = replica.to_string();
        let known = self.0.iter().position(|history| history.address == address);
        let history = known.and_then(|index| self.0.remove(index));
        self.0.truncate(HISTORIES_MAX - 1);
        self.0.push_front_mut(history.unwrap_or(History { address, ..History::default() }))
    }

    /// Returns the commands that a replica at `offset` is known to support. Behind NAT, another replica may have the same address, so a
    /// later snapshot proves nothing.
    pub(super) fn of(&mut self, replica: &Identity, offset: u64) -> Requirement {
        let loaded = self.history(replica).loaded.filter(|(_, at)| *at <= offset);
        loaded.unwrap_or_default().0.clamp(replica.certain, replica.possible)
    }

    /// Records that the stream has commands with a requirement that the replica is not known to meet.
    pub(super) fn on_unproven(&mut self, replica: &Identity, wanted: Requirement) {
        self.history(replica).wanted = wanted;
    }

    /// Returns the requirement that a snapshot should claim if its keys have `needed`, or `None` if the replica cannot load these keys.
    pub(super) fn choose(
        &mut self,
        replica: &Identity,
        needed: Requirement,
        now: Instant,
    ) -> Option<Requirement> {
        let history = self.history(replica);
        let has_failed = history.failure.is_some_and(|Failure { of, count, at }| {
            of <= needed && needed > replica.certain && count >= FAILURES_MAX && now.since(at) < REFUSAL_TIME
        });
        history.loaded = None;
        (needed <= replica.possible && !has_failed).then(|| needed.max(history.wanted.min(replica.possible)))
    }

    pub(super) fn on_loaded(&mut self, replica: &Identity, snapshot: Requirement, offset: u64) {
        let history = self.history(replica);
        (history.loaded, history.wanted, history.failure) = (Some((snapshot, offset)), snapshot, None);
    }

    /// Records that a replica has closed its link instead of acknowledging a snapshot.
    pub(super) fn on_not_loaded(&mut self, replica: &Identity, snapshot: Requirement, now: Instant) {
        if snapshot > replica.certain {
            let history = self.history(replica);
            let earlier = history.failure.filter(|failure| failure.of == snapshot);
            let count = earlier.map_or(0, |failure| failure.count) + 1;
            history.failure = Some(Failure { of: snapshot, count, at: now });
            history.wanted = Requirement::default();
        }
    }
}
