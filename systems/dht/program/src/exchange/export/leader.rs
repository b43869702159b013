//! Finds the node whose snapshot has every acknowledged write. A follower forwards reads to its leader, but answers SYNC from its own copy.

use super::download_error::DownloadError;
use crate::exchange::connection::{Access, Connection, json};
use crate::exchange::refusal::Refusal;
use crate::shard_map::Member;
use serde::Deserialize;

const STATUS: &[&[u8]] = &[b"REPLICATION", b"STATUS"];

#[derive(Deserialize)]
struct Status {
    cluster: String,
    node: u16,
    leader: Option<u16>,
    members: Vec<Member>,
}

impl Status {
    fn is_from_leader(&self) -> bool {
        self.leader == Some(self.node)
    }
}

/// Returns a connection to the leader if `server` is a follower, and otherwise `server` itself.
pub(super) fn connect(mut server: Connection, access: &Access<'_>) -> Result<Connection, DownloadError> {
    let status = match server.call(STATUS, json::<Status>)? {
        Ok(status) if status.is_from_leader() => return Ok(server),
        Ok(status) => status,
        // Only a replicated node has the command.
        Err(error) if matches!(Refusal::of(&error), Refusal::General(_)) => return Ok(server),
        Err(error) => return Err(DownloadError::other(format!("REPLICATION STATUS failed: {error}"))),
    };
    let member = status.members.iter().find(|member| Some(member.node) == status.leader);
    let address =
        member.ok_or_else(|| DownloadError::other("the node knows no leader"))?.address_for(access.is_tls());
    let mut leader = Connection::open(address, access)?;
    // Outside the cluster's network, the address can belong to an unrelated server.
    match leader.call(STATUS, json::<Status>)? {
        Ok(found) if found.cluster == status.cluster && found.is_from_leader() => Ok(leader),
        _ => Err(DownloadError::other(format!("the server at {address} is not the node's leader"))),
    }
}
