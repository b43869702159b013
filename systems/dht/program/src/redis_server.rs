//! How the program differs when it is called as redis-server or valkey-server. `cli::options` reads that command line.

use super::loading::REDIS_VERSION;
use cli::options::Common;
use cli::options::ip_list::{self, IpList};
use cli::options::is_redis_server;
use cli::process::logs::{self, Level};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Answers `redis-server --version` and exits. Scripts search the line for `v=`.
pub(super) fn answer_version() {
    let mut words = std::env::args_os();
    if words.next().is_some_and(|program| is_redis_server(&program))
        && words.next().is_some_and(|word| word == "-v" || word == "--version")
    {
        let own = env!("RINGWISE_VERSION");
        logs::print(&format!("Redis server v={REDIS_VERSION} bits={} (Ringwise dht {own})\n", usize::BITS));
        std::process::exit(0);
    }
}

/// Prints the line with which Redis reports that it has loaded its data. Testcontainers and many scripts wait for it.
pub(super) fn announce_ready(has_tcp: bool) {
    let line = format!("* Ready to accept connections {}", if has_tcp { "tcp" } else { "unix" });
    logs::print(&format!("{line}\n"));
    logs::log_printed(&line);
}

/// Applies `protected-mode` to a server without a password. Redis then serves only local clients, even if it binds all interfaces.
/// `refuses_public` is true if the server is open only to [nearby](super::nearby) clients.
pub(super) fn protect(common: &mut Common, refuses_public: bool) {
    let is_open = common.insecure_open && !common.main_address().is_loopback();
    let warning = if is_open && refuses_public {
        "clients in private networks can use the server without a password, and others are refused: set one with --requirepass"
    } else if is_open {
        "everybody who can reach the server can use it without a password: set one with --requirepass"
    } else if common.addresses().iter().any(|ip| ip.is_unspecified()) {
        let local = IpList::new(common.addresses().iter().filter_map(without_wildcard));
        common.set_addresses(local.iter());
        "in protected mode, the server listens only on the loopback interface: set --requirepass or --protected-mode no"
    } else {
        return;
    };
    logs::say(Level::Warn, warning);
}

/// Replaces a wildcard with the loopback address. A container without IPv6 can bind `::`, but has no `::1`.
fn without_wildcard(ip: IpAddr) -> Option<IpAddr> {
    if !ip.is_unspecified() {
        return Some(ip);
    }
    let loopback = if ip.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    ip_list::is_available(loopback).then_some(loopback)
}
