//! Chooses the server to which one client sends its transactions. After each failure, the client moves to the next address. With
//! `--sentinel`, the addresses are those of Sentinels, and the client asks the Sentinel for the address of the master.

use crate::plan::{AppendPlan, BlockingConnection, Login};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use wire::resp::Reply;

/// The idle connections, by address. A connection stays open until it fails. During an outage, a client retries hundreds of times per
/// second, and it would run out of local ports if it reconnected each time.
type Pool = BTreeMap<SocketAddr, BlockingConnection>;

pub(super) struct Failover<'a> {
    plan: &'a AppendPlan,
    /// A counter that selects the address to try next. It is used as an index modulo the number of addresses.
    next: usize,
    current: Option<(SocketAddr, BlockingConnection)>,
    idle_servers: Pool,
    idle_sentinels: Pool,
}

impl<'a> Failover<'a> {
    pub(super) fn new(plan: &'a AppendPlan, first: usize) -> Self {
        Self { plan, next: first, current: None, idle_servers: Pool::new(), idle_sentinels: Pool::new() }
    }

    /// Returns the current connection. If there is none, this makes one attempt to connect to the next address.
    pub(super) fn connection(&mut self) -> io::Result<&mut BlockingConnection> {
        let current = match self.current.take() {
            Some(current) => current,
            None => self.connect_to_next()?,
        };
        Ok(&mut self.current.insert(current).1)
    }

    /// Stops using the current server, but keeps its connection for a later attempt.
    pub(super) fn leave(&mut self) {
        self.idle_servers.extend(self.current.take());
    }

    /// Stops using the current server, and closes its connection.
    pub(super) fn disconnect(&mut self) {
        self.current = None;
    }

    fn connect_to_next(&mut self) -> io::Result<(SocketAddr, BlockingConnection)> {
        let plan = self.plan;
        let address = plan.addresses[self.next % plan.addresses.len()];
        self.next += 1;
        let open = |pool: &mut Pool, address, login: &Login| {
            pool.remove(&address)
                .map_or_else(|| BlockingConnection::open(address, login, plan.args.timeout), Ok)
        };
        let Some(name) = &plan.args.sentinel else {
            return Ok((address, open(&mut self.idle_servers, address, &plan.login)?));
        };
        let mut sentinel = open(&mut self.idle_sentinels, address, &plan.sentinel_login)?;
        let master =
            sentinel.query(&[b"SENTINEL", b"get-master-addr-by-name", name.as_bytes()], master_address)?;
        self.idle_sentinels.insert(address, sentinel);
        let master = master?;
        let mut server = open(&mut self.idle_servers, master, &plan.login)?;
        // A Sentinel may return the address of a former master that has become a replica. That server would answer reads with stale data.
        if !server.query(&[b"ROLE"], is_master)? {
            self.idle_servers.insert(master, server);
            return Err(io::Error::other(format!(
                "the Sentinel names {master}, which does not reply to ROLE as a master"
            )));
        }
        Ok((master, server))
    }
}

fn master_address(reply: Reply<'_>) -> io::Result<SocketAddr> {
    let parse = || {
        let Reply::Array(parts) = reply else { return None };
        let [Reply::Bulk(host), Reply::Bulk(port)] = parts.iter().collect::<Vec<_>>()[..] else {
            return None;
        };
        let port: u16 = str::from_utf8(port).ok()?.parse().ok()?;
        (str::from_utf8(host).ok()?, port).to_socket_addrs().ok()?.next()
    };
    match reply {
        Reply::Error(why) => Err(io::Error::other(String::from_utf8_lossy(why))),
        _ => {
            parse().ok_or_else(|| io::Error::other("the Sentinel has no address for a master with this name"))
        }
    }
}

fn is_master(role: Reply<'_>) -> bool {
    matches!(role, Reply::Array(parts) if parts.iter().next() == Some(Reply::Bulk(b"master")))
}
