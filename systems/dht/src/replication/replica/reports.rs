//! Collects the state of all parts into a status for other nodes, and into a view for the cores and the operator.

use super::Replica;
use crate::membership::view::{MemberView, Standing, View};
use crate::message::DhtContext;
use crate::replication::links::source_host;
use crate::replication::protocol::Control;
use crate::replication::{Status, clocks};
use crate::stats::core_stats::CoreStats;
use machine::{Address, ConnId, Metrics, NodeId};
use wire::link_tls::LinkTls;

impl Replica {
    pub(super) fn tick_health(&mut self, ticks: u64, cx: &mut impl DhtContext) {
        if self.has_data() && !self.is_suspended() && self.health.is_probe_due(ticks, &self.raft) {
            self.raft.probe_disk(&mut self.snapshots.log_bytes, cx);
        }
        let is_ready = self.has_data() && !self.joining.is_forming(&self.raft, &self.shards);
        if self.health.update(is_ready, &self.raft, &self.links, &mut self.reporter) {
            self.send_status_to_all(cx);
        }
    }

    pub(super) fn send_status(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let dialled = self.links.dialled_address(conn);
        let is_other_member = |address: &Address| {
            self.raft.member_list().members.iter().any(|member| {
                member.node != self.raft.me()
                    && !member.is_leaving
                    && member.endpoint.link_address() == *address
            })
        };
        let theirs = self.links.status_on(conn);
        let state = Status::state_options(
            &self.health.report,
            cx.wall_time(),
            self.raft.entries.history.end(),
            self.links.has_diverged_on(conn),
            self.joining.offer_to_form(&self.raft, &self.shards),
            self.joining.must_stay_alone(&self.raft, &self.shards),
        );
        let status = Status {
            process: self.links.process,
            disk: self.raft.disk(),
            endpoint: self.links.endpoint.clone(),
            member_list: self.raft.member_list().clone(),
            is_joining: theirs
                .is_some_and(|theirs| self.joining.applies_to(theirs, &self.raft, &self.shards)),
            last_node_seen: self.links.last_node_seen(conn),
            expects_member: dialled.is_some_and(is_other_member),
            seen_from: source_host(&self.links.peers, conn),
            is_disk_full: self.health.is_disk_full,
            election_timeout_us: self.config.election_timeout.as_micros() as u64,
            options: self.options.compared().chain(Status::own_options(&self.config)).chain(state).collect(),
            applied: self.raft.group.applied(),
            log_end: (self.raft.group.last_term(), self.raft.group.last_index()),
            checksum: self.checks.result,
        };
        self.links.send(conn, &Control::Status(Box::new(status)), cx);
    }

    pub(super) fn send_status_to_all(&mut self, cx: &mut impl DhtContext) {
        self.links.all().into_iter().for_each(|conn| self.send_status(conn, cx));
    }

    pub(crate) fn view(&self) -> View {
        let voters = self.raft.group.members().voters;
        let progress = self.raft.group.progress();
        let all = &self.raft.member_list().members;
        let offset = |node| if node == self.raft.me() { Some(0) } else { self.links.clock_offset(node) };
        let clock_errors = clocks::errors(all.iter().map(|member| offset(member.node)).collect());
        let members = all.iter().zip(clock_errors).map(|(member, clock_error_seconds)| {
            let is_me = member.node == self.raft.me();
            let status = self.links.status_of(member.node);
            let known = self.views.published.member(member.node);
            let replicated = progress.iter().find(|(node, _)| node.0 == member.node).map(|(_, index)| *index);
            let health = if is_me {
                self.health.report.clone()
            } else {
                status.map(Status::health).unwrap_or_default()
            };
            let is_unlinked = |other: &u16| {
                *other != member.node && health.links.as_ref().is_some_and(|links| !links.contains(other))
            };
            MemberView {
                node: member.node,
                disk: member.disk,
                // Prefer the address that the member reports itself. If its address has changed, the member list may still have the old
                // one.
                endpoint: [is_me.then_some(&self.links.endpoint), status.map(|status| &status.endpoint)]
                    .into_iter()
                    .flatten()
                    .find(|endpoint| !endpoint.host.is_empty())
                    .unwrap_or(&member.endpoint)
                    .clone(),
                tls_address: match status {
                    _ if is_me => self.config.tls_address.clone(),
                    Some(status) => status.tls_address(),
                    None => known.map(|known| known.tls_address.clone()).unwrap_or_default(),
                },
                sentinel_port: match status {
                    Some(status) => status.sentinel_port(),
                    None => known.and_then(|known| known.sentinel_port),
                },
                standing: match voters.contains(&NodeId(member.node)) {
                    _ if member.is_leaving => Standing::Leaving,
                    true => Standing::Voter,
                    false => Standing::Learner,
                },
                has_different_data: self.checks.different.contains(&member.node),
                snapshot_bytes: self.transfers.transferred_bytes(member.node),
                different_options: status.map(|status| self.options.differences(status)).unwrap_or_default(),
                is_plain: self.links.is_plain(member.node),
                is_reachable: is_me || status.is_some(),
                is_disk_full: if is_me {
                    self.health.is_disk_full
                } else {
                    status.is_some_and(|status| status.is_disk_full)
                },
                is_disk_hung: health.is_disk_hung,
                slow_disk_ms: health.slow_disk_ms,
                clock_error_seconds,
                is_syncing: health.is_syncing,
                has_diverged: self.links.has_diverged(member.disk),
                unlinked: all.iter().map(|other| other.node).filter(is_unlinked).collect(),
                index: if is_me {
                    self.raft.group.applied()
                } else {
                    replicated.or(status.map(|status| status.applied)).unwrap_or(0)
                },
            }
        });
        View {
            cluster: self.raft.member_list().cluster,
            node: self.raft.me(),
            term: self.raft.group.term(),
            leader: self.raft.group.leader().filter(|_| !self.raft.has_ended()).map(|node| node.0),
            elections: self.views.elections,
            transfers: self.transfers.begun,
            requires_tls: self.links.tls_mode() == LinkTls::Required,
            lacks_data: !self.has_data(),
            committed: self.raft.group.committed(),
            members: members.collect(),
        }
    }

    pub(super) fn publish_view(&mut self, cx: &mut impl DhtContext) {
        if self.views.publish(self.view(), cx) {
            self.shards.events.is_stale = true;
        }
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        self.links.write_metrics(into);
    }

    pub(crate) fn report(&self, stats: &mut CoreStats) {
        stats.view = Some(self.view());
        self.snapshots.report(stats);
    }
}
