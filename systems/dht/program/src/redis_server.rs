//! How the program differs when it is called as redis-server or valkey-server. `cli::options` reads that command line.

use super::loading::REDIS_VERSION;
use cli::options::{Common, is_redis_server};
use cli::process::logs::{self, Level};
use std::net::{Ipv4Addr, Ipv6Addr};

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

/// Applies `protected-mode` to a server without a password. Redis then serves only local clients, even if it binds all interfaces.
pub(super) fn protect(common: &mut Common) {
    let warning = if common.insecure_open && !common.listen.is_loopback() {
        "everybody who can reach the server can use it without a password: set one with --requirepass"
    } else if common.listen.is_unspecified() {
        common.listen =
            if common.listen.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        "in protected mode, the server listens only on the loopback interface: set --requirepass or --protected-mode no"
    } else {
        return;
    };
    logs::say(Level::Warn, warning);
}
