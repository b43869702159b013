//! CLUSTER and the other commands of cluster clients.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::scan::write_all;
use crate::commands::server_command::{ClusterQuery, FixedReply, ServerCommand};
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use state::Slot;

const CONNECTION: &[&str] = &["connection"];
const NO_EFFECT: &str = "Has no effect, because the server never replies with ASK.";

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "cluster", categories: &[], commands: &[
    on_server("asking", 1, FAST, |args| enabled(&args, ServerCommand::Ok), NO_EFFECT).in_categories(CONNECTION),
    container("cluster", "Describes the owners of slots."),
    on_stores("cluster|countkeysinslot", 3, STALE, Reach::One(store_of_slot), count_keys, "Returns the number of keys in a slot."),
    on_stores("cluster|getkeysinslot", 4, STALE, Reach::One(store_of_slot), get_keys, "Returns keys of a slot."),
    on_server("cluster|help", 2, LOADING | STALE, |args| enabled(&args, ServerCommand::Help("cluster")), "Lists the subcommands."),
    on_server("cluster|info", 2, STALE, |args| query(&args, ClusterQuery::Info), "Returns the state of the cluster."),
    on_server("cluster|keyslot", 3, STALE, key_slot, "Returns the slot of a key."),
    on_server("cluster|links", 2, STALE, |args| enabled(&args, ServerCommand::Fixed(FixedReply::EmptyArray)), "Returns an empty list."),
    on_server("cluster|myid", 2, STALE, |args| query(&args, ClusterQuery::MyId), "Returns the id of this node."),
    on_server("cluster|myshardid", 2, STALE, |args| query(&args, ClusterQuery::MyShardId), "Returns the id of this node's shard."),
    on_server("cluster|nodes", 2, STALE, |args| query(&args, ClusterQuery::Nodes), "Returns the nodes and their slots as text."),
    on_server("cluster|replicas", 3, ADMIN | STALE, |args| query(&args, ClusterQuery::Replicas(args.at(1))), "Returns the replicas of a node."),
    on_server("cluster|shards", 2, LOADING | STALE, |args| query(&args, ClusterQuery::Shards), "Returns the nodes, each with its slots."),
    on_server("cluster|slaves", 3, ADMIN | STALE, |args| query(&args, ClusterQuery::Replicas(args.at(1))), "Returns the replicas of a node."),
    on_server("cluster|slots", 2, LOADING | STALE, |args| query(&args, ClusterQuery::Slots), "Returns the ranges of slots, each with its node."),
    // A replicated node handles READONLY and READWRITE itself, without calling the parsers in these two rows.
    on_server("readonly", 1, LOADING | STALE | FAST, |args| enabled(&args, ServerCommand::Ok),
        "Lets a follower answer reads from its own data, which may be a second old.").in_categories(CONNECTION),
    on_server("readwrite", 1, LOADING | STALE | FAST, |args| enabled(&args, ServerCommand::Ok),
        "Ends the effect of READONLY.").in_categories(CONNECTION),
]};

/// Returns `value`, or an error if the server presents itself as a standalone Redis.
fn enabled<T>(args: &Args<'_>, value: T) -> Result<T> {
    if args.limits.cluster_enabled {
        Ok(value)
    } else {
        Err("ERR This instance has cluster support disabled".into())
    }
}

fn query<'r>(args: &Args<'r>, query: ClusterQuery<'r>) -> Result<ServerCommand<'r>> {
    enabled(args, ServerCommand::Cluster(query))
}

fn key_slot(args: Args<'_>) -> Result<ServerCommand<'_>> {
    enabled(&args, ServerCommand::Fixed(FixedReply::Integer(Slot::of(args.at(1)).number().into())))
}

fn slot(args: &Args<'_>) -> Result<Option<Slot>> {
    enabled(args, ())?;
    Ok(u16::try_from(args.integer(1)?).ok().and_then(Slot::new))
}

fn store_of_slot(args: &Args<'_>) -> Option<StoreOf> {
    slot(args).ok()?.map(StoreOf::Slot)
}

fn count_keys(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.count_slot_keys(slot(args)?.ok_or("ERR Invalid slot")?));
    Ok(())
}

fn get_keys(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (slot, count) = slot(args)?
        .zip(usize::try_from(args.integer(2)?).ok())
        .ok_or("ERR Invalid slot or number of keys")?;
    write_all(&keyspace.slot_keys(slot, count), reply);
    Ok(())
}
