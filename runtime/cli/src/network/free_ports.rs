//! Finds free ports for nodes that must get the same ports again after a restart.
//!
//! The ports are chosen below the ephemeral range, because the kernel could give an ephemeral port to any outgoing connection while the
//! node is down.

use crate::options::{self, ip_list::IpList};
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};
use std::ops::Range;

/// The range in which ports are chosen. The ephemeral ports of Linux begin at 32,768 by default.
pub const LASTING: Range<u16> = 10_240..30_240;

/// Returns the ports of `range` that are free at the moment, beginning with a random one.
pub fn find(listen: IpAddr, range: Range<u16>) -> impl Iterator<Item = u16> {
    find_on_all(IpList::new([listen]), range)
}

/// Like [`find`], for ports that are free on several addresses.
pub fn find_on_all(addresses: IpList, range: Range<u16>) -> impl Iterator<Item = u16> {
    // If another address is missing, binding the port later reports that address.
    let is_in_use =
        |ip, port| TcpListener::bind((ip, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let listen = addresses.main();
    let seed = options::random().map_or(std::process::id() as u16, u16::from_ne_bytes);
    let first = range.start + seed % (range.end - range.start);
    (first..range.end)
        .chain(range.start..first)
        .filter(move |port| TcpListener::bind((listen, *port)).is_ok())
        .filter(move |port| !addresses.others().iter().any(|ip| is_in_use(*ip, *port)))
}
