//! SHARDING, which administers the shards of a cluster.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;
use crate::protocol::errors::{Error, Result, shown};
use crate::sharding::SHARDS_MAX;
use crate::sharding::request::{Goal, ShardRequest, Start};

const OPERATOR: Flags = ADMIN | NOSCRIPT | LOADING | STALE | NO_MULTI;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "cluster", categories: &[], commands: &[
    container("sharding", "Administers the shards of a cluster."),
    on_server("sharding|cancel", 2, OPERATOR, |_| Ok(ServerCommand::ChangeShards(ShardRequest::Cancel)), "Cancels a rebalance or a drain."),
    on_server("sharding|drain", -3, OPERATOR, |args| start(&args, Goal::Drain(shown(args.at(1))), 2), "Begins to move all slots away from a shard."),
    on_server("sharding|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("sharding")), "Lists the subcommands."),
    on_server("sharding|rebalance", -2, OPERATOR, |args| start(&args, Goal::Rebalance(Vec::new()), 1), "Begins to give all shards equal shares of the slots."),
    on_server("sharding|remove", 3, OPERATOR, |args| Ok(ServerCommand::ChangeShards(ShardRequest::Remove(shown(args.at(1))))), "Removes a shard without slots."),
    on_server("sharding|status", 2, OPERATOR | ALLOW_BUSY, |_| Ok(ServerCommand::ShardStatus), "Returns this node's view of the shards as JSON."),
]};

/// Parses `[INCLUDE shard …] [RATE bytes] [CONFIRM] [DRYRUN]`, beginning at `index`.
fn start<'r>(args: &Args<'r>, goal: Goal, mut index: usize) -> Result<ServerCommand<'r>> {
    let mut start = Start { goal, rate: None, is_confirmed: false, is_dry_run: false };
    while let Some(option) = args.get(index) {
        index += 1;
        match (option.to_ascii_uppercase().as_slice(), args.get(index), &mut start.goal) {
            (b"CONFIRM", ..) => start.is_confirmed = true,
            (b"DRYRUN", ..) => start.is_dry_run = true,
            (b"RATE", Some(_), _) => {
                start.rate = Some(args.count(
                    index,
                    0,
                    "ERR the rate must be a number of bytes per second, or 0 for no limit",
                )? as u64);
                index += 1;
            }
            (b"INCLUDE", Some(name), Goal::Rebalance(included)) if included.len() < SHARDS_MAX => {
                included.push(shown(name));
                index += 1;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(ServerCommand::ChangeShards(ShardRequest::Start(start)))
}
