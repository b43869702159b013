//! SENTINEL and FAILOVER, which exist only on a replicated node.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::SentinelQuery;
use crate::commands::server_command::{SentinelCommand, ServerCommand};
use crate::protocol::errors::{Error, Result};

/// Most client libraries do not send the data server's password to a Sentinel, so these commands need no authentication.
const DISCOVERY: Flags = REPLICATED | NO_AUTH | NOSCRIPT | LOADING | STALE | ALLOW_BUSY | SKIP_MONITOR;
const OPERATOR: Flags = REPLICATED | ADMIN | NOSCRIPT | STALE | NO_MULTI;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "server", categories: &[], commands: &[
    on_server("failover", -1, OPERATOR, failover, "Transfers the leadership to another node."),
    Command { flags: REPLICATED, ..container("sentinel", "Finds the leader and the followers.") },
    on_server("sentinel|ckquorum", 3, DISCOVERY, |args| ask(args, SentinelQuery::Quorum), "Checks that a majority is reachable."),
    on_server("sentinel|failover", 3, OPERATOR, |args| sentinel(SentinelCommand::Failover(args.at(1))), "Transfers the leadership."),
    on_server("sentinel|get-master-addr-by-name", 3, DISCOVERY, |args| ask(args, SentinelQuery::Address), "Returns the leader's address."),
    on_server("sentinel|help", 2, DISCOVERY, |_| Ok(ServerCommand::Help("sentinel")), "Lists the subcommands."),
    on_server("sentinel|master", 3, DISCOVERY, |args| ask(args, SentinelQuery::Master), "Describes the leader."),
    on_server("sentinel|masters", 2, DISCOVERY, |args| ask(args, SentinelQuery::Masters), "Describes the leader, in a list."),
    on_server("sentinel|myid", 2, DISCOVERY, |args| ask(args, SentinelQuery::MyId), "Returns the ID of this node."),
    on_server("sentinel|replicas", 3, DISCOVERY, |args| ask(args, SentinelQuery::Replicas), "Describes the followers."),
    on_server("sentinel|sentinels", 3, DISCOVERY, |args| ask(args, SentinelQuery::Sentinels), "Describes the other nodes."),
    on_server("sentinel|slaves", 3, DISCOVERY, |args| ask(args, SentinelQuery::Replicas), "Describes the followers."),
]};

fn sentinel(command: SentinelCommand<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Sentinel(command))
}

fn ask(args: Args<'_>, query: SentinelQuery) -> Result<ServerCommand<'_>> {
    sentinel(SentinelCommand::Ask { query, name: args.get(1) })
}

/// `FAILOVER [TO host port] [TIMEOUT milliseconds]`. The TIMEOUT option is validated and then ignored, because a transfer of the leadership
/// has its own time limit.
fn failover(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let mut to = None;
    let mut index = 1;
    while index < args.len() {
        if args.is(index, "TO") && index + 2 < args.len() && to.is_none() {
            to = Some((args.at(index + 1), args.integer(index + 2)?));
            index += 3;
        } else if args.is(index, "TIMEOUT") && index + 1 < args.len() {
            if args.integer(index + 1)? <= 0 {
                return Err("ERR FAILOVER timeout must be greater than 0".into());
            }
            index += 2;
        } else if args.is(index, "FORCE") || args.is(index, "ABORT") {
            return Err("ERR a transfer of the leadership cannot be forced or aborted".into());
        } else {
            return Err(Error::SYNTAX);
        }
    }
    Ok(ServerCommand::Failover { to })
}
