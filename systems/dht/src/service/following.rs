//! Handles the client commands that control [REPLICAOF](crate::replicaof), and unblocks waiting clients when this node becomes a replica of
//! a Redis server.

use super::DhtCore;
use crate::clients::client_info::Purpose;
use crate::clients::session::Session;
use crate::message::DhtContext;
use crate::replicaof::FROM_SENTINEL;
use dht_data::commands::request;
use dht_data::commands::server_command::RoleChange;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::protocol::errors::{Error, Result};

const REPLICAOF: usize = id_of("replicaof");

const STATIC_NODES: Error = Error::new(
    "ERR nodes that share their keys through --nodes cannot follow a Redis server: use dht export and dht import",
);
const UNBLOCKED: Error = Error::new(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);

impl DhtCore {
    pub(super) fn change_role(&mut self, session: &mut Session, change: RoleChange) -> Result {
        if matches!(change, RoleChange::Follow(_)) && self.engine.cluster.has_other_nodes() {
            return Err(STATIC_NODES);
        }
        // After a FAILOVER, the former primary expects to replicate from this node over this connection. This node will send it no writes,
        // so close the connection. Otherwise the former primary would report a working link.
        session.is_closing |= matches!(change, RoleChange::TakeOver { .. });
        session.is_at_barrier = true;
        self.engine.change_role(change, session.reserve_reply(), session.info.is_redis_sentinel());
        Ok(())
    }

    /// Fails if a Sentinel has queued REPLICAOF while this node follows no primary. The whole transaction must then be discarded, because
    /// it also disconnects all clients, and the Sentinel keeps repeating it.
    ///
    /// A Sentinel whose CLIENT SETNAME was refused has no name, so it is also recognized by the commands of its transaction.
    pub(super) fn check_queued_role_change(&self, session: &mut Session) -> Result {
        let Some(multi) = &session.multi else { return Ok(()) };
        let (mut changes_role, mut rewrites, mut kills) = (false, false, false);
        request::for_each(&multi.deferred, |request| match request.command.name {
            "replicaof" | "slaveof" => changes_role = true,
            "config|rewrite" => rewrites = true,
            "client|kill" => kills = true,
            _ => {}
        });
        if changes_role && rewrites && kills {
            session.info.purpose = Purpose::Supervision;
        }
        let is_refused = changes_role && session.info.is_redis_sentinel() && self.engine.primary().is_none();
        if is_refused { Err(FROM_SENTINEL) } else { Ok(()) }
    }

    /// Executes `CONFIG SET replicaof`, which also needs the permission for REPLICAOF.
    pub(super) fn configure_role(
        &mut self,
        session: &mut Session,
        change: RoleChange,
        cx: &mut impl DhtContext,
    ) -> Result {
        self.check_permission(session, &COMMANDS[REPLICAOF], &[b"replicaof", b"", b""], cx)?;
        self.change_role(session, change)
    }

    #[inline]
    pub(super) fn continue_following(&mut self, cx: &mut impl DhtContext) {
        self.engine.run_receiver(&self.config, self.tls.port, self.shutdown.is_running(), cx);
        if self.engine.take_must_unblock_clients() {
            for conn in self.clients.find(Session::is_waiting) {
                self.clients.interrupt_wait(conn, Some(UNBLOCKED), cx);
            }
        }
    }
}
