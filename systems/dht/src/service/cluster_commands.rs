//! Answers the subcommands of CLUSTER that describe the nodes, and SHARDING STATUS.

use super::node::Node;
use super::queries::NOT_REPLICATED;
use super::routing::placement::Placement;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::cluster::topology::Client;
use crate::execution::engine::Engine;
use crate::message::DhtContext;
use dht_data::commands::server_command::ClusterQuery;
use dht_data::config::network::Announce;
use dht_data::protocol::errors::{Error, Result, shown};
use machine::Piece;

pub(super) fn describe(
    session: &mut Session,
    query: ClusterQuery<'_>,
    clients: &mut Clients,
    engine: &mut Engine,
    node: &Node,
    cx: &mut impl DhtContext,
) -> Result {
    let server_name = cx.tls_session(session.conn).and_then(|tls| tls.server_name);
    let client =
        Client { server_name: server_name.as_deref(), ..session.as_cluster_client(&node.config.network.tls) };
    if node.config.replication.is_none() {
        let text = engine.cluster.reply(query, &node.config, client, session.version());
        clients.reply(session, |reply| reply.raw(Piece::Blob(text)));
        return Ok(());
    }
    let routes =
        engine.cluster.routes.as_ref().ok_or("CLUSTERDOWN this node has not joined a cluster yet")?;
    let placement = Placement { engine };
    let listing = routes.listing(client, |slot| placement.owner(slot));
    let lists_slots = matches!(query, ClusterQuery::Slots | ClusterQuery::Shards | ClusterQuery::Nodes);
    if lists_slots && node.config.network.announce == Announce::Node && session.routing.entry_node.is_none() {
        session.routing.is_cluster_client = true;
        session.pipe.iter_mut().for_each(|pipe| pipe.has_new_settings = true);
    }
    session.routing.follows_cluster_nodes = query == ClusterQuery::Nodes;
    clients.reply_resp(session, |writer| listing.write(query, writer))
}

pub(super) fn shard_status(engine: &Engine, node: &Node) -> Result<String> {
    node.config.replication.as_ref().ok_or(NOT_REPLICATED)?;
    let topology = engine.role.topology().ok_or("CLUSTERDOWN this node is still joining the cluster")?;
    Ok(topology.status_json().to_string())
}

/// If the request is an administration command of Redis Cluster, such as CLUSTER MEET, returns an error that explains how to do the same
/// with `dht`.
pub(super) fn explain_administration(words: &[&[u8]]) -> Option<Error> {
    let subcommand =
        shown(words.get(1).filter(|_| words[0].eq_ignore_ascii_case(b"CLUSTER"))?).to_uppercase();
    let advice = match subcommand.as_str() {
        "MEET" | "REPLICATE" => "start the new node with `dht serve --join HOST:PORT --shard NAME`",
        "ADDSLOTS" | "ADDSLOTSRANGE" | "DELSLOTS" | "DELSLOTSRANGE" | "FLUSHSLOTS" | "SETSLOT"
        | "MIGRATION" | "MIGRATESLOTS" => "move slots with `dht cluster rebalance` or `dht cluster drain`",
        "FORGET" | "RESET" => "remove a node or a shard with `dht cluster remove`",
        "FAILOVER" => "choose a leader with `dht cluster transfer`",
        "BUMPEPOCH" | "SET-CONFIG-EPOCH" | "SAVECONFIG" | "COUNT-FAILURE-REPORTS" => {
            "the nodes maintain the configuration themselves, and `dht cluster status` shows it"
        }
        _ => return None,
    };
    Some(format!("ERR CLUSTER {subcommand} is not supported: {advice}").into())
}
