//! Handles the client commands that control [REPLICAOF](crate::replicaof), and unblocks waiting clients when this node becomes a replica of
//! a Redis server.

use super::Dht;
use crate::clients::session::Session;
use crate::commands::server_command::RoleChange;
use crate::commands::table::{COMMANDS, id_of};
use crate::message::DhtContext;
use crate::protocol::errors::{Error, Result};

const REPLICAOF: usize = id_of("replicaof");

const STATIC_NODES: Error = Error::new(
    "ERR nodes that share their keys through --nodes cannot follow a Redis server: use dht export and dht import",
);
const UNBLOCKED: Error = Error::new(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);

impl Dht {
    pub(super) fn change_role(&mut self, session: &mut Session, change: RoleChange) -> Result {
        if matches!(change, RoleChange::Follow(_)) && self.engine.cluster.has_other_nodes() {
            return Err(STATIC_NODES);
        }
        // After a FAILOVER, the former primary expects to replicate from this node over this connection. This node will send it no writes,
        // so close the connection. Otherwise the former primary would report a working link.
        session.is_closing |= matches!(change, RoleChange::TakeOver { .. });
        session.is_at_barrier = true;
        self.engine.change_role(change, session.reserve_reply());
        Ok(())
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
