//! Sets the users of the configuration, and reports ACL denials to other cores.

use super::Engine;
use crate::execution::outbox::{AclEvent, Shipment};
use dht_data::acl::table::UserTable;
use dht_data::keyspace::user_store::UserStore;
use machine::CoreId;

impl Engine {
    /// Sets the users of the configuration. It must be called before replication is enabled, and before the recovery.
    pub(crate) fn configure_users(&mut self, users: UserTable, has_file: bool) {
        self.common.users = users.into();
        self.stores[0].users = UserStore::new(self.common.users.clone(), has_file);
    }

    pub(crate) fn send_acl_event(&mut self, to: CoreId, event: AclEvent) {
        self.outbox.ship(to, Shipment::Acl(Box::new(event)));
    }

    /// After scripts have ended, sends their ACL denials to the client's core. That core adds the description of the client, which the ACL
    /// LOG needs.
    #[inline]
    pub(super) fn report_script_denials(&mut self, home: CoreId) {
        for (conn, denial) in core::mem::take(&mut self.stats.script_denials) {
            self.send_acl_event(home, AclEvent::DeniedInScript(conn, denial));
        }
    }
}
