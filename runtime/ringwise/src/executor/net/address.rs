//! Parses the addresses that an app writes as text.

use machine::Address;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;

pub(crate) fn listening_address(text: &str) -> io::Result<Address> {
    match parse(text) {
        Some(Address::Name(host, port)) if &*host == "localhost" => {
            Ok(Address::Ip((Ipv4Addr::LOCALHOST, port).into()))
        }
        Some(address @ (Address::Ip(_) | Address::Unix(_))) => Ok(address),
        Some(Address::Name(..)) | None => Err(io::Error::new(
            ErrorKind::InvalidInput,
            format!("cannot listen at `{text}`: write an IP address and a port, such as 127.0.0.1:8080"),
        )),
    }
}

pub(crate) fn parse(text: &str) -> Option<Address> {
    if let Ok(address) = text.parse() {
        return Some(Address::Ip(address));
    }
    match text.split_once(':')? {
        ("", _) => None,
        ("unix", path) => Some(Address::Unix(path.into())),
        (host, port) => Some(Address::Name(host.into(), port.parse().ok()?)),
    }
}
