//! The forms in which a program can write an address, and the lookup of host names.

use crate::executor::LocalCore;
use crate::executor::net::parse_address;
use machine::Address;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

/// An address such as `"localhost:80"`, `("::1", 80)` or a [`SocketAddr`]. Unlike the trait of `std`, it never blocks to resolve a name.
pub trait ToSocketAddrs {
    /// Returns IP addresses and unresolved names.
    #[doc(hidden)]
    fn to_addresses(&self) -> io::Result<Vec<Address>>;
}

/// Resolves an address. IPv4 addresses come first, and `localhost` is always `127.0.0.1`.
///
/// # Errors
/// Fails if the address is malformed, or if the name is unknown.
pub async fn lookup_host<A: ToSocketAddrs>(host: A) -> io::Result<impl Iterator<Item = SocketAddr> + use<A>> {
    let mut found = Vec::new();
    for address in host.to_addresses()? {
        match address {
            Address::Ip(address) => found.push(address),
            Address::Name(host, port) if &*host == "localhost" => {
                found.push((Ipv4Addr::LOCALHOST, port).into())
            }
            Address::Name(host, port) => {
                found.extend(
                    LocalCore::current().resolve(host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)),
                );
            }
            Address::Unix(_) => {}
        }
    }
    Ok(found.into_iter())
}

/// Tries the addresses in order. Returns the first success, or the last error.
pub(super) async fn try_each<A, T>(
    addresses: impl IntoIterator<Item = A>,
    open: impl AsyncFn(A) -> io::Result<T>,
) -> io::Result<T> {
    let mut last_error = None;
    for address in addresses {
        match open(address).await {
            Ok(opened) => return Ok(opened),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error
        .unwrap_or_else(|| io::Error::new(ErrorKind::InvalidInput, "the list of addresses is empty")))
}

impl ToSocketAddrs for str {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        match parse_address(self) {
            Some(address @ (Address::Ip(_) | Address::Name(..))) => Ok(vec![address]),
            Some(Address::Unix(_)) | None => Err(io::Error::new(
                ErrorKind::InvalidInput,
                format!("invalid address `{self}`: write a host and a port, such as localhost:8080"),
            )),
        }
    }
}

impl ToSocketAddrs for (&str, u16) {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        let (host, port) = *self;
        Ok(vec![
            host.parse()
                .map_or_else(|_| Address::Name(host.into(), port), |ip| SocketAddr::new(ip, port).into()),
        ])
    }
}

impl ToSocketAddrs for String {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        self.as_str().to_addresses()
    }
}

impl ToSocketAddrs for (String, u16) {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        (self.0.as_str(), self.1).to_addresses()
    }
}

impl ToSocketAddrs for [SocketAddr] {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        Ok(self.iter().copied().map(Address::Ip).collect())
    }
}

impl<A: ToSocketAddrs + ?Sized> ToSocketAddrs for &A {
    fn to_addresses(&self) -> io::Result<Vec<Address>> {
        (**self).to_addresses()
    }
}

macro_rules! ip_addresses {
    ($($address:ty),*) => {$(
        impl ToSocketAddrs for $address {
            fn to_addresses(&self) -> io::Result<Vec<Address>> {
                Ok(vec![Address::Ip((*self).into())])
            }
        }
    )*};
}

ip_addresses!(SocketAddr, SocketAddrV4, SocketAddrV6, (IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16));
