//! The messages between nodes. Each is one byte for its kind, usually followed by an rkyv archive.
//!
//! The layout of an archive is fixed within a protocol version. A release that changes a layout adds a version to [`VERSIONS`], and keeps
//! using the old layout on links that have agreed on the old version.

use crate::config::replication::Replication;
use crate::log::history::Mark;
use crate::log::replicated::Checkpoint;
use crate::membership::member_list::{Endpoint, MemberList};
use consensus::SnapshotPosition;
use core::ops::RangeInclusive;
use dht_data::config::tls::TlsAddress;
use dht_data::protocol::archive;
use machine::WallTime;
use rkyv::{Archive, Deserialize, Serialize};

/// The protocol versions that this release speaks.
pub(super) const VERSIONS: RangeInclusive<u16> = 1..=1;

/// The first byte of a message that contains a `consensus::Message`.
pub(super) const RAFT: u8 = 1;
/// The first byte of a message that contains a [`Control`].
pub(super) const CONTROL: u8 = 2;
/// The first byte of the message that a node sends while its core 0 is busy with a long command. This byte is followed by the node's
/// `process_id`.
pub(super) const BUSY: u8 = 3;
/// The first byte of a message in which a leader informs its followers about other shards.
pub(super) const RELAY: u8 = 4;

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum Control {
    Status(Box<Status>),
    /// A part of the sender's snapshot with this number.
    Snapshot {
        number: u64,
        part: SnapshotPart,
    },
    /// The sender has accepted this many bytes of records of the snapshot.
    SnapshotReceived {
        number: u64,
        bytes: u64,
    },
    /// The sender does not want the rest of the snapshot.
    SnapshotDeclined {
        number: u64,
    },
}

impl Control {
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        archive::decode(message.strip_prefix(&[CONTROL])?)
    }
}

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum SnapshotPart {
    Begin {
        term: u64,
        position: SnapshotPosition,
        checkpoint: Checkpoint,
    },
    /// A [record](crate::log::record) of effects, a piece of one, the shard map, or a membership record that holds only the history.
    Record(Vec<u8>),
    /// The snapshot is complete, and all writes that it includes are committed.
    End,
    Abort,
}

/// The description of a node. It is the first message on a link, and is sent again whenever it changes, and also once a second.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(super) struct Status {
    /// A random number that is different after every start.
    pub(super) process: u64,
    pub(super) disk: u64,
    pub(super) endpoint: Endpoint,
    /// The sender's committed member list, which is empty if it has no cluster.
    pub(super) member_list: MemberList,
    /// The sender has no cluster and no data, and wants to become a member.
    pub(super) is_joining: bool,
    /// The sender has dialled this link because its member list has a member at the receiver's address.
    pub(super) expects_member: bool,
    /// The highest member number in the last status that the sender has received on this link. It proves that the sender was still running
    /// after the member with that number was admitted, which lets the leader ignore stale requests to join.
    pub(super) last_node_seen: u16,
    /// If the sender has accepted this link, this is the IP address from which the receiver has dialled. A node that listens on a wildcard
    /// address learns its own host from this field.
    pub(super) seen_from: Option<String>,
    pub(super) is_disk_full: bool,
    pub(super) election_timeout_us: u64,
    /// The names and values of the options that should be the same on all nodes, followed by options that describe only the sender (see
    /// `own_options`). A receiver ignores names that it does not know.
    pub(super) options: Vec<(String, String)>,
    pub(super) applied: u64,
    /// The term and the index of the last entry in the sender's log.
    pub(super) log_end: (u64, u64),
    /// The nodes periodically compare checksums of their data. This is the timestamp that identifies the sender's last complete check,
    /// followed by the sender's checksum.
    pub(super) checksum: Option<(u64, u64)>,
}

/// A node's report on its own condition. An unreachable node has the default value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Health {
    pub(super) is_disk_hung: bool,
    /// If the disk is slow, the time in which a write becomes durable.
    pub(super) slow_disk_ms: Option<u64>,
    /// The node lacks data, or is still catching up with the leader.
    pub(super) is_syncing: bool,
    /// The members to which the node has a link, if they are known.
    pub(super) links: Option<Vec<u16>>,
}

impl Status {
    const DISK_HUNG: &str = "disk-hung";
    const SLOW_DISK_MS: &str = "slow-disk-ms";
    const TIME_US: &str = "time-us";
    const SYNCING: &str = "syncing";
    const LINKS: &str = "links";
    const HISTORY: &str = "history";
    const DIVERGED: &str = "diverged";
    const OFFER_TO_FORM: &str = "offer-to-form";
    const STAYS_ALONE: &str = "stays-alone";
    const TLS_HOST: &str = "tls-host";
    const TLS_PORT: &str = "tls-port";
    const CLUSTER_CLIENT_PORT: &str = "cluster-client-port";
    const SENTINEL_PORT: &str = "sentinel-port";
    const SHARD: &str = "shard";
    /// The kinds of log records that the sender can apply. Release 0.1.6 uses each only if all members announce it.
    const FEATURES: [&str; 3] = ["stored-settings", "idempotent-producers", "moved-values"];

