//! Runs `dht serve` as one of several static nodes, which are listed in the `--nodes` file. Finds this node in the list, and checks the
//! options against the node's entry.
//!
//! Other nodes rely on the listed address and, with `ring` placement, on the listed number of cores. A command line
//! that contradicts the list is therefore refused.

use crate::nodes_file::{self, FRAME_PORT, PLACEMENTS};
use clap::Args;
use cli::options::values::one_of;
use dht::TlsAddress;
use dht::nodes::{Md5Share, Node, Rule};
use machine::NodeId;
use reactor::ExitError;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::ops::Range;
use std::path::PathBuf;

/// Options for running as one of several static nodes.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Run as one of the nodes in this file: {"0": {"ip": "127.0.0.1", "port": 5050}, ...}. A node may also have the fields "resp" (its
    /// RESP port), "cores" (its number of cores, default 1), "tls" (its --tls-port) and "hostname" (the name in its certificate)
    #[arg(long, env = "RINGWISE_NODES", value_name = "FILE.json")]
    pub(super) nodes: Option<PathBuf>,
    /// This node's ID in --nodes. By default, the server uses the entry with its --listen address. If several entries have that
    /// address, --frame-port or --port selects one
    #[arg(long, env = "RINGWISE_ID", value_name = "N", requires = "nodes")]
    id: Option<u16>,
    /// Rule that selects which of the n nodes in --nodes stores a key. Use ring with Redis clients. md5-mod is only for
    /// clients that compute the node themselves, such as `dht client --nodes`
    #[arg(long, env = "RINGWISE_PLACEMENT", default_value = "md5-mod", requires = "nodes",
          value_parser = one_of(PLACEMENTS))]
    placement: Rule,
    /// Also read commands from standard input, like `dht client`, and send each to the node that stores its key. The server
    /// stops at the end of the input
    #[arg(long, env = "RINGWISE_PROMPT")]
    pub(crate) prompt: bool,
}

/// This node's identity in a list of static nodes.
#[derive(Clone, Debug)]
pub(crate) struct This {
    /// This node's ID, which is its index in `nodes`.
    pub(crate) id: NodeId,
    /// All nodes, including this one.
    pub(crate) nodes: Vec<Node>,
    /// How keys are assigned to nodes.
    pub(crate) placement: Rule,
}

impl Options {
    /// Returns the listed nodes' addresses for TLS clients.
    pub(super) fn tls_addresses(&self) -> Result<Vec<TlsAddress>, ExitError> {
        self.nodes.as_ref().map_or(Ok(Vec::new()), |file| Ok(nodes_file::read_with_tls(file)?.1))
    }

    /// Finds this node in the list, or returns `None` without `--nodes`. `addresses` are those of `--listen`, and the ports are the values
    /// of `--frame-port` and `--port` if they were given.
    ///
    /// # Errors
    /// Status 2 if the list is invalid or does not contain this node.
    pub(super) fn find(
        &self,
        addresses: &[IpAddr],
        frame_port: Option<u16>,
        resp_port: Option<u16>,
    ) -> Result<Option<This>, ExitError> {
        let Some(file) = &self.nodes else { return Ok(None) };
        let nodes = nodes_file::read(file)?;
        let id = match self.id {
            None => own_id(&nodes, addresses, frame_port, resp_port)?,
            Some(id) if usize::from(id) < nodes.len() => id,
            Some(id) => {
                let last = nodes.len() - 1;
                return Err(ExitError::misuse(format!(
                    "--id {id} is not in {}, whose IDs are 0 to {last}",
                    file.display()
                )));
            }
        };
        Ok(Some(This { id: NodeId(id), nodes, placement: self.placement }))
    }
}

/// Returns the ID of the entry that has one of `addresses`. Unless `frame_port` is given, the only such entry is taken, or else the only one
/// with `resp_port`, or else the one with the default port.
fn own_id(
    nodes: &[Node],
    addresses: &[IpAddr],
    frame_port: Option<u16>,
    resp_port: Option<u16>,
) -> Result<u16, ExitError> {
    let only = |is_wanted: &dyn Fn(&Node) -> bool| {
        let mut found = nodes.iter().filter(|node| addresses.contains(&node.frame.ip()) && is_wanted(node));
        found.next().filter(|_| found.next().is_none()).map(|node| node.frame)
    };
    let listed =
        only(&|_| true).or_else(|| only(&|node| node.resp.is_some_and(|at| Some(at.port()) == resp_port)));
    if let (Some(at), None) = (listed, frame_port) {
        return nodes_file::own_id(nodes, at);
    }
    let id_at = |ip| nodes_file::own_id(nodes, SocketAddr::new(ip, frame_port.unwrap_or(FRAME_PORT)));
    addresses.iter().find_map(|ip| id_at(*ip).ok()).map_or_else(|| id_at(addresses[0]), Ok)
}

