//! Reserves one port on several IP addresses. The service listens at the first address of such a group, and receives the connections of
//! all. Each address has its own reservation, so a hot upgrade passes the addresses one by one, and the new process may group them anew.

use super::addresses::ListenAddresses;
use super::socket::overlap;
use crate::lifecycle::fatal::ExitError;
use std::net::{IpAddr, SocketAddr};

/// How many ports are tried for port 0. The kernel picks a port that is free on the first address, but it may be in use on another.
const ATTEMPTS_MAX: usize = 8;

impl ListenAddresses {
    /// Like [`reserve`](Self::reserve), but also reserves the same port on `others`, which follow the policy of the returned address.
    /// The addresses must not overlap. After an error, none of them has been reserved. If the process may not bind a port below 1024, the
    /// error has `advice` instead of the advice to choose a higher port.
    #[doc(hidden)]
    pub fn reserve_group(
        &self,
        at: SocketAddr,
        others: &[IpAddr],
        advice: Option<&str>,
    ) -> Result<SocketAddr, ExitError> {
        if at.port() != 0 {
            return self.try_group(at, at.port(), others, advice);
        }
        let first = self.try_group(at, self.next_inherited_port().unwrap_or(0), others, advice);
        (1..ATTEMPTS_MAX).fold(first, |result, _| result.or_else(|_| self.try_group(at, 0, others, advice)))
    }

    fn try_group(
        &self,
        asked: SocketAddr,
        port: u16,
        others: &[IpAddr],
        advice: Option<&str>,
    ) -> Result<SocketAddr, ExitError> {
        let mut first = asked;
        first.set_port(port);
        if self.is_group(first, others) {
            return Ok(first);
        }
        let first = self.reserve_unused(first, advice)?;
        let mut found = Vec::new();
        for ip in others {
            let other = self.reserve_unused(SocketAddr::new(*ip, first.port()), advice);
            found.push(
                other.inspect_err(|_| self.reserved().retain(|at, _| *at != first && !found.contains(at)))?,
            );
        }
        let mut reserved = self.reserved();
        let address = reserved.get_mut(&first).expect("the address was reserved above");
        address.asked = asked;
        address.others = found;
        Ok(first)
    }

    /// Returns whether exactly this group has already been reserved.
    fn is_group(&self, first: SocketAddr, others: &[IpAddr]) -> bool {
        let reserved = self.reserved();
        reserved
            .get(&first)
            .is_some_and(|address| address.others.iter().map(SocketAddr::ip).eq(others.iter().copied()))
            && !reserved.values().any(|address| address.others.contains(&first))
    }

    fn reserve_unused(&self, at: SocketAddr, advice: Option<&str>) -> Result<SocketAddr, ExitError> {
        if self.reserved().keys().any(|own| overlap(*own, at)) {
            return Err(ExitError::taken(format!(
                "cannot listen on {at}: the port has two uses; change one of them"
            )));
        }
        self.reserve_patiently(at).map_err(|error| error.with_low_port_advice(at, advice).into())
    }

    /// Returns the next port that the previous process got for port 0. It is kept even if the addresses have changed.
    fn next_inherited_port(&self) -> Option<u16> {
        let used = self.ports();
        let inherited = self.inherited();
        let picked = inherited.iter().filter(|address| address.asked.port() == 0);
        picked.map(|address| address.found.port()).find(|port| !used.contains(port))
    }

    fn ports(&self) -> Vec<u16> {
        self.reserved().keys().map(SocketAddr::port).collect()
    }

    /// Replaces port 0 by a port that the core got for port 0 on another IP address, if that port is free. `earlier` has the addresses at
    /// which the core listens.
    pub(super) fn with_earlier_port(
        &self,
        at: SocketAddr,
        earlier: impl Iterator<Item = SocketAddr>,
    ) -> SocketAddr {
        if at.port() != 0 || self.inherited().iter().any(|address| address.asked == at) {
            return at;
        }
        let was_picked = |own: &SocketAddr| self.reserved().get(own).is_some_and(|own| own.asked.port() == 0);
        let reserve = |own: SocketAddr| self.reserve_unused(SocketAddr::new(at.ip(), own.port()), None).ok();
        earlier.filter(|own| own.ip() != at.ip()).filter(was_picked).find_map(reserve).unwrap_or(at)
    }

    /// Closes the inherited sockets of addresses that have been removed from a port. Their clients would otherwise wait forever. Other
    /// ports stay open, because a service may start to listen later.
    pub(crate) fn close_removed(&self) {
        let used = self.ports();
        self.inherited().retain(|address| !used.contains(&address.found.port()));
    }
}
