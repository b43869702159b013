//! A client's request to change the network, and its validation.
//!
//! A request identifies units by their ports and may leave values open. Only the first core resolves it, against the network that all
//! earlier changes have produced. Concurrent requests therefore never choose the same port or refer to units of a replaced network.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use super::{Network, NetworkChange, NetworkError, NetworkState, UnitId, UnitSpec};
use rkyv::{Archive, Deserialize, Serialize};

/// A requested [`NetworkChange`]. Units are identified by their ports.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum ChangeRequest {
    Kill(u16),
    Revive(u16),
    Cut(u16, u16),
    Heal(u16, u16),
    Add(NewUnit),
    /// `topology` must be the content of a valid topology file.
    Replace {
        topology: String,
        label: String,
    },
}

/// A unit that is to be added.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct NewUnit {
    /// The default is `unit-` followed by the unit's index.
    pub name: Option<String>,
    /// The default is the port after the highest one in use.
    pub port: Option<u16>,
    pub cpu: u32,
    /// The ports of the neighbours. The default is the first live unit.
    pub links: Option<Vec<u16>>,
}

/// The reason why a request was not executed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No unit has this port.
    UnknownPort(u16),
    /// The state of the network does not allow the request. The text explains why.
    Conflict(String),
}

impl ChangeRequest {
    /// Returns the change that fulfils this request in `network`.
    pub(crate) fn resolve(self, network: &NetworkState) -> Result<NetworkChange, Refusal> {
        let graph = &network.graph;
        match self {
            Self::Kill(port) => match unit_at(port, graph)? {
                unit if network.is_alive(unit) => Ok(NetworkChange::Kill(unit.0)),
                _ => Err(Refusal::Conflict(format!("unit {port} is already dead"))),
            },
            Self::Revive(port) => match unit_at(port, graph)? {
                unit if !network.is_alive(unit) => Ok(NetworkChange::Revive(unit.0)),
                _ => Err(Refusal::Conflict(format!("unit {port} is already alive"))),
            },
            Self::Cut(a, b) => link_between(a, b, graph).map(|(a, b)| NetworkChange::Cut(a.0, b.0)),
            Self::Heal(a, b) => link_between(a, b, graph).map(|(a, b)| NetworkChange::Heal(a.0, b.0)),
            Self::Add(unit) => unit.resolve(network),
            Self::Replace { topology, label } => Ok(NetworkChange::Replace { topology, label }),
        }
    }
}

impl NewUnit {
    fn resolve(self, network: &NetworkState) -> Result<NetworkChange, Refusal> {
        let graph = &network.graph;
        let neighbours: Vec<UnitId> = match self.links {
            Some(ports) => ports.into_iter().map(|port| unit_at(port, graph)).collect::<Result<_, _>>()?,
            None => network.alive().take(1).collect(),
        };
        let Some(port) = self.port.or_else(|| graph.next_port()) else {
            return Err(Refusal::Conflict("a unit has port 65535, so choose a port with port=".into()));
        };
        let name = self.name.unwrap_or_else(|| format!("unit-{}", graph.units().len()));
        let spec = UnitSpec { name: name.clone(), port, cpu: self.cpu };
        let unit = Network::clone(graph).add(spec, &neighbours).map_err(|error| match error {
            NetworkError::DuplicatePort(_) => Refusal::Conflict(format!("another unit has port {port}")),
            other => Refusal::Conflict(other.to_string()),
        })?;
        if !network.has_core_for(unit) {
            return Err(Refusal::Conflict(format!("--processes is for up to {} units", unit.0)));
        }
        let linked_to = neighbours.iter().map(|unit| unit.0).collect();
        Ok(NetworkChange::Add { name, port, cpu: self.cpu, linked_to })
    }
}

fn unit_at(port: u16, graph: &Network) -> Result<UnitId, Refusal> {
    graph.by_port(port).ok_or(Refusal::UnknownPort(port))
}

fn link_between(a: u16, b: u16, graph: &Network) -> Result<(UnitId, UnitId), Refusal> {
    let link = (unit_at(a, graph)?, unit_at(b, graph)?);
    let exists = graph.links().contains(&link) || graph.links().contains(&(link.1, link.0));
    exists.then_some(link).ok_or_else(|| Refusal::Conflict(format!("units {a} and {b} have no link")))
}
