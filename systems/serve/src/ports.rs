//! Ports, and who may use them: every program binds its ports here, so that one rule holds for whichever option named
//! the address. What others can reach is guarded, or somebody has said that it need not be.

use crate::logs::{self, Level};
use crate::options::Common;
use reactor::{ExitError, ListenAddresses};
use std::net::{IpAddr, SocketAddr};

/// What a port asks of those who connect, before it does anything for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A token of `--auth-file`; none was named when that is false.
    Token(bool),
    /// A proof that they know the cluster's key; `--key-file` named none when that is false.
    Key(bool),
}

impl Guard {
    const fn stands(self) -> bool {
        match self {
            Self::Token(stands) | Self::Key(stands) => stands,
        }
    }

    /// The option that names it, and what strangers could do without it.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Token(_) => ("--auth-file", "connect without authentication"),
            Self::Key(_) => ("--key-file", "pass for a node of the cluster"),
        }
    }
}

/// The ports of a program.
#[derive(Clone, Debug)]
pub struct Ports {
    addresses: ListenAddresses,
    /// Somebody said `--insecure-open`.
    is_open: bool,
}

impl Ports {
    /// None yet.
    #[must_use]
    pub fn new(common: &Common) -> Self {
        Self::with(common, ListenAddresses::default())
    }

    /// None yet but what the program before this one left.
    #[must_use]
    pub fn with(common: &Common, addresses: ListenAddresses) -> Self {
        Self { addresses, is_open: common.insecure_open }
    }

    /// Those of a process whose parent was asked for them, and has looked at who may reach them.
    #[must_use]
    pub fn of_child() -> Self {
        Self { addresses: ListenAddresses::default(), is_open: true }
    }

    /// Refuses an address that strangers can reach where nobody said that they may, and nothing guards what is there.
    /// `option` is what named it.
    ///
    /// # Errors
    /// Status 2, with what to add.
    pub fn check(&self, option: &str, ip: IpAddr, guard: Guard) -> Result<(), ExitError> {
        if is_loopback(ip) || self.is_open || guard.stands() {
            return Ok(());
        }
        let (guard, harm) = guard.words();
        Err(ExitError::misuse(format!(
            "{option} {ip} would let everybody who can reach it {harm}; \
             say who may with {guard}, or if everybody may, add --insecure-open"
        )))
    }

    /// Takes a port; 0 takes a free one. Gives the address with its port.
    ///
    /// # Errors
    /// As [`check`](Self::check), or status 4 when it cannot be had.
    #[expect(clippy::disallowed_methods, reason = "this is the place that looks at the guard")]
    pub fn bind(
        &self,
        option: &str,
        name: &str,
        at: SocketAddr,
        guard: Guard,
    ) -> Result<SocketAddr, ExitError> {
        self.check(option, at.ip(), guard)?;
        let at = self.addresses.reserve(at)?;
        let guard = if guard.stands() { guard.words().0 } else { "none" };
        logs::say(Level::Debug, &format!("port {name} at {at} by {option}, guard: {guard}"));
        Ok(at)
    }

    /// A port of that name for each of `count` cores, from `base` on; 0 takes free ones.
    ///
    /// # Errors
    /// As [`bind`](Self::bind), or status 2 when there are not so many.
    pub fn bind_each(
        &self,
        name: &str,
        listen: IpAddr,
        base: u16,
        count: usize,
        guard: Guard,
    ) -> Result<Vec<SocketAddr>, ExitError> {
        let port =
            |core: usize| if base == 0 { Some(0) } else { u16::try_from(usize::from(base) + core).ok() };
        let none = || ExitError::misuse(format!("--core-port {base} leaves no ports for {count} cores"));
        let bind =
            |core: usize| self.bind("--listen", name, (listen, port(core).ok_or_else(none)?).into(), guard);
        (0..count).map(bind).collect()
    }

    /// What the reactor listens at.
    #[must_use]
    pub fn into_addresses(self) -> ListenAddresses {
        self.addresses
    }
}

/// Whether only this machine reaches it, also where it is an IPv4 address written as IPv6.
fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// `127.0.0.1:7000-7001` for ports in a row, `127.0.0.1:7000,7003` for others.
#[must_use]
pub fn listed(at: &[SocketAddr]) -> String {
    let [first, rest @ ..] = at else { return String::new() };
    let in_a_row = at.windows(2).all(|pair| u32::from(pair[0].port()) + 1 == u32::from(pair[1].port()));
    match rest {
        [] => first.to_string(),
        [.., last] if in_a_row => format!("{first}-{}", last.port()),
        _ => rest.iter().fold(first.to_string(), |text, next| format!("{text},{}", next.port())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_told_as_a_range_or_a_list() {
        #[track_caller]
        fn check(ports: &[u16], expected: &str) {
            let at: Vec<SocketAddr> = ports.iter().map(|port| ([127, 0, 0, 1], *port).into()).collect();
            assert_eq!(listed(&at), expected);
        }
        check(&[7000], "127.0.0.1:7000");
        check(&[7000, 7001, 7002], "127.0.0.1:7000-7002");
        check(&[7000, 7003], "127.0.0.1:7000,7003");
        check(&[7001, 7000], "127.0.0.1:7001,7000");
    }

    #[test]
    fn an_address_for_strangers_has_a_guard_or_was_asked_for() {
        let check = |is_open: bool, ip: &str, guard: Guard| {
            let ports = Ports { addresses: ListenAddresses::default(), is_open };
            ports.check("--here", ip.parse().expect("an address"), guard)
        };
        for own in ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1"] {
            assert!(check(false, own, Guard::Token(false)).is_ok(), "{own}");
        }
        for reached in ["0.0.0.0", "::", "10.0.0.1", "::ffff:10.0.0.1"] {
            for (without, with) in
                [(Guard::Token(false), Guard::Token(true)), (Guard::Key(false), Guard::Key(true))]
            {
                let refused = check(false, reached, without).expect_err(reached);
                let names_both =
                    refused.sentence.contains("--here") && refused.sentence.contains(without.words().0);
                assert!(refused.status == 2 && names_both, "{refused}");
                assert!(
                    check(true, reached, without).is_ok() && check(false, reached, with).is_ok(),
                    "{reached}"
                );
            }
        }
    }
}
