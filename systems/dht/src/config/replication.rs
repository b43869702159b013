//! The configuration of a node that is a member of a replicated cluster.

use core::time::Duration;
use dht_data::config::tls::TlsAddress;
use machine::Address;
use std::net::SocketAddr;
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

/// The settings of replication, which cannot change while the service runs. Replication needs a data directory and
/// [`Durability::Sync`](crate::Durability::Sync).
#[derive(Clone, Debug)]
pub struct Replication {
    /// The key that all nodes of the cluster share.
    pub key: Key,
    /// Random bytes from the operating system, which must be different on every start.
    pub secret: [u8; 32],
    /// The address on which this node accepts links, which are the connections between the nodes of the cluster.
    pub links: SocketAddr,
    /// Whether links and forwarded requests use mutual TLS. The default is `Off`, because the runtime needs certificates for the other modes.
    pub link_tls: LinkTls,
    /// The host name or IP address at which other nodes and clients reach this node. With `None`, the address of `links` is used. If that
    /// address is a wildcard, the node uses the local address of its first link.
    pub host: Option<Box<str>>,
    /// A copy of [`TlsSetup::announced`](crate::TlsSetup::announced), which this node sends to the other members.
    pub(crate) tls_address: TlsAddress,
    /// The `links` addresses of some nodes of the cluster to join. If the list is empty and this node is not in a cluster yet, it creates
    /// one, which admits no other node until the list names one. If the list names this node too and is the same on all listed nodes,
    /// they form a cluster once all of them are running and at most one has keys.
    pub join: Vec<Address>,
    /// Lets a lone node admit others although `join` names no other node. The node then creates a second cluster if it loses its disk
    /// while the others are down. Simulations set this to cover clusters whose first node has no `join`. The default is false.
    pub grows_without_join: bool,
    /// The name of this node's shard, which must not be empty. If the cluster has no shard with this name, a joining node creates the
    /// shard. With `None`, a joining node enters the shard of the node that it contacts through `join`, and a node that creates a cluster
    /// calls its shard `main`.
    pub shard: Option<Box<str>>,
    /// The address on which this node accepts cluster clients.
    pub cluster_client_port: Option<SocketAddr>,
    /// The address on which this node acts only as a Sentinel.
    pub sentinel_port: Option<SocketAddr>,
    /// A follower starts an election when it has received nothing from the leader for between one and two times this duration. All nodes
    /// must use the same value. The default is 250 ms.
    pub election_timeout: Duration,
    /// How many bytes of recent log entries are kept in memory. A node that has fallen further behind gets a snapshot instead of the
    /// entries. The default is 64 MiB.
    pub tail_bytes: usize,
    /// The interval at which the nodes compare checksums of their data, or zero for never. The default is one hour.
    pub check_interval: Duration,
    /// The name under which Sentinel clients find this cluster. All nodes must use the same name. The default is `mymaster`.
    pub sentinel_name: Box<str>,
    /// Glob patterns of the lists that are job queues. When the leader changes, a client might not have received an element that BLPOP or
    /// BRPOP popped for it. If the element came from a job queue, the new leader pushes it back. An element can therefore be delivered
    /// twice. All nodes must use the same patterns. The default is none.
    pub job_queues: Vec<String>,
    /// Logs an event for the operator, such as a change of the leader.
    pub inform: Option<fn(&str)>,
    /// Whether the data directory holds only the keys that were converted from the files of Redis for this start.
    pub has_converted_data: bool,
    /// Replaces the contents of a memory that survives a restart in place, but not the end of the process.
    pub write_restart_memory: Option<fn(&[u8])>,
    /// The contents of that memory at start-up, which are empty in a new process.
    pub restart_memory: Vec<u8>,
}

impl Replication {
    /// Returns the default settings for a node that creates a cluster.
    #[must_use]
    pub fn new(key: Key, secret: [u8; 32], links: SocketAddr) -> Self {
        Self {
            key,
            secret,
            links,
            link_tls: LinkTls::Off,
            host: None,
            tls_address: TlsAddress::default(),
            join: Vec::new(),
            grows_without_join: false,
            shard: None,
            cluster_client_port: None,
            sentinel_port: None,
            election_timeout: Duration::from_millis(250),
            tail_bytes: 64 * 1024 * 1024,
            check_interval: Duration::from_secs(3600),
            sentinel_name: "mymaster".into(),
            job_queues: Vec::new(),
            inform: None,
            has_converted_data: false,
            write_restart_memory: None,
            restart_memory: Vec::new(),
        }
    }
}
