//! Derives the state of [`Shards`] from the reports of other nodes.
//!
//! A refresh has three steps: `begin_refresh`, the search for this node's own shard, and `finish_refresh`. The search may make this node a
//! member or stop it, so the caller acts on its outcome before the last step.

use super::founding::{self, Finding};
use super::mesh::{Addresses, Contacts, ShardLink};
use super::protocol::{Hello, LeaderMessage, NodeMessage};
use super::{Coordination, Leaders, ShardEvent, Shards, maps, states};
use crate::config::replication::Replication;
use crate::membership::member_list::Endpoint;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::replication::{Exit, Links, Raft, Reporter, Seeds, growth};
use dht_data::sharding::ShardId;
use std::collections::{BTreeMap, BTreeSet};

/// After losing its link to a higher-numbered shard, a leader waits for this many ticks (of 100 ms) before it dials that shard. The other
/// shard's leader dials at once, so the lost link is usually replaced by one link instead of two.
const DIAL_DELAY_TICKS: u64 = 3;

impl Shards {
    /// Returns `None` if nothing has changed, and otherwise whether this node has gained or lost the leadership.
    #[inline]
    pub(in crate::replication) fn begin_refresh(
        &mut self,
        raft: &Raft,
        cx: &mut impl DhtContext,
    ) -> Option<bool> {
        let has_new_role = self.role.update(raft);
        let is_stale = core::mem::take(&mut self.events.is_stale);
        if has_new_role {
            self.mesh.close_leader_links(&mut self.events, cx);
            self.states.followers.clear();
            self.coordination = Coordination::default();
            self.requests.refuse_all(cx);
        }
        (is_stale || has_new_role).then_some(has_new_role)
    }

    /// Handles the nodes that expect a member of some shard at this node's address.
    pub(in crate::replication) fn check_claims(
        &mut self,
        raft: &Raft,
        seeds: &Seeds,
        reporter: &mut Reporter,
    ) -> Result<(), Exit> {
        if raft.member_list().is_empty() {
            self.search.accept_claim(&self.maps, &self.mesh, seeds)
        } else {
            founding::check_foreign_links(&self.maps, &self.mesh, raft, reporter)
        }
    }

    /// Searches for this node's shard. A member without a leader searches for the other members, which may have new addresses. If it is
    /// stranded, for example because the shard was founded again, it joins as a new node instead.
    pub(in crate::replication) fn continue_search(
        &mut self,
        view: &View,
        raft: &Raft,
        seeds: &Seeds,
    ) -> Finding {
        if raft.member_list().is_empty() {
            self.search.find_shard(&self.maps, &self.mesh, raft)
        } else if view.reachable_leader().is_some() {
            self.search.set_member(None, None)
        } else if self.maps.can_join_again(seeds)
            && self.search.is_stranded(&self.maps, &self.mesh, &self.role, raft)
        {
            Finding::Stranded(maps::join_again())
        } else {
            self.search.find_members(raft.member_list().cluster, &self.maps, &self.mesh)
        }
    }

    pub(in crate::replication) fn finish_refresh(
        &mut self,
        has_new_role: bool,
        view: &View,
        config: &Replication,
        seeds: &Seeds,
        raft: &mut Raft,
        links: &mut Links,
        reporter: &mut Reporter,
        cx: &mut impl DhtContext,
    ) {
        let own_state = states::own_state(view, config, &self.maps, links);
        self.maps.derive_first_map(&own_state, self.role.now(), &self.awareness, raft, reporter);
        let contacts = self.mesh.best_contacts(&self.maps);
        if let Some(topology) =
            self.states.update(own_state, &contacts, &self.maps, &self.mesh, &self.role, raft)
        {
            self.events.push(ShardEvent::Topology(topology));
        }
        if !self.mesh.links.is_empty() {
            self.mesh.send_hellos(self.hello(config, raft, links), &self.maps, cx);
        }
        if self.role.is_leader() {
            self.mesh.link_leaders(&contacts, &self.maps, &mut self.events, cx);
        }
        let wanted = self.role.contacts_shards(raft).then(|| self.wanted_addresses(&contacts, links, seeds));
        self.mesh.peers.set_tls(links.tls_mode());
        self.mesh.dial(wanted.unwrap_or_default(), &mut self.events, cx);
        self.request_newer_map(raft, seeds, cx);
        if self.role.is_leader() {
            self.lead(has_new_role, seeds, raft, links, cx);
        }
    }

