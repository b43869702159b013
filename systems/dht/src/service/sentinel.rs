//! Lets Sentinel clients find the leader: SENTINEL, its events, and the few commands that such a client may use without a password.

use super::node::Node;
use crate::clients::session::Session;
use crate::clients::{Clients, Port};
use crate::execution::engine::Engine;
use crate::execution::role::Role;
use crate::membership::discovery::{Announcer, Discovery, UNKNOWN_NAME};
use crate::membership::view::View;
use crate::message::DhtContext;
use dht_data::commands::needs::is_sentinel_topic;
use dht_data::commands::row::Command;
use dht_data::commands::server_command::{ClusterChange, Query, SentinelCommand};
use dht_data::protocol::errors::{Error, Result};

/// The limits on the subscriptions of a client that has not authenticated. They bound its memory, and the cost of its patterns.
const ANONYMOUS_TOPICS_MAX: usize = 32;
const ANONYMOUS_TOPIC_BYTES_MAX: usize = 64;

/// Produces Sentinel events such as `+switch-master`. Plain clients and TLS clients are given different addresses, so each group has its
/// own announcer.
#[derive(Debug, Default)]
pub(super) struct Sentinel {
    plain: Announcer,
    tls: Announcer,
}

impl Sentinel {
    /// Compares a new view with the current one, and publishes the resulting Sentinel events to the subscribers on this core. It must be
    /// called before the new view is stored.
    pub(super) fn announce_view(
        &mut self,
        new: &View,
        clients: &mut Clients,
        engine: &mut Engine,
        node: &Node,
        cx: &mut impl DhtContext,
    ) {
        let (Some(state), Some(replication)) = (engine.role.replicated(), &node.config.replication) else {
            return;
        };
        for (announcer, is_tls) in [(&mut self.plain, false), (&mut self.tls, true)] {
            let [old, new] = [&state.view, new].map(|view| view.for_client(is_tls));
            for (channel, message) in announcer.events(&replication.sentinel_name, &old, &new) {
                engine.stats.counters.overfull_closed +=
                    clients.announce(channel, &message, is_tls, cx) as u64;
            }
        }
    }
}

/// Replies to a SENTINEL command, or returns the query that executes it.
pub(super) fn execute(
    session: &mut Session,
    command: SentinelCommand<'_>,
    clients: &mut Clients,
    role: &Role,
    node: &Node,
) -> Result<Option<Query>> {
    let (Some(state), Some(replication)) = (role.replicated(), &node.config.replication) else {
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
            let _ = clients.try_reply(session, |reply| discovery.reply(query, name, &mut reply.resp()));
            Ok(None)
        }
        SentinelCommand::Failover(name) if name != discovery.name.as_bytes() => Err(UNKNOWN_NAME),
        SentinelCommand::Failover(_) => failover_query(None, role).map(Some),
    }
}

/// Returns the query that transfers the leadership. If `to` is given, it is the host and port of the next leader.
pub(super) fn failover_query(to: Option<(&[u8], i64)>, role: &Role) -> Result<Query> {
    let find = |(host, port): (&[u8], i64)| {
        let mut followers = role.optional_view().into_iter().flat_map(View::followers);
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
    Ok(Query::ChangeCluster(ClusterChange::Transfer(successor)))
}

/// Whether a request is allowed without authentication, which is the case for the few commands that Sentinel clients need. An
/// unauthenticated client receives no messages other than Sentinel's events.
pub(super) fn is_open(session: &Session, command: &Command, words: &[&[u8]], node: &Node) -> bool {
    node.config.replication.is_some()
        && match command.name {
            "client|setinfo"
            | "client|setname"
            | "client|maint_notifications"
            | "unsubscribe"
            | "punsubscribe" => true,
            "ping" => session.preferences.is_sentinel_client || session.is_subscriber(),
            "subscribe" | "psubscribe" => {
                let is_open = |name: &&[u8]| {
                    name.len() <= ANONYMOUS_TOPIC_BYTES_MAX
                        && is_sentinel_topic(name, session.preferences.is_sentinel_client)
                };
                session.topic_count() + words[1..].len() <= ANONYMOUS_TOPICS_MAX
                    && words[1..].iter().all(is_open)
            }
            _ => false,
        }
}
