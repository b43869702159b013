//! The client details that CLIENT LIST shows, and the filters of CLIENT LIST and CLIENT KILL.

use dht_data::acl::user::{PasswordHash, User};
use dht_data::commands::row::Command;
use dht_data::commands::server_command::{ClientFilter, SyncOptions};
use machine::{Address, Instant};
use std::net::SocketAddr;
use std::sync::Arc;

/// Rarely used information about a client.
#[derive(Debug)]
pub(crate) struct ClientInfo {
    /// The ID is unique on this node until the node restarts.
    pub(crate) id: u64,
    pub(crate) address: Address,
    /// The address of the listener.
    pub(crate) listener: Option<SocketAddr>,
    pub(crate) user: Arc<User>,
    /// The hash of the password with which the client has logged in. A follower uses the hash to log the client in on the leader.
    pub(crate) password: PasswordHash,
    /// The name from CLIENT SETNAME. The library's name and version come from CLIENT SETINFO.
    pub(crate) name: Box<[u8]>,
    pub(crate) library: Box<[u8]>,
    pub(crate) library_version: Box<[u8]>,
    pub(crate) connected_at: Instant,
    pub(crate) is_tls: bool,
    pub(crate) purpose: Purpose,
    /// The session must stay on its core, because a CLIENT TRACKING REDIRECT or a pending job may refer to its connection.
    pub(crate) is_pinned: bool,
    pub(crate) sync_options: SyncOptions,
    /// The session belongs on core 0, which serves the replicas.
    pub(crate) has_sent_psync: bool,
    pub(crate) is_replica: bool,
}

/// Whether a client uses a replicated node as a Sentinel or as a data server. The node acts as both.
///
/// StackExchange.Redis sends SENTINEL and INFO on both kinds of connection, and requires INFO to report the matching `redis_mode`. The two
/// kinds can be told apart by the order of the commands: only on a data connection does the library send CLIENT or CONFIG before SENTINEL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    #[default]
    Unknown,
    Data,
    Sentinel,
    /// The client is itself a Sentinel of Redis, as one of its transactions has shown.
    Supervision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Login {
    /// The client has to authenticate before it can do anything else.
    Required,
    /// Each request must be checked against the rules of the user.
    Restricted,
    Unrestricted,
}

impl Login {
    pub(super) fn of(user: &User) -> Self {
        if user.is_restricted() { Self::Restricted } else { Self::Unrestricted }
    }
}

impl ClientInfo {
    pub(super) fn new(
        id: u64,
        address: Address,
        listener: Option<SocketAddr>,
        user: Arc<User>,
        is_tls: bool,
        now: Instant,
    ) -> Self {
        Self {
            id,
            address,
            listener,
            user,
            password: PasswordHash::default(),
            name: Box::default(),
            library: Box::default(),
            library_version: Box::default(),
            connected_at: now,
            is_tls,
            purpose: Purpose::Unknown,
            is_pinned: false,
            sync_options: SyncOptions::default(),
            has_sent_psync: false,
            is_replica: false,
        }
    }

    /// Infers the purpose of the connection from a command about the connection or the server.
    pub(crate) fn note_command(&mut self, command: &Command) {
        if self.purpose == Purpose::Unknown {
            self.purpose = match command.name.split_once('|') {
                Some(("client" | "config", _)) => Purpose::Data,
                Some(("sentinel", _)) => Purpose::Sentinel,
                _ => Purpose::Unknown,
            };
        }
    }

    /// Whether the client is a Sentinel of Redis. A Sentinel names its connection for commands `sentinel-ID-cmd`.
    pub(crate) fn is_redis_sentinel(&self) -> bool {
        self.purpose == Purpose::Supervision
            || (self.name.starts_with(b"sentinel-") && self.name.ends_with(b"-cmd"))
    }

    /// Returns the address of the listener, or an empty string if it has none.
    pub(super) fn listener_text(&self) -> String {
        self.listener.map_or_else(String::new, |at| at.to_string())
    }

    /// Applies the option MAXAGE of CLIENT KILL.
    pub(crate) fn is_old_enough(&self, filter: &ClientFilter, now: Instant) -> bool {
        now.since(self.connected_at).as_secs() >= filter.age_min_s
    }

    /// Whether the filter selects this client. The caller must handle SKIPME, which excludes the client that sent the command.
    pub(crate) fn matches(&self, filter: &ClientFilter) -> bool {
        filter.except != Some(self.id)
            && filter.ids.as_ref().is_none_or(|ids| ids.contains(&self.id))
            && filter.address.as_ref().is_none_or(|wanted| *wanted == self.address.to_string())
            && filter.listener.as_ref().is_none_or(|wanted| *wanted == self.listener_text())
            && filter.user.as_ref().is_none_or(|user| **user == *self.user.name)
    }
}
