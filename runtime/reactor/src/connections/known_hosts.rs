//! Remembers the last addresses of the host names that a process depends on, so that it can still dial them while DNS is down.
//!
//! Only the names of other nodes, and the names that the service has passed to `Context::resolve`, are remembered. Any other name, such as
//! that of a webhook, is unreachable as soon as it no longer resolves. All cores share the table, because a core may dial a name for the
//! first time during the outage.

use super::resolver;
use crate::timers::clock;
use machine::{Instant, LookupError, LookupFailure};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a dial waits for the resolver before it uses the last addresses. A resolver gives up only after many seconds.
const PATIENCE: Duration = Duration::from_millis(200);
/// A name that the resolver has denied for this long loses its addresses, because another server may take them over.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// Beyond this number, each new name replaces another one.
const HOSTS_MAX: usize = 4096;

#[derive(Default)]
struct Host {
    addresses: Vec<SocketAddr>,
    /// The start of the first lookup since the resolver last returned.
    unanswered_since: Option<Instant>,
    /// The first denial of the name since it was last resolved.
    absent_since: Option<Instant>,
}

impl Host {
    fn on_answer(&mut self, found: &Result<Vec<SocketAddr>, LookupError>, now: Instant) {
        self.unanswered_since = None;
        if let Ok(addresses) = found {
            self.addresses.clone_from(addresses);
            self.absent_since = None;
        } else if found.as_ref().is_err_and(|error| error.kind == LookupFailure::Denial)
            && now.since(*self.absent_since.get_or_insert(now)) >= ABSENCE_MAX
        {
            self.addresses.clear();
        }
    }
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
pub(super) fn look_up(name: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    if let Some(host) = hosts().get_mut(name) {
        host.unanswered_since.get_or_insert_with(clock::instant);
    }
    let found = resolver::resolve(name, port);
    if let Some(host) = hosts().get_mut(name) {
        host.on_answer(&found, clock::instant());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_outlast_a_failing_resolver_but_not_their_name() {
        for (kind, expected) in [(LookupFailure::Outage, [1, 1]), (LookupFailure::Denial, [1, 0])] {
            let mut host = Host::default();
            host.on_answer(&Ok(vec![([127, 0, 0, 1], 1).into()]), Instant::ZERO);
            let counts = [1, 2].map(|periods| {
                host.on_answer(&Err(LookupError::new(kind, "failed")), Instant::ZERO + ABSENCE_MAX * periods);
                host.addresses.len()
            });
            assert_eq!(counts, expected, "{kind:?}");
        }
    }
}
