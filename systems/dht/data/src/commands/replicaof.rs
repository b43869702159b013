//! Parses the commands that make this node start or stop replicating from a Redis server.

use crate::commands::args::Args;
use crate::commands::server_command::{RoleChange, ServerCommand};
use crate::config::replica_of::Primary;
use crate::protocol::errors::Result;

/// `REPLICAOF host port` and `REPLICAOF NO ONE`.
pub(super) fn replicaof(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.is(1, "NO") && args.is(2, "ONE") {
        return Ok(ServerCommand::ChangeRole(RoleChange::Promote));
    }
    let port = args.integer(2).ok().and_then(|port| port.try_into().ok()).filter(|port| *port != 0);
    let primary = Primary::new(&String::from_utf8_lossy(args.at(1)), port.ok_or("ERR Invalid master port")?);
    Ok(ServerCommand::ChangeRole(RoleChange::Follow(primary.ok_or("ERR Invalid master host")?)))
}

/// Parses the arguments of a CONFIG SET that sets the parameter `replicaof`. Returns `None` for any other CONFIG SET.
pub fn in_config_set(words: &[&[u8]]) -> Option<Result<RoleChange>> {
    let mut names = words.iter().step_by(2);
    names.find(|name| name.eq_ignore_ascii_case(b"replicaof") || name.eq_ignore_ascii_case(b"slaveof"))?;
    let change = match words {
        [_, value] if value.is_empty() || value.eq_ignore_ascii_case(b"no one") => Ok(RoleChange::Promote),
        [_, value] => String::from_utf8_lossy(value).parse().map(RoleChange::Follow),
        _ => Err("it cannot be set together with other parameters"),
    };
    Some(change.map_err(|why| crate::config::parameters::failed("replicaof", why)))
}
