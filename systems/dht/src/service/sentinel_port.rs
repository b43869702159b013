//! The optional port on which a replicated node acts only as a Sentinel. Some clients refuse a Sentinel unless it identifies itself in its
//! reply to ROLE, which the ordinary port cannot do.
//!
//! No request on this port reads or changes data, so none waits for a lease, for a script or for the end of CLIENT PAUSE.

use super::node::Node;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::role::Role;
use crate::membership::discovery::Discovery;
use crate::stats::info::{self, ServerInfo};
use dht_data::commands::request::Request;
use dht_data::commands::row::{Command, Handler};
use dht_data::commands::server_command::{Query, ServerCommand};
use dht_data::commands::table;
use dht_data::protocol::errors::Result;
use machine::Instant;

/// The commands of the port. Of the subcommands of CLIENT, it has only those in [`CLIENT_SUBCOMMANDS`].
const COMMANDS: &str =
    "auth client hello info ping psubscribe punsubscribe quit role sentinel subscribe unsubscribe";
const CLIENT_SUBCOMMANDS: &str = "getname id info maint_notifications setinfo setname";

fn is_listed(name: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Resolves a request, and fails if the port does not have its command.
pub(super) fn resolve(
    command: &'static Command,
    words: &[&[u8]],
    engine: &mut Engine,
) -> Result<&'static Command> {
    if !is_listed(command.name, COMMANDS) {
        return Err(table::unknown_command(words));
    }
    engine.stats.command_read(command);
    let command = table::resolve(command, words)?;
    if command.name.strip_prefix("client|").is_some_and(|name| !is_listed(name, CLIENT_SUBCOMMANDS)) {
        return Err(
            "ERR the Sentinel port does not have this subcommand: use the node's ordinary port".into()
        );
    }
    Ok(command)
}

/// Replies to ROLE or INFO.
pub(super) fn describe(
    session: &mut Session,
    request: &Request<'_>,
    now: Instant,
    clients: &mut Clients,
    role: &Role,
    node: &Node,
) -> Result {
    let Handler::Server(parse) = request.command.handler else { unreachable!("both are server commands") };
    let ServerCommand::Query(Query::Info(sections)) = parse(request.args(node.limits(), None))? else {
        return clients.reply_resp(session, |writer| {
            writer.array(2);
            writer.bulk(b"sentinel");
            writer.array(1);
            writer.bulk(node.sentinel_name().as_bytes());
        });
    };
    let port = node.sentinel_port().map_or(0, |at| at.port());
    let server = ServerInfo { port, tls_port: None, is_sentinel: true, ..node.server_info(None, now) };
    let discovery = Discovery {
        view: &role.view().for_client(session.info.is_tls),
        name: node.sentinel_name(),
        listener: session.info.listener,
        is_at_sentinel_port: true,
    };
    let text = info::for_sentinel(&sections, &server, &discovery.info_lines());
    clients.reply_resp(session, |writer| writer.verbatim(*b"txt", text.as_bytes()))
}
