//! Describes the state of the cluster to the cores and to the operator.

use super::Replica;
use crate::membership::view::{MemberView, Standing, View};
use crate::message::{DhtContext, FromSequencer, Message};
use crate::replication::protocol::Status;
use crate::stats::core_stats::CoreStats;
use machine::{Metrics, NodeId};
use wire::link_tls::LinkTls;

impl Replica {
    pub(crate) fn view(&self) -> View {
        let (voters, progress) = (self.group.members().voters, self.group.progress());
        let members = self.member_list().members.iter().map(|member| {
            let is_me = member.node == self.me();
            let status = self.links.status_of(member.node);
            let replicated = progress.iter().find(|(node, _)| node.0 == member.node).map(|(_, index)| *index);
            let health =
                if is_me { self.health.clone() } else { status.map(Status::health).unwrap_or_default() };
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
                    None => self
                        .published
                        .member(member.node)
                        .map(|known| known.tls_address.clone())
                        .unwrap_or_default(),
                },
                sentinel_port: match status {
                    Some(status) => status.sentinel_port(),
                    None => self.published.member(member.node).and_then(|known| known.sentinel_port),
                },
                standing: match voters.contains(&NodeId(member.node)) {
                    _ if member.is_leaving => Standing::Leaving,
                    true => Standing::Voter,
                    false => Standing::Learner,
                },
                has_different_data: self.checks.different.contains(&member.node),
                snapshot_bytes: self.transferred_bytes(member.node),
                different_options: status.map(|status| self.different_options(status)).unwrap_or_default(),
                is_plain: self.config.link_tls == LinkTls::Off
                    || self.links.tls_support.is_plain(member.node),
                stores_settings: self.stores_settings(member.node),
                is_reachable: is_me || status.is_some(),
                is_disk_full: if is_me {
                    self.is_disk_full
                } else {
                    status.is_some_and(|status| status.is_disk_full)
                },
                is_disk_hung: health.is_disk_hung,
                is_syncing: health.is_syncing,
                has_diverged: self.links.has_diverged(member.disk),
                unlinked: self
                    .member_list()
                    .members
                    .iter()
                    .map(|other| other.node)
                    .filter(is_unlinked)
                    .collect(),
                index: if is_me {
                    self.group.applied()
                } else {
                    replicated.or(status.map(|status| status.applied)).unwrap_or(0)
                },
            }
        });
        View {
            cluster: self.member_list().cluster,
            node: self.me(),
            term: self.group.term(),
            leader: self.group.leader().filter(|_| !self.has_ended).map(|node| node.0),
            elections: self.elections,
            transfers: self.transfers_begun,
            requires_tls: self.links.tls_support.effective(self.config.link_tls) == LinkTls::Required,
            lacks_data: !self.has_data(),
            committed: self.group.committed(),
            members: members.collect(),
        }
    }

    /// Sends the view to all cores if it has changed.
    pub(super) fn publish_view(&mut self, cx: &mut impl DhtContext) {
        let view = self.view().without_indexes();
        if view != self.published {
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::View(Box::new(view.clone()))));
            self.published = view;
            self.shards.is_stale = true;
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
