//! Chooses the addresses that this node dials, and finds out which node has answered at each of them.

use super::Replica;
use crate::log::replicated::{Checkpoint, Membership};
use crate::message::DhtContext;
use crate::replication::joining::CLAIM_TICKS;
use crate::replication::protocol::Status;
use machine::{Address, ConnId};

impl Replica {
    /// Returns the link addresses of the members. If this node's address has changed, its old address is included. Dialling the old address
    /// shows whether this data directory is a copy of a directory that another process still uses at that address.
    fn member_addresses(&self) -> impl Iterator<Item = Address> {
        let endpoints = self.newest_member_list().members.iter().map(|member| &member.endpoint);
        endpoints
            .filter(|endpoint| !endpoint.host.is_empty() && **endpoint != self.links.endpoint)
            .map(|endpoint| endpoint.link_address())
    }

    pub(super) fn dial_members(&mut self, cx: &mut impl DhtContext) {
        // A node whose address has changed first dials only its old address. The node might be a copy of a member that still runs there. If
        // a copy reached the leader, it would acknowledge entries under the original node's identity, although the original node does not
        // have those entries.
        if self.joining.ticks < CLAIM_TICKS
            && self.member_list().members.len() > 1
            && let Some(me) = self.member_list().member(self.me())
            && !me.endpoint.host.is_empty()
            && me.endpoint != self.links.endpoint
        {
            let old = me.endpoint.link_address();
            return self.links.peers.set_addresses(&[old], cx);
        }
        // Until this node has a cluster, it keeps dialling the seeds that have led to itself, because a name may have been stale.
        let (seeds, is_new) = (&self.joining.seeds, self.member_list().is_empty());
        let are_members = self.are_seeds_members() || (is_new && seeds.name_all_members());
        let seeds = seeds.all.iter().filter(|seed| are_members && (is_new || seeds.contains(seed)));
        let addresses: Vec<_> =
            self.member_addresses().chain(seeds.chain(self.found_member()).cloned()).collect();
        self.links.peers.set_addresses(&addresses, cx);
    }

    /// Finds the member at the other end of each link.
    pub(super) fn identify_links(&mut self) {
        let Membership { node: me, checkpoint: Checkpoint { member_list, .. }, .. } =
            &self.entries.membership;
        for (conn, link) in &mut self.links.up {
            let status = link.status.as_ref().filter(|status| {
                !member_list.is_empty()
                    && status.member_list.cluster == member_list.cluster
                    && !link.has_diverged
            });
            link.node = status
                .and_then(|status| status.member_list.member_with_disk(status.disk))
                .map(|member| member.node)
                .filter(|node| node != me);
            let is_dialled = self.links.peers.address(*conn).is_some_and(|(_, is_dialled)| is_dialled);
            link.is_preferred = link.node.is_some_and(|node| is_dialled == (*me < node));
        }
        let members = self.newest_member_list().members.iter().map(|member| member.node);
        let others = members.filter(|node| node != me).collect();
        self.links.update_tls(others, self.config.link_tls);
    }

    /// Records whether a dialled address has led to this node itself.
    pub(super) fn on_seed_answer(
        &mut self,
        dialled: Option<&Address>,
        is_this_node: bool,
        cx: &mut impl DhtContext,
    ) {
        let Some(dialled) = dialled else { return };
        self.joining.seeds.on_answer(dialled, is_this_node, &self.links.endpoint.link_address());
        if is_this_node {
            self.dial_members(cx);
        }
    }

    /// Returns the links whose host name should lead to a node that this node is missing, but has led to another node. This happens when
    /// nodes get each other's IP addresses, and the name service lags behind. A name is resolved again only after its link has closed.
    pub(super) fn misdirected_links(&self) -> Vec<ConnId> {
        let is_wrong = |address: &Address, status: &Status| {
            let members = &self.newest_member_list().members;
            match members.iter().rfind(|member| member.endpoint.link_address() == *address) {
                Some(member) => self.links.statuses().all(|status| status.disk != member.disk),
                None => self.member_list().is_empty() && status.member_list.is_empty(),
            }
        };
        let carries_snapshot = |conn: ConnId| {
            self.transfers.iter().any(|transfer| transfer.link == conn)
                || self.install.as_ref().is_some_and(|install| install.link == conn)
        };
        let links = self.links.dialled().filter(|(conn, address, status)| {
            matches!(address, Address::Name(..))
                && status.endpoint.link_address() != **address
                && is_wrong(address, status)
                && !carries_snapshot(*conn)
        });
        links.map(|(conn, ..)| conn).collect()
    }
}
