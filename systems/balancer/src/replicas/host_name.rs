//! Decides which addresses still belong to a host name. Another service may take over any address that the name has lost.
//!
//! DNS servers may omit an address briefly, and some return only a subset each time. An address is therefore dropped only after several
//! answers without it, unless there is a sign that it has changed hands.
//!
//! A resolver that fails reveals nothing about a name, so the addresses stay. Names without a dot are an exception. Docker forwards the name
//! of a stopped service to the machine's resolver, and systemd-resolved answers such a name with a failure instead of a denial.

use crate::control::REPLICAS_MAX;
use machine::{Instant, LookupError, LookupFailure};
use std::net::IpAddr;
use std::time::Duration;

/// An address is dropped when this many consecutive answers omit it.
const MISSED_MAX: u32 = 3;

/// A name without a dot keeps its addresses for this long while lookups fail.
const SHORT_NAME_OUTAGE_MAX: Duration = Duration::from_secs(300);

/// Returns the usable addresses from a lookup, which are none if the name does not exist. Returns `None` if the resolver has failed.
pub(super) fn answer_of(found: &Result<Vec<IpAddr>, LookupError>) -> Option<Vec<IpAddr>> {
    match found {
        Ok(all) => {
            // IPv4 and IPv6 addresses are assumed to belong to the same servers, like 127.0.0.1 and ::1.
            let has_ipv4 = all.iter().any(IpAddr::is_ipv4);
            Some(all.iter().copied().filter(|ip| ip.is_ipv4() == has_ipv4).take(REPLICAS_MAX).collect())
        }
        Err(why) => (why.kind == LookupFailure::Denial).then(Vec::new),
    }
}

#[derive(Debug)]
struct KnownAddress {
    ip: IpAddr,
    /// The number of consecutive answers that have omitted the address.
    missed: u32,
    /// Whether another name has gained the address since this name last had it.
    is_contested: bool,
}

impl KnownAddress {
    fn new(ip: IpAddr) -> Self {
        Self { ip, missed: 0, is_contested: false }
    }
}

#[derive(Debug)]
pub(super) struct HostName {
    pub(super) text: Box<str>,
    known: Vec<KnownAddress>,
    /// The end of the first lookup that has failed since the resolver last answered.
    pub(super) failing_since: Option<Instant>,
}

impl HostName {
    pub(super) fn new(text: &str, known: Vec<IpAddr>) -> Self {
        Self {
            text: text.into(),
            known: known.into_iter().map(KnownAddress::new).collect(),
            failing_since: None,
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.known.iter().map(|address| address.ip)
    }

    /// Records that the name `other` has new addresses. Returns whether this name has any of them.
    pub(super) fn contest(&mut self, other: &str, new: &[IpAddr]) -> bool {
        let mut is_shared = false;
        for address in self.known.iter_mut().filter(|each| *self.text != *other && new.contains(&each.ip)) {
            address.is_contested = true;
            is_shared = true;
        }
        is_shared
    }

    /// Records the result of [`answer_of`]. `interrupted` has the addresses whose servers are away or have just returned.
    /// Returns the new addresses and the dropped addresses.
    pub(super) fn update(
        &mut self,
        answer: Option<&[IpAddr]>,
        interrupted: &[IpAddr],
        now: Instant,
    ) -> (Vec<IpAddr>, Vec<IpAddr>) {
        self.failing_since = answer.is_none().then(|| self.failing_since.unwrap_or(now));
        let is_long_outage =
            self.failing_since.is_some_and(|since| now.since(since) >= SHORT_NAME_OUTAGE_MAX);
        let may_be_gone = answer.is_some() || !self.text.contains('.');
        let found = answer.unwrap_or_default();
        let is_lost = |address: &mut KnownAddress| {
            if found.contains(&address.ip) {
                *address = KnownAddress::new(address.ip);
                return false;
            }
            address.missed += u32::from(answer.is_some());
            address.missed >= MISSED_MAX
                || address.is_contested
                || (may_be_gone && (is_long_outage || interrupted.contains(&address.ip)))
        };
        let dropped = self.known.extract_if(.., is_lost).map(|address| address.ip).collect();
        let new: Vec<IpAddr> =
            found.iter().copied().filter(|ip| self.addresses().all(|known| known != *ip)).collect();
        self.known.extend(new.iter().copied().map(KnownAddress::new));
        (new, dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of lookups, one a minute, after which a name loses its address.
    fn lookups_until_dropped(text: &str, failure: LookupFailure, sign: &str) -> Option<u32> {
        let addresses = [IpAddr::from([10, 0, 0, 1])];
        let mut name = HostName::new(text, addresses.to_vec());
        name.contest(if sign == "contested" { "admin" } else { text }, &addresses);
        let interrupted = if sign == "interrupted" { &addresses[..] } else { &[] };
        let answer = answer_of(&Err(LookupError::new(failure, "failed")));
        (1..100).find(|count| {
            let now = Instant::ZERO + Duration::from_secs(60) * *count;
            name.update(answer.as_deref(), interrupted, now).1 == addresses
        })
    }

    #[test]
    fn an_address_outlasts_a_failing_resolver_but_not_its_name() {
        for (name, failure, expected) in [
            ("web.example", LookupFailure::Denial, [Some(3), Some(1), Some(1)]),
            ("web.example", LookupFailure::Outage, [None, None, Some(1)]),
            ("web", LookupFailure::Outage, [Some(6), Some(1), Some(1)]),
        ] {
            let counts =
                ["", "interrupted", "contested"].map(|sign| lookups_until_dropped(name, failure, sign));
            assert_eq!(counts, expected, "{name}: {failure:?}");
        }
    }
}
