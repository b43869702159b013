//! Opens the listeners of a core, and remembers the purpose of each.

use super::node::Node;
use crate::clients::Port;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use dht_data::keyspace::store::StoreId;
use machine::{ListenerId, RuntimeRequests};
use std::net::SocketAddr;

#[derive(Debug, Default)]
pub(super) struct Listeners(Vec<(ListenerId, Listener)>);

#[derive(Clone, Copy, Debug)]
pub(super) enum Listener {
    /// A port for clients, with its configured address.
    Clients(Port, SocketAddr),
    Metrics,
    Links,
}

impl Listeners {
    pub(super) fn get(&self, listener: ListenerId) -> Option<Listener> {
        self.0.iter().find(|(id, _)| *id == listener).map(|(_, purpose)| *purpose)
    }

    pub(super) fn open(&mut self, all_cores_accept: bool, node: &Node, cx: &mut impl DhtContext) {
        let replication = node.config.replication.as_ref();
        let own_port = node.config.network.core_ports.get(node.shard.core.index()).copied();
        let ports = [
            (Port::Resp, node.config.network.resp),
            (Port::FramedText, node.config.network.frame),
            (Port::Core(StoreId(node.shard.core.0)), own_port),
            (Port::ClusterClient, replication.and_then(|config| config.cluster_client_port)),
            (Port::Sentinel, node.sentinel_port()),
        ];
        for (port, at) in ports {
            let Some(at) = at else { continue };
            let is_fixed = all_cores_accept || port.store().is_some();
            let listener =
                if is_fixed { cx.listen(at) } else { cx.runtime_requests().listen_through_first_core(at) };
            self.0.push((listener, Listener::Clients(port, at)));
        }
        self.0.extend(node.config.network.metrics.map(|at| (cx.listen(at), Listener::Metrics)));
        if let Some(config) = replication.filter(|_| node.shard.core == SEQUENCER) {
            self.0.push((cx.runtime_requests().listen_for_nodes(config.links), Listener::Links));
        }
    }
}
