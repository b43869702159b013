//! Resolves the host names of all other nodes in advance.
//!
//! While DNS is down, the runtime dials a name at the addresses that `Context::resolve` or a later dial has last found. A node must have
//! looked up every name by then, because any node may become a leader to which it opens pipes, even a node that it has never dialled.

use super::{Links, RESOLVE_TICKS, Raft, Shards};
use crate::message::DhtContext;
use machine::Ticket;
use std::collections::BTreeSet;
use std::net::IpAddr;

#[derive(Debug, Default)]
pub(super) struct HostNames {
    resolved: BTreeSet<String>,
}

impl HostNames {
    /// Resolves new names at once. The others take turns, one every `RESOLVE_TICKS`, because their addresses may change.
    pub(super) fn tick(
        &mut self,
        ticks: u64,
        raft: &Raft,
        links: &Links,
        shards: &Shards,
        cx: &mut impl DhtContext,
    ) {
        let own = raft.member_list().members.iter().map(|member| &member.endpoint.host);
        let all_shards = shards.maps.newest().into_iter().flat_map(|map| &map.shards);
        let others = all_shards.flat_map(|shard| &shard.members).map(|member| &member.endpoint.host);
        let names: BTreeSet<&String> = own
            .chain(others)
            .filter(|host| {
                !host.is_empty() && **host != links.endpoint.host && host.parse::<IpAddr>().is_err()
            })
            .collect();
        self.resolved.retain(|name| names.contains(name));
        for (turn, name) in (0..).zip(&names) {
            let is_due = ticks % (names.len() as u64 * RESOLVE_TICKS) == turn * RESOLVE_TICKS;
            if is_due || !self.resolved.contains(*name) {
                self.resolved.insert((*name).clone());
                cx.resolve(Ticket(0), name);
            }
        }
    }
}
