//! Remembers the last addresses of the host names that a process depends on, so that it can still dial them while DNS is down.
//!
//! Only the names of other nodes, and the names that the service has passed to `Context::resolve`, are remembered. Any other name, such as
//! that of a webhook, is unreachable as soon as it no longer resolves. All cores share the table, because a core may dial a name for the
//! first time during the outage.

use crate::timers::clock;
use machine::Instant;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a dial waits for the resolver before it uses the last addresses. A resolver gives up only after many seconds.
const PATIENCE: Duration = Duration::from_millis(200);
/// Beyond this number, each new name replaces another one.
const HOSTS_MAX: usize = 4096;

#[derive(Default)]
struct Host {
    addresses: Vec<SocketAddr>,
    /// The start of the first lookup since the resolver last returned.
    unanswered_since: Option<Instant>,
}

fn hosts() -> MutexGuard<'static, BTreeMap<Box<str>, Host>> {
    static HOSTS: Mutex<BTreeMap<Box<str>, Host>> = Mutex::new(BTreeMap::new());
    HOSTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the results of all further lookups of `name`.
pub(super) fn remember(name: &str) {
    let mut hosts = hosts();
    if !hosts.contains_key(name) {
        if hosts.len() == HOSTS_MAX {
            hosts.pop_first();
        }
        hosts.insert(name.into(), Host::default());
    }
}

/// Returns the last addresses of `name`, and the time from which a dial should use them instead of waiting for the resolver.
pub(super) fn fallback(name: &str, port: u16, now: Instant) -> Option<(Vec<SocketAddr>, Instant)> {
    let hosts = hosts();
    let host = hosts.get(name).filter(|host| !host.addresses.is_empty())?;
    let mut addresses = host.addresses.clone();
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Some((addresses, host.unanswered_since.unwrap_or(now) + PATIENCE))
}

/// Calls the resolver, and blocks until it returns.
pub(super) fn look_up(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Some(host) = hosts().get_mut(name) {
        host.unanswered_since.get_or_insert_with(clock::instant);
    }
    let found = (name, port).to_socket_addrs().map(Vec::from_iter);
    if let Some(host) = hosts().get_mut(name) {
        host.unanswered_since = None;
        if let Ok(addresses) = &found {
            host.addresses.clone_from(addresses);
        }
    }
    found
}
