//! Parses a cluster's slot map, and fetches it before a run.

use super::addresses::resolve;
use super::login::Login;
use super::server_query::query_server;
use super::target::STATUS_UNREACHABLE;
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;
use wire::resp::Reply;

pub(crate) const SLOTS: usize = 16_384;
pub(crate) const NODES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterMap {
    pub(super) nodes: Vec<SocketAddr>,
    pub(super) replicas: BTreeSet<SocketAddr>,
    /// The index in `nodes` of each slot's owner.
    pub(super) slot_owners: Vec<u16>,
    /// Some nodes announce a host name instead of an IP address. This map holds the address of each such name. It is kept for the run,
    /// because redirects contain the same names.
    pub(super) names: BTreeMap<String, IpAddr>,
}

impl ClusterMap {
    /// Fetches the map from the first of `seeds` that returns a valid one.
    pub(super) fn discover(
        seeds: &[SocketAddr],
        login: &Login,
        timeout: Duration,
    ) -> Result<Self, ExitError> {
        let mut why = String::new();
        for seed in seeds {
            match query_server(*seed, login, timeout, &[b"CLUSTER", b"SLOTS"], |reply| {
                Self::parse(reply, seed.ip(), timeout)
            }) {
                Ok(Ok(cluster)) => return Ok(cluster),
                Ok(Err(sentence)) => why = format!("{seed}: {sentence}"),
                Err(error) => why = format!("{seed}: {error}"),
            }
        }
        Err(ExitError { status: STATUS_UNREACHABLE, sentence: format!("no cluster found at {why}") })
    }

    /// Parses a reply to CLUSTER SLOTS, and resolves the host names in it. `asked` is the address of the node that sent the reply.
    fn parse(reply: Reply<'_>, asked: IpAddr, timeout: Duration) -> Result<Self, String> {
        let mut names = BTreeMap::new();
        let mut unresolved = BTreeMap::new();
        let ranges = parse_slot_ranges(reply, |host, port| {
            if known_address(host, asked, &names).is_none() && !unresolved.contains_key(host) {
                match resolve((host, port), Some(asked), timeout) {
                    Ok(address) => _ = names.insert(host.to_owned(), address.ip()),
                    Err(why) => _ = unresolved.insert(host.to_owned(), format!("node {host}: {why}")),
                }
            }
            known_address(host, asked, &names)
        })?;
        let mut cluster =
            Self { nodes: Vec::new(), replicas: BTreeSet::new(), slot_owners: vec![u16::MAX; SLOTS], names };
        for SlotRange { slots, owner: node, replicas } in ranges {
            cluster.replicas.extend(replicas);
            let index = match cluster.nodes.iter().position(|known| *known == node) {
                Some(index) => index,
                None if cluster.nodes.len() >= NODES_MAX => {
                    return Err(format!("the cluster has more than {NODES_MAX} nodes"));
                }
                None => {
                    cluster.nodes.push(node);
                    cluster.nodes.len() - 1
                }
            };
            cluster.slot_owners[slots].fill(index as u16);
        }
        match cluster.slot_owners.iter().position(|owner| *owner == u16::MAX) {
            None => Ok(cluster),
            Some(slot) => {
                Err(unresolved.into_values().next().unwrap_or_else(|| format!("no node owns slot {slot}")))
            }
        }
    }
}

/// One entry of the reply to CLUSTER SLOTS.
pub(crate) struct SlotRange {
    pub(crate) slots: RangeInclusive<usize>,
    pub(crate) owner: SocketAddr,
    pub(crate) replicas: Vec<SocketAddr>,
}

/// Returns the IP address for a `host` that appears in a reply from the node `sender`. A host name is looked up in `names`, without a DNS
/// query. A host that is empty or `?` stands for the sender.
pub(crate) fn known_address(host: &str, sender: IpAddr, names: &BTreeMap<String, IpAddr>) -> Option<IpAddr> {
    match host {
        "" | "?" => Some(sender),
        host => host.parse().ok().or_else(|| names.get(host).copied()),
    }
}

