//! How requests are spread over replicas.

use crate::balancing::key_owners::Algorithm;

/// The choice of a replica for a request, and the limits on each replica's load.
#[derive(Clone, Debug)]
pub struct BalancingConfig {
    /// The source of a request's key.
    pub key: KeyFrom,
    /// The algorithm that assigns keys to replicas.
    pub algorithm: Algorithm,
    /// A replica's maximum load, in thousandths of the mean load. For example, 1250 allows 1.25 times the mean. The
    /// value 0 disables the bound.
    pub load_factor: u32,
    /// The limit on requests in flight to one replica, over all cores.
    pub replica_max: u32,
    /// The number of stalled uploads and downloads of each replica, over all cores, that do not count towards `replica_max`.
    /// With 0, that limit is strict, and open streams count too.
    pub stalled_max: u32,
}

impl Default for BalancingConfig {
    fn default() -> Self {
        Self {
            key: KeyFrom::default(),
            algorithm: Algorithm::default(),
            load_factor: 1250,
            replica_max: 256,
            stalled_max: 0,
        }
    }
}

/// The source of a request's key. Requests with the same key go to the same replica.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum KeyFrom {
    /// A random number for each request.
    #[default]
    RequestId,
    /// The path without its query.
    Path,
    /// The value of a header. A request without that header gets a random key.
    Header(Box<str>),
    /// The client's address.
    ClientIp,
}

impl KeyFrom {
    /// Whether the key identifies a client. A client's session might exist on only one replica.
    #[must_use]
    pub const fn identifies_client(&self) -> bool {
        matches!(self, Self::Header(_) | Self::ClientIp)
    }
}
