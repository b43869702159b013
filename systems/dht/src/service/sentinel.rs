//! Lets Sentinel clients find the leader: SENTINEL, its events, and the few commands that such a client may use without a password.

use super::DhtCore;
use crate::clients::Port;
use crate::clients::session::Session;
use crate::membership::discovery::{Discovery, UNKNOWN_NAME};
use crate::membership::view::View;
use crate::message::DhtContext;
use dht_data::commands::needs::is_sentinel_topic;
use dht_data::commands::row::Command;
use dht_data::commands::server_command::{ClusterChange, Query, SentinelCommand};
use dht_data::protocol::errors::{Error, Result};

/// The limits on the subscriptions of a client that has not authenticated. They bound its memory, and the cost of its patterns.
const ANONYMOUS_TOPICS_MAX: usize = 32;
const ANONYMOUS_TOPIC_BYTES_MAX: usize = 64;

impl DhtCore {
    /// Returns this node's view of the cluster, or `None` without replication. The log indexes in the view are not kept up to date.
    pub(super) fn optional_view(&self) -> Option<&View> {
        self.engine.role.optional_view()
    }

    pub(super) fn execute_sentinel_command(
        &mut self,
        session: &mut Session,
        command: SentinelCommand<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let (Some(state), Some(replication)) = (self.engine.role.replicated(), &self.replication) else {
            unreachable!("only a replicated node has the command")
        };
        let discovery = Discovery {
            view: &state.view.for_client(session.info.is_tls),
            name: &replication.sentinel_name,
            listener: session.info.listener,
            is_at_sentinel_port: session.port == Port::Sentinel,
        };
        match command {
            SentinelCommand::Ask { query, name } => {
                let _ =
                    self.clients.try_reply(session, |reply| discovery.reply(query, name, &mut reply.resp()));
                Ok(())
            }
            SentinelCommand::Failover(name) if name != discovery.name.as_bytes() => Err(UNKNOWN_NAME),
            SentinelCommand::Failover(_) => self.fail_over(session, None, cx),
        }
    }

    /// Begins a transfer of the leadership. If `to` is given, it is the host and port of the member that should become the leader.
    pub(super) fn fail_over(
        &mut self,
        session: &mut Session,
        to: Option<(&[u8], i64)>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let find = |(host, port): (&[u8], i64)| {
            let mut followers = self.optional_view().into_iter().flat_map(View::followers);
            let found = followers.find(|member| {
                [&member.endpoint, &member.tls_endpoint()]
                    .iter()
                    .any(|at| at.host.as_bytes() == host && i64::from(at.port) == port)
            });
            found
                .map(|member| member.node)
                .ok_or(Error::new("ERR FAILOVER target HOST and PORT is not a replica."))
        };
        let successor = to.map(find).transpose()?;
        self.query_every_core(session, Query::ChangeCluster(ClusterChange::Transfer(successor)), cx)
    }

    /// Whether a request is allowed without authentication, which is the case for the few commands that Sentinel clients need. An
    /// unauthenticated client receives no messages other than Sentinel's events.
    pub(super) fn is_open_to_sentinel_clients(
        &self,
        session: &Session,
        command: &Command,
        words: &[&[u8]],
    ) -> bool {
        self.replication.is_some()
            && match command.name {
                "client|setinfo"
                | "client|setname"
                | "client|maint_notifications"
                | "unsubscribe"
                | "punsubscribe" => true,
                "ping" => session.is_sentinel_client || session.is_subscriber(),
                "subscribe" | "psubscribe" => {
                    let is_open = |name: &&[u8]| {
                        name.len() <= ANONYMOUS_TOPIC_BYTES_MAX
                            && is_sentinel_topic(name, session.is_sentinel_client)
                    };
                    session.topic_count() + words[1..].len() <= ANONYMOUS_TOPICS_MAX
                        && words[1..].iter().all(is_open)
                }
                _ => false,
            }
    }

    /// Compares a new view with the current one, and publishes the resulting Sentinel events to the subscribers on this core. It must be
    /// called before the new view is stored.
    pub(super) fn announce_view(&mut self, new: &View, cx: &mut impl DhtContext) {
        let (Some(state), Some(replication)) = (self.engine.role.replicated(), &self.replication) else {
            return;
        };
        for (announcer, is_tls) in [(&mut self.announcer, false), (&mut self.tls_announcer, true)] {
            let [old, new] = [&state.view, new].map(|view| view.for_client(is_tls));
            for (channel, message) in announcer.events(&replication.sentinel_name, &old, &new) {
                self.engine.stats.counters.overfull_closed +=
                    self.clients.announce(channel, &message, is_tls, cx) as u64;
            }
        }
    }
}
