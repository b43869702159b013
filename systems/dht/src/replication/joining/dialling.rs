//! Chooses the addresses that this node dials, and finds out which node has answered at each of them.

use super::{CLAIM_TICKS, Joining};
use crate::message::DhtContext;
use crate::replication::{Links, Raft, Shards, Status};
use machine::{Address, ConnId};

impl Joining {
    /// Returns the link addresses of the members. If this node's address has changed, its old address is included. Dialling the old address
    /// shows whether this data directory is a copy of a directory that another process still uses at that address.
    fn member_addresses(&self, raft: &Raft, links: &Links) -> Vec<Address> {
        let endpoints = self.newest_member_list(raft).members.iter().map(|member| &member.endpoint);
        endpoints
            .filter(|endpoint| !endpoint.host.is_empty() && **endpoint != links.endpoint)
            .map(|endpoint| endpoint.link_address())
            .collect()
    }

    pub(crate) fn dial_members(
        &self,
        raft: &Raft,
        links: &mut Links,
        shards: &Shards,
        cx: &mut impl DhtContext,
    ) {
        // A node whose address has changed first dials only its old address. The node might be a copy of a member that still runs there. If
        // a copy reached the leader, it would acknowledge entries under the original node's identity, although the original node does not
        // have those entries.
        if self.ticks < CLAIM_TICKS
            && raft.member_list().members.len() > 1
            && let Some(me) = raft.member_list().member(raft.me())
            && !me.endpoint.host.is_empty()
            && me.endpoint != links.endpoint
        {
            let old = me.endpoint.link_address();
            return links.peers.set_addresses(&[old], cx);
        }
        // Until this node has a cluster, it keeps dialling the seeds that have led to itself, because a name may have been stale.
        let (seeds, is_new) = (&self.seeds, raft.member_list().is_empty());
        let are_members = shards.maps.are_seeds_members() || (is_new && seeds.name_all_members());
        let seeds = seeds.all.iter().filter(|seed| are_members && (is_new || seeds.contains(seed)));
        let mut addresses = self.member_addresses(raft, links);
        addresses.extend(seeds.chain(&shards.search.member).cloned());
        links.peers.set_addresses(&addresses, cx);
    }

    /// Returns the links whose host name should lead to a node that this node is missing, but has led to another node. This happens when
    /// nodes get each other's IP addresses, and the name service lags behind. A name is resolved again only after its link has closed.
    pub(crate) fn misdirected_links(&self, raft: &Raft, links: &Links) -> Vec<ConnId> {
        let is_wrong = |address: &Address, status: &Status| {
            let members = &self.newest_member_list(raft).members;
            match members.iter().rfind(|member| member.endpoint.link_address() == *address) {
                Some(member) => links.statuses().all(|status| status.disk != member.disk),
                None => raft.member_list().is_empty() && status.member_list.is_empty(),
            }
        };
        let links = links.dialled().filter(|(_, address, status)| {
            matches!(address, Address::Name(..))
                && status.endpoint.link_address() != **address
                && is_wrong(address, status)
        });
        links.map(|(conn, ..)| conn).collect()
    }
}