/// Parses the reply to CLUSTER SLOTS, which has `[first, last, owner, replica, …]` for each range. If `address_of`
/// returns `None` for a replica, that replica is omitted. If it returns `None` for an owner, the whole range is
/// omitted.
pub(crate) fn parse_slot_ranges(
    reply: Reply<'_>,
    mut address_of: impl FnMut(&str, u16) -> Option<IpAddr>,
) -> Result<Vec<SlotRange>, String> {
    let ranges = match reply {
        Reply::Array(ranges) => ranges,
        Reply::Error(text) => return Err(String::from_utf8_lossy(text).into_owned()),
        _ => return Err("the reply to CLUSTER SLOTS is not an array".to_owned()),
    };
    let mut parsed = Vec::new();
    for range in ranges.iter() {
        let (slots, nodes) = split_range(&range).ok_or("cannot parse a slot range")?;
        let mut nodes =
            nodes.into_iter().map(|(host, port)| Some(SocketAddr::new(address_of(host, port)?, port)));
        if let Some(owner) = nodes.next().flatten() {
            parsed.push(SlotRange { slots, owner, replicas: nodes.flatten().collect() });
        }
    }
    Ok(parsed)
}

type HostAndPort<'a> = (&'a str, u16);

/// Returns the slots and the nodes of a range.
fn split_range<'a>(range: &Reply<'a>) -> Option<(RangeInclusive<usize>, Vec<HostAndPort<'a>>)> {
    let Reply::Array(parts) = range else { return None };
    let mut parts = parts.iter();
    let slot = |reply| match reply {
        Reply::Integer(slot) => usize::try_from(slot).ok().filter(|slot| *slot < SLOTS),
        _ => None,
    };
    let (first, last) = (slot(parts.next()?)?, slot(parts.next()?)?);
    let nodes = parts.map(|node| split_node(&node)).collect::<Option<_>>()?;
    (first <= last).then_some((first..=last, nodes))
}

fn split_node<'a>(node: &Reply<'a>) -> Option<HostAndPort<'a>> {
    let Reply::Array(node) = node else { return None };
    let mut node = node.iter();
    let host = match node.next()? {
        Reply::Null => "",
        Reply::Bulk(host) => core::str::from_utf8(host).ok()?,
        _ => return None,
    };
    let Reply::Integer(port) = node.next()? else { return None };
    Some((host, u16::try_from(port).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::Outcome;
    use wire::resp::{Replies, ReplyLimits};

    fn parsed(bytes: &[u8]) -> Result<ClusterMap, String> {
        let mut replies = Replies::new(ReplyLimits::default());
        let Outcome::Done { value, .. } = replies.next(bytes) else { panic!("expected a complete reply") };
        ClusterMap::parse(value, "127.0.0.9".parse().unwrap(), Duration::from_secs(1))
    }

    #[test]
    fn a_cluster_is_parsed_with_its_nodes_and_slots() {
        let reply = b"*2\r\n*3\r\n:0\r\n:99\r\n*2\r\n$9\r\n127.0.0.1\r\n:7000\r\n*3\r\n:100\r\n:16383\r\n*2\r\n$0\r\n\r\n:7001\r\n";
        let cluster = parsed(reply).unwrap();
        let nodes: Vec<_> = cluster.nodes.iter().map(ToString::to_string).collect();
        assert_eq!(nodes, ["127.0.0.1:7000", "127.0.0.9:7001"]);
        assert_eq!((cluster.slot_owners[99], cluster.slot_owners[100]), (0, 1));
    }

    #[test]
    fn node_host_names_are_resolved() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let node = listener.local_addr().unwrap();
        let reply = format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$9\r\nlocalhost\r\n:{}\r\n", node.port());
        let cluster = parsed(reply.as_bytes()).unwrap();
        assert_eq!(cluster.nodes, [node]);
        assert_eq!(cluster.names["localhost"], cluster.nodes[0].ip());
    }

    #[test]
    fn incomplete_or_invalid_slot_maps_are_refused() {
        assert_eq!(parsed(b"*0\r\n"), Err("no node owns slot 0".to_owned()));
        assert_eq!(
            parsed(b"-ERR cluster support disabled\r\n"),
            Err("ERR cluster support disabled".to_owned())
        );
        assert!(parsed(b"*1\r\n*2\r\n:5\r\n:1\r\n").is_err());
        assert!(parsed(b"*1\r\n*3\r\n:9\r\n:1\r\n*2\r\n$9\r\n127.0.0.1\r\n:7000\r\n").is_err());
        assert!(parsed(b"*1\r\n*3\r\n:0\r\n:99999\r\n*2\r\n$9\r\n127.0.0.1\r\n:7000\r\n").is_err());
    }
}