    fn lead(
        &mut self,
        is_new_leader: bool,
        seeds: &Seeds,
        raft: &mut Raft,
        links: &mut Links,
        cx: &mut impl DhtContext,
    ) {
        if core::mem::take(&mut self.maps.has_stored_map) || is_new_leader {
            self.events.push(ShardEvent::MapStored);
        }
        self.states.inform_followers(&self.maps, &self.awareness, raft, links, cx);
        self.maps.store_newest(raft, cx);
        if let Some((coordinator, progress)) = self.coordination.progress_to_send(&self.maps, &self.mesh) {
            self.send_to_leader(coordinator, LeaderMessage::Progress(progress), cx);
        }
        if !self.maps.is_coordinator() {
            return self.requests.refuse_all(cx);
        }
        let must_stay_alone = growth::must_stay_alone(seeds, raft.member_list(), self.maps.newest());
        self.coordinate(must_stay_alone.then_some(&links.endpoint), raft, cx);
    }

    /// `lone_node` is this node's address if it [admits no other node](growth).
    fn coordinate(&mut self, lone_node: Option<&Endpoint>, raft: &mut Raft, cx: &mut impl DhtContext) {
        loop {
            let Self { maps, mesh, states, role, awareness, .. } = self;
            let leaders = Leaders { maps, mesh, states, role, awareness };
            if !self.requests.advance(&mut self.coordination, &leaders, raft, cx) {
                break;
            }
            for (shard, message) in self.requests.take_questions() {
                self.send_to_leader(shard, message, cx);
            }
        }
        if let Some(map) = self.maps.changeable(raft).filter(|_| !self.requests.is_planning()) {
            let Self { maps, mesh, states, role, awareness, .. } = self;
            let leaders = Leaders { maps, mesh, states, role, awareness };
            for (conn, why) in self.coordination.revise(&map, lone_node, &leaders, raft, cx) {
                self.mesh.send_refusal(conn, why, cx);
            }
        }
    }

    fn hello(&self, config: &Replication, raft: &Raft, links: &Links) -> Hello {
        let application = || self.search.application(config, &self.maps, &self.mesh, raft, links);
        let identity = self.states.identity(self.role.is_leader(), &self.maps);
        identity.map(Hello::Member).or_else(|| application().map(Hello::Applicant)).unwrap_or_default()
    }

    fn request_newer_map(&mut self, raft: &Raft, seeds: &Seeds, cx: &mut impl DhtContext) {
        let is_trusted = |link: &ShardLink| self.search.accepts_maps_from(link, &self.maps, seeds);
        if self.role.contacts_shards(raft)
            && self.maps.may_request(self.role.now())
            && let Some(conn) = self.mesh.link_with_newer_map(&self.maps, is_trusted)
        {
            self.maps.on_requested(self.role.now());
            self.mesh.send(&[conn], &NodeMessage::WantMap, cx);
        }
    }

    fn wanted_addresses(&self, contacts: &Contacts, links: &Links, seeds: &Seeds) -> Addresses {
        let mut wanted = BTreeMap::new();
        let mut found = BTreeSet::new();
        for link in self.mesh.links.values() {
            if let Some(shard) = self.mesh.shard_led_by(link, contacts, &self.maps) {
                found.insert(shard);
                wanted.extend(link.dialled.clone().map(|address| (address, Some(shard))));
            }
        }
        let mut needs_seeds = !self.role.is_leader();
        for shard in self.maps.newest().into_iter().flat_map(|map| &map.shards) {
            if found.contains(&shard.id)
                || !self.search.must_find(shard, &self.maps)
                || self.lets_other_dial(shard.id)
            {
                continue;
            }
            needs_seeds = true;
            let recent = self.states.current.get(&shard.id).into_iter().flat_map(|state| &state.members);
            let endpoints = recent.chain(&shard.members).map(|member| &member.endpoint);
            let others =
                endpoints.filter(|endpoint| !endpoint.host.is_empty() && **endpoint != links.endpoint);
            wanted.extend(others.map(|endpoint| (endpoint.link_address(), Some(shard.id))));
        }
        if needs_seeds && !self.maps.are_seeds_members() {
            seeds.others().for_each(|seed| _ = wanted.entry(seed.clone()).or_default());
        }
        wanted
    }

    /// Whether this leader has just lost its link to a shard, and should let that shard dial first. A new leader dials all shards at once.
    fn lets_other_dial(&self, shard: ShardId) -> bool {
        self.role.has_led_for(DIAL_DELAY_TICKS)
            && self.maps.own() < Some(shard)
            && self.states.ticks_without_leader(shard, &self.role) < DIAL_DELAY_TICKS
    }
}
