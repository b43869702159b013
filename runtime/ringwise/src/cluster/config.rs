//! The settings of a node.

use super::error::invalid_input;
use crate::net::ToSocketAddrs as _;
use reactor::ClusterKey;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

/// The maximum number of nodes in a cluster. Every core keeps a link to each of them.
pub const NODES_MAX: usize = 100;
const COPIES_MAX: u8 = 7;
/// A replica's clock advances in ticks, of which the failure timeout has this many.
const TICKS_PER_FAILURE_TIMEOUT: u32 = 20;
const FAILURE_TIMEOUT_MIN: Duration = Duration::from_millis(20);
/// A longer timeout is shortened to this one, so that deadlines cannot overflow.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The settings of one node, for [`Cluster::join`](super::Cluster::join).
///
/// ```
/// use ringwise::cluster::Config;
///
/// let alone = Config::new("data");
/// # let key = [7; 32];
/// let second_of_three = Config::new("data").nodes(1, ["a:7000", "b:7000", "c:7000"], key);
/// ```
#[derive(Clone)]
#[must_use]
pub struct Config {
    pub(super) directory: PathBuf,
    pub(super) node: u16,
    addresses: Vec<String>,
    pub(super) key: Option<ClusterKey>,
    listen: Option<String>,
    pub(super) copies: u8,
    pub(super) failure_timeout: Duration,
    pub(super) request_timeout: Duration,
    pub(super) log_bytes: u64,
}

impl Config {
    /// Returns the settings of a single node, which keeps its data in this directory and opens no port.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            node: 0,
            addresses: Vec::new(),
            key: None,
            listen: None,
            copies: 3,
            failure_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(10),
            log_bytes: 64 << 20,
        }
    }

    /// Makes this the node with the number `node` in a cluster.
    ///
    /// `addresses` has the `host:port` at which each node listens for the others, and a node's number is its position, from 0. Leave an
    /// empty string in the place of a node that was removed. `key` is a random secret of at least 16 bytes that all nodes share.
    pub fn nodes(
        self,
        node: u16,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        key: impl AsRef<[u8]>,
    ) -> Self {
        let addresses = addresses.into_iter().map(Into::into).collect();
        Self { node, addresses, key: ClusterKey::new(key.as_ref()), ..self }
    }

    /// Listens for the other nodes at this address, such as `0.0.0.0:7000`. The default is the node's own entry in [`nodes`](Self::nodes).
    pub fn listen(self, address: impl Into<String>) -> Self {
        Self { listen: Some(address.into()), ..self }
    }

    /// Sets how many nodes keep each partition of a new set. The default is 3, which tolerates one failed node, 5 tolerate two, and the maximum is 7.
    /// A smaller cluster has a copy on each node. A set keeps the number with which it was created.
    pub fn copies(self, copies: u8) -> Self {
        Self { copies, ..self }
    }

    /// Sets the time after which a silent node counts as failed. The default is 1 s, and the minimum 20 ms. It must be well above the
    /// round-trip time, and the same on all nodes. A failover takes up to twice as long.
    pub fn failure_timeout(self, failure_timeout: Duration) -> Self {
        Self { failure_timeout: failure_timeout.clamp(FAILURE_TIMEOUT_MIN, TIMEOUT_MAX), ..self }
    }

    /// Sets how long a read, a write or a call is tried before it fails. The default is 10 s.
    pub fn request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout: request_timeout.min(TIMEOUT_MAX), ..self }
    }

    /// Sets by how many bytes a core's log grows at least before it is compacted. The core also keeps that many bytes of recent writes
    /// in memory, for copies that lag. The default is 64 MiB. Use a few kilobytes in a test, so that it covers snapshots.
    pub fn log_bytes(self, log_bytes: u64) -> Self {
        Self { log_bytes, ..self }
    }

    pub(super) fn check(&self) -> io::Result<()> {
        if !(1..=COPIES_MAX).contains(&self.copies) {
            return Err(invalid_input(format!(
                "a partition must have 1 to {COPIES_MAX} copies, not {}",
                self.copies
            )));
        }
        if self.addresses.len() >= usize::from(u16::MAX) || self.listed().count() > NODES_MAX {
            return Err(invalid_input(format!("a cluster has at most {NODES_MAX} nodes")));
        }
        if (self.node > 0 || self.has_peers()) && self.address_of(self.node).is_none() {
            return Err(invalid_input(format!(
                "the list of nodes has no address for this node, number {}",
                self.node
            )));
        }
        for (node, address) in self.listed() {
            address.to_addresses()?;
            if self.listed().any(|other| other.0 != node && other.1 == address) {
                return Err(invalid_input(format!("the list of nodes has the address {address} twice")));
            }
        }
        if self.has_peers() && self.key.is_none() {
            return Err(invalid_input("the key of the cluster must have at least 16 bytes"));
        }
        Ok(())
    }

    /// Returns the numbers and addresses of the nodes, including this one.
    pub(super) fn listed(&self) -> impl Iterator<Item = (u16, &str)> {
        let all = self.addresses.iter().enumerate().map(|(node, address)| (node as u16, address.trim()));
        all.filter(|(_, address)| !address.is_empty())
    }

    pub(super) fn address_of(&self, node: u16) -> Option<&str> {
        self.listed().find(|listed| listed.0 == node).map(|listed| listed.1)
    }

    pub(super) fn has_peers(&self) -> bool {
        self.listed().any(|(node, _)| node != self.node)
    }

    /// A node without peers does not listen. It must therefore list its peers before they can join, and then asks them after a loss
    /// of its disk, instead of founding a second cluster.
    pub(super) fn listen_address(&self) -> Option<&str> {
        self.listen.as_deref().or(self.address_of(self.node)).filter(|_| self.has_peers())
    }

    pub(super) fn tick(&self) -> Duration {
        self.failure_timeout / TICKS_PER_FAILURE_TIMEOUT
    }

    /// Returns the size of one step of a snapshot, which takes well under a millisecond with the default settings.
    pub(super) fn chunk_bytes(&self) -> usize {
        (self.log_bytes / 8).clamp(64, 128 << 10) as usize
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { directory, node, addresses, .. } = self;
        let mut fields = f.debug_struct("Config");
        fields.field("directory", directory).field("node", node).field("addresses", addresses);
        fields.finish_non_exhaustive()
    }
}