impl This {
    /// Returns the nodes with this node's IP address, including this node.
    fn local_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.frame.ip() == self.node().frame.ip())
    }

    /// Whether other nodes have this node's IP address, and therefore compete for its default ports.
    pub(super) fn shares_address(&self) -> bool {
        self.local_nodes().count() > 1
    }

    /// Whether the list assigns one of `ports` on this node's IP address.
    pub(super) fn lists_any(&self, ports: &Range<usize>) -> bool {
        let mut listed = self.local_nodes().flat_map(|node| [Some(node.frame), node.resp]).flatten();
        listed.any(|at| ports.contains(&at.port().into()))
    }

    /// Returns this node's entry in the list.
    #[must_use]
    pub(crate) fn node(&self) -> &Node {
        &self.nodes[usize::from(self.id.0)]
    }

    /// Returns the nodes that share the key space. The list is empty with `md5-mod`, where the client picks the node.
    #[must_use]
    pub(crate) fn sharing(&self) -> Vec<Node> {
        match self.placement {
            Rule::Md5Mod => Vec::new(),
            Rule::Ring => self.nodes.clone(),
        }
    }

    /// Returns this node's keys if `md5-mod` divides the keys among several nodes.
    pub(crate) fn md5_share(&self) -> Option<Md5Share> {
        let count = NonZeroU16::new(self.nodes.len().try_into().ok()?)?;
        (self.placement == Rule::Md5Mod && count.get() > 1).then_some(Md5Share { node: self.id, count })
    }

    /// Returns the cores to run on. With `md5-mod` placement, these are the `chosen` cores, and an empty list means the default.
    /// With `ring` placement, the number of cores must match this node's entry in the list. If no cores were chosen, that many
    /// cores are taken from the start of `allowed`.
    ///
    /// # Errors
    /// Status 2 if the wrong number of cores was chosen, or too few are allowed.
    pub(crate) fn cores(&self, chosen: Vec<usize>, allowed: Vec<usize>) -> Result<Vec<usize>, ExitError> {
        let count = usize::from(self.node().cores);
        let id = self.id.0;
        match (self.placement, chosen.len()) {
            (Rule::Md5Mod, _) => Ok(chosen),
            (Rule::Ring, 0) if allowed.len() < count => Err(ExitError::misuse(format!(
                "--nodes gives node {id} {count} cores, but this process may use only {}",
                allowed.len()
            ))),
            (Rule::Ring, 0) => Ok(allowed[..count].to_vec()),
            (Rule::Ring, given) if given != count => Err(ExitError::misuse(format!(
                "--nodes gives node {id} {count} cores (\"cores\"), but --cores names {given}: it takes the numbers of CPUs, not a count, \
                 and can be left out"
            ))),
            (Rule::Ring, _) => Ok(chosen),
        }
    }

    /// Returns the RESP port given on the command line, or else the one in the list, if any.
    ///
    /// # Errors
    /// Status 2 if the two differ, because other nodes would redirect clients to the wrong port.
    pub(crate) fn resp_port(&self, given_port: Option<u16>) -> Result<Option<u16>, ExitError> {
        let listed = self.node().resp.map(|at| at.port());
        match (given_port, listed) {
            (Some(given_port), Some(listed)) if given_port != listed => Err(ExitError::misuse(format!(
                "--nodes gives node {} the RESP port {listed}, but --port is {given_port}",
                self.id.0
            ))),
            (given_port, listed) => Ok(given_port.or(listed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn this(placement: Rule, resp: Option<u16>, cores: u16) -> This {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let node = Node { frame: at(5050), resp: resp.map(at), cores };
        This { id: NodeId(0), nodes: vec![node], placement }
    }

    #[test]
    fn core_count_must_match_the_list_on_a_ring() {
        let check = |placement, cores, chosen: &[usize], expected: Result<&[usize], &str>| {
            let found = this(placement, None, cores).cores(chosen.to_vec(), vec![4, 5]);
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(why), Err(words)) => assert!(why.sentence.contains(words), "{why}"),
                (found, _) => panic!("{chosen:?} of {cores} is {found:?}"),
            }
        };
        check(Rule::Md5Mod, 1, &[], Ok(&[]));
        check(Rule::Md5Mod, 1, &[0, 1, 2], Ok(&[0, 1, 2]));
        check(Rule::Ring, 1, &[], Ok(&[4]));
        check(Rule::Ring, 2, &[1, 0], Ok(&[1, 0]));
        check(Rule::Ring, 3, &[], Err("may use only 2"));
        check(Rule::Ring, 1, &[0, 1], Err("--cores names 2"));
    }

    #[test]
    fn node_is_found_by_its_address_and_then_by_its_ports() {
        let ip = |last| IpAddr::from([127, 0, 0, last]);
        let entries = [(1, 5050, 6379), (1, 5051, 6380), (2, 4000, 4001), (3, 4000, 4001), (3, 4002, 4003)];
        let nodes = entries.map(|(last, frame, resp)| Node {
            frame: (ip(last), frame).into(),
            resp: Some((ip(last), resp).into()),
            cores: 1,
        });
        for (addresses, frame_port, resp_port, expected) in [
            (&[ip(2)][..], None, None, Some(2)),
            (&[ip(9), ip(2)], None, Some(0), Some(2)),
            (&[ip(2)], Some(5050), None, None),
            (&[ip(1)], None, None, Some(0)),
            (&[ip(2), ip(1)], None, None, Some(0)),
            (&[ip(1)], Some(5051), None, Some(1)),
            (&[ip(1)], None, Some(6380), Some(1)),
            (&[ip(3)], None, Some(4001), Some(3)),
            (&[ip(3)], None, None, None),
            (&[ip(9)], None, None, None),
        ] {
            let found = own_id(&nodes, addresses, frame_port, resp_port).ok();
            assert_eq!(found, expected, "{addresses:?} {frame_port:?} {resp_port:?}");
        }
    }

    #[test]
    fn resp_port_must_match_the_list() {
        let port = |listed, given_port| this(Rule::Ring, listed, 1).resp_port(given_port).ok();
        assert_eq!(port(None, None), Some(None));
        assert_eq!(port(None, Some(7)), Some(Some(7)));
        assert_eq!(port(Some(6), None), Some(Some(6)));
        assert_eq!(port(Some(6), Some(6)), Some(Some(6)));
        assert_eq!(port(Some(6), Some(7)), None);
    }
}