    /// Returns the entries of `options` that describe only this node.
    pub(super) fn own_options(config: &Replication) -> impl Iterator<Item = (String, String)> {
        let parts = [
            (Self::TLS_HOST, config.tls_address.host.clone()),
            (Self::TLS_PORT, config.tls_address.port.map(|port| port.to_string())),
            (Self::CLUSTER_CLIENT_PORT, config.cluster_client_port.map(|at| at.port().to_string())),
            (Self::SENTINEL_PORT, config.sentinel_port.map(|at| at.port().to_string())),
            (Self::SHARD, Some(config.shard.as_deref().unwrap_or_default().to_owned())),
        ];
        let features = Self::FEATURES.map(|name| (name, Some(String::new())));
        parts.into_iter().chain(features).filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }

    /// Returns the entries of `options` that describe the current state of this node. The methods below read them.
    pub(super) fn state_options(
        health: &Health,
        time: WallTime,
        history: Option<Mark>,
        has_diverged: bool,
        offer_to_form: Option<String>,
        must_stay_alone: bool,
    ) -> impl Iterator<Item = (String, String)> + use<> {
        let list = |nodes: &Vec<u16>| nodes.iter().map(u16::to_string).collect::<Vec<_>>().join(" ");
        let parts = [
            (Self::DISK_HUNG, health.is_disk_hung.then(String::new)),
            (Self::SLOW_DISK_MS, health.slow_disk_ms.map(|ms| ms.to_string())),
            (Self::TIME_US, Some(time.micros().to_string())),
            (Self::SYNCING, health.is_syncing.then(String::new)),
            (Self::LINKS, health.links.as_ref().map(list)),
            (Self::HISTORY, history.map(|mark| mark.to_string())),
            (Self::DIVERGED, has_diverged.then(String::new)),
            (Self::OFFER_TO_FORM, offer_to_form),
            (Self::STAYS_ALONE, must_stay_alone.then(String::new)),
        ];
        parts.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }

    pub(super) fn health(&self) -> Health {
        Health {
            is_disk_hung: self.is_disk_hung(),
            slow_disk_ms: self.slow_disk_ms(),
            is_syncing: self.option(Self::SYNCING).is_some(),
            links: self.option(Self::LINKS).map(|nodes| nodes.split(' ').flat_map(str::parse).collect()),
        }
    }

    pub(super) fn is_disk_hung(&self) -> bool {
        self.option(Self::DISK_HUNG).is_some()
    }

    pub(super) fn slow_disk_ms(&self) -> Option<u64> {
        self.option(Self::SLOW_DISK_MS)?.parse().ok()
    }

    /// Returns the time on the sender's wall clock when it sent this status.
    pub(super) fn time(&self) -> Option<WallTime> {
        self.option(Self::TIME_US)?.parse().ok().map(WallTime::from_micros)
    }

    /// Returns the last entry that the sender has applied.
    pub(super) fn history(&self) -> Option<Mark> {
        Mark::parse(self.option(Self::HISTORY)?)
    }

    /// Whether the sender has found that its log has diverged from the receiver's.
    pub(super) fn reports_divergence(&self) -> bool {
        self.option(Self::DIVERGED).is_some()
    }

    /// Returns the addresses of the nodes with which the sender would [form](super::joining) a new cluster.
    pub(super) fn offer_to_form(&self) -> Option<&str> {
        self.option(Self::OFFER_TO_FORM)
    }

    /// Whether the sender [admits no other node](super::growth).
    pub(super) fn must_stay_alone(&self) -> bool {
        self.option(Self::STAYS_ALONE).is_some()
    }

    fn option(&self, wanted: &str) -> Option<&str> {
        self.options.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// Returns the sender's address for TLS clients.
    pub(super) fn tls_address(&self) -> TlsAddress {
        TlsAddress::new(
            self.option(Self::TLS_HOST).map(str::to_owned),
            self.option(Self::TLS_PORT).and_then(|port| port.parse().ok()),
        )
    }

    pub(super) fn cluster_client_port(&self) -> Option<u16> {
        self.option(Self::CLUSTER_CLIENT_PORT)?.parse().ok()
    }

    /// Whether the sender runs release 0.1.4 or earlier, which cannot apply every record that this release logs. Releases 0.1.5 and
    /// 0.1.6 send the same status.
    pub(super) fn is_from_unsupported_release(&self) -> bool {
        Self::FEATURES.iter().any(|feature| self.option(feature).is_none())
    }

    pub(super) fn sentinel_port(&self) -> Option<u16> {
        self.option(Self::SENTINEL_PORT)?.parse().ok()
    }

    /// Returns the sender's `--shard`, which is empty if it has none.
    pub(super) fn shard_name(&self) -> &str {
        self.option(Self::SHARD).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(options: impl Iterator<Item = (String, String)>) -> Status {
        Status {
            process: 1,
            disk: 1,
            endpoint: Endpoint { host: String::new(), port: 1, link_port: 2 },
            member_list: MemberList::default(),
            is_joining: false,
            expects_member: false,
            last_node_seen: 0,
            seen_from: None,
            is_disk_full: false,
            election_timeout_us: 0,
            options: options.collect(),
            applied: 0,
            log_end: (0, 0),
            checksum: None,
        }
    }

    #[test]
    fn a_release_is_recognized_by_the_features_that_it_announces() {
        let is_refused = |names: &str| {
            status(names.split(' ').map(|name| (name.to_owned(), String::new())))
                .is_from_unsupported_release()
        };
        assert!(is_refused("maxmemory"));
        assert!(is_refused("shard stored-settings idempotent-producers"), "release 0.1.4");
        assert!(!is_refused("shard stored-settings idempotent-producers moved-values"), "release 0.1.6");
    }
}
