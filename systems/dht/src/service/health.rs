//! The health checks for load balancers and orchestrators.

use super::node::Node;
use super::shutdown::Shutdown;
use crate::execution::engine::Engine;
use crate::stats::metrics_server::Probe;
use dht_data::protocol::errors::StorageError;
use serde_json::json;

/// Returns the error that writes get, if its cause is a disk. A follower passes on the error of its leader.
pub(super) fn disk_error(engine: &Engine) -> Option<StorageError> {
    let lacks_space = engine.role.optional_view().is_some_and(|view| view.lacks_disk_space());
    engine.log.disk_error().or(lacks_space.then_some(StorageError::DiskFull))
}

/// Returns the reason for which `/healthz`, `/healthz/leader` or `/readyz` fails.
pub(super) fn problem(probe: Probe, shutdown: Shutdown, engine: &Engine) -> Option<String> {
    if !shutdown.is_running() {
        return Some("draining".to_owned());
    }
    match disk_error(engine) {
        Some(StorageError::DiskFailed) => return Some("the disk has failed: restart the server".to_owned()),
        // A restart would make no room, so the other probes pass.
        Some(_) if probe == Probe::IsReady => {
            return Some("writes are refused, because the disk is full".to_owned());
        }
        Some(_) | None => {}
    }
    if probe == Probe::Leads
        && let Some(primary) = engine.common.upstream.primary.as_ref()
    {
        return Some(format!("this node is a read-only replica of {primary}"));
    }
    if probe == Probe::IsReady && engine.common.upstream.awaits_copy() {
        return Some("this node has not copied the data of its primary yet".to_owned());
    }
    let view = engine.role.optional_view()?;
    if view.member(view.node).is_some_and(|me| me.is_disk_hung) {
        return Some("this node's disk hangs".to_owned());
    }
    match view.reachable_leader() {
        None => Some(view.explain_missing_leader()),
        Some(leader) if probe == Probe::Leads && leader.node != view.node => {
            Some(format!("this node is a follower of node {} at {}", leader.node, leader.endpoint))
        }
        Some(_) if probe == Probe::IsReady => view.explain_unreadiness().map(str::to_owned),
        Some(_) => None,
    }
}

/// Returns the body of `/node`: which node this is, and why it cannot serve all requests.
pub(super) fn node_json(node: &Node, shutdown: Shutdown, engine: &Engine) -> serde_json::Value {
    let static_node = match node.limits().md5_share {
        Some(share) => Some((share.node.0, usize::from(share.count.get()))),
        None => (!node.config.nodes.is_empty()).then_some((node.shard.node.0, node.config.nodes.len())),
    };
    json!({
        "address": node.config.network.resp,
        "member": engine.role.optional_view().map(|view| view.node),
        "static_node": static_node.map(|(id, count)| json!({ "id": id, "count": count })),
        "problem": problem(Probe::Serves, shutdown, engine),
        "unready": problem(Probe::IsReady, shutdown, engine),
    })
}
