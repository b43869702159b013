//! Identifies the address and the user name for which failed logins are counted.
//!
//! Failures are counted for each pair of an address and a user name, so a client cannot lock out another machine or another user. Failures
//! for a user name that does not exist are counted too, so that the limit on failed logins does not reveal which users exist. Each core
//! counts the failures of all cores.

use machine::Address;
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;

/// An IPv4 address or IPv6 network, and the hash of a user name. All clients of the Unix socket have the same address, `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoginSource(Option<IpAddr>, [u8; 32]);

impl LoginSource {
    pub(crate) fn new(address: &Address, user: &[u8]) -> Self {
        let ip =
            if let Address::Ip(address) = address { Some(web::login_network(address.ip())) } else { None };
        Self(ip, Sha256::digest(user).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_one_user_in_one_network() {
        let source = |network: u16, host: u16, user: &str| {
            LoginSource::new(
                &Address::Ip(([0x2001, 0xdb8, 0, network, 0, 0, 0, host], 1).into()),
                user.as_bytes(),
            )
        };
        assert_eq!(source(1, 1, "ann"), source(1, 2, "ann"));
        assert_ne!(source(1, 1, "ann"), source(2, 1, "ann"));
        assert_ne!(source(1, 1, "ann"), source(1, 1, "bob"));
    }
}
