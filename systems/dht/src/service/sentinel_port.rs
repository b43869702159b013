//! The optional port on which a replicated node acts only as a Sentinel. Some clients refuse a Sentinel unless it identifies itself in its
//! reply to ROLE, which the ordinary port cannot do.
//!
//! No request on this port reads or changes data, so none waits for a lease, for a script or for the end of CLIENT PAUSE.

use super::DhtCore;
use super::dispatch::Parsed;
use super::pubsub::check_subscriber;
use crate::clients::session::Session;
use crate::membership::discovery::Discovery;
use crate::message::DhtContext;
use crate::stats::info::{self, ServerInfo};
use dht_data::commands::row::{Command, Handler, NO_AUTH};
use dht_data::commands::server_command::{InfoSections, Query, ServerCommand};
use dht_data::commands::table;
use dht_data::protocol::errors::{NOAUTH, Result};
use machine::Instant;
use std::net::SocketAddr;

/// The commands of the port. Of the subcommands of CLIENT, it has only those in [`CLIENT_SUBCOMMANDS`].
const COMMANDS: &str =
    "auth client hello info ping psubscribe punsubscribe quit role sentinel subscribe unsubscribe";
const CLIENT_SUBCOMMANDS: &str = "getname id info maint_notifications setinfo setname";

fn is_listed(name: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

impl DhtCore {
    pub(super) fn sentinel_port(&self) -> Option<SocketAddr> {
        self.replication.as_ref()?.sentinel_port
    }

    /// Checks and executes a request. `command` is the command whose name is the request's first word.
    pub(super) fn execute_at_sentinel_port(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        parsed: Parsed<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let words = parsed.words;
        if !is_listed(command.name, COMMANDS) {
            return Err(table::unknown_command(words));
        }
        self.engine.stats.command_read(command);
        let command = table::resolve(command, words)?;
        if command.name.strip_prefix("client|").is_some_and(|name| !is_listed(name, CLIENT_SUBCOMMANDS)) {
            return Err(
                "ERR the Sentinel port does not have this subcommand: use the node's ordinary port".into()
            );
        }
        // ROLE and INFO are open to everyone, because clients send them before they use a Sentinel.
        let describes_port = matches!(command.name, "role" | "info");
        if !(describes_port
            || command.has(NO_AUTH)
            || self.is_open_to_sentinel_clients(session, command, words))
        {
            if session.must_authenticate() {
                return Err(NOAUTH.into());
            }
            self.check_permission(session, command, words, cx)?;
        }
        check_subscriber(session, command)?;
        let request = parsed.request(command, session);
        let limits = self.config.limits;
        match command.handler {
            Handler::Server(parse) if describes_port => match parse(request.args(&limits, None))? {
                ServerCommand::Query(Query::Info(sections)) => {
                    self.reply_sentinel_info(session, &sections, cx.now())
                }
                _ => self.reply_sentinel_role(session),
            },
            _ => {
                self.execute_server_request(session, &request, cx);
                Ok(())
            }
        }
    }

    fn sentinel_name(&self) -> &str {
        &self.replication.as_ref().expect("only a replicated node has a Sentinel port").sentinel_name
    }

    fn reply_sentinel_role(&mut self, session: &mut Session) -> Result {
        let name = self.sentinel_name().to_owned();
        self.reply_resp(session, |writer| {
            writer.array(2);
            writer.bulk(b"sentinel");
            writer.array(1);
            writer.bulk(name.as_bytes());
        })
    }

    fn reply_sentinel_info(
        &mut self,
        session: &mut Session,
        sections: &InfoSections,
        now: Instant,
    ) -> Result {
        let port = self.sentinel_port().map_or(0, |at| at.port());
        let server = ServerInfo { port, tls_port: None, is_sentinel: true, ..self.server_info(None, now) };
        let discovery = Discovery {
            view: &self.view().for_client(session.info.is_tls),
            name: self.sentinel_name(),
            listener: session.info.listener,
            is_at_sentinel_port: true,
        };
        let text = info::for_sentinel(sections, &server, &discovery.info_lines());
        self.reply_resp(session, |writer| writer.verbatim(*b"txt", text.as_bytes()))
    }
}
