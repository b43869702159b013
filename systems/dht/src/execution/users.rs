//! Keeps this core's copy of the users, which stays available while the store is lent to a transaction. This module also reports ACL
//! denials to other cores.

use super::{AT_HOME, Engine};
use crate::acl::table::UserTable;
use crate::execution::outbox::{AclEvent, Shipment};
use crate::keyspace::user_store::UserStore;
use machine::CoreId;
use std::sync::Arc;

impl Engine {
    /// Sets the users of the configuration. It must be called before replication is enabled, and before the recovery.
    pub(crate) fn configure_users(&mut self, users: UserTable, has_file: bool) {
        self.store.as_mut().expect(AT_HOME).users = UserStore::new(users.into(), has_file);
        self.copy_users();
    }

    /// Must be called whenever the users of the store may have changed, before the store can be lent again.
    pub(super) fn copy_users(&mut self) {
        if let (Some(state), Some(store)) = (self.role.replicated_mut(), &self.store)
            && store.programs.version.changes > 0
        {
            self.were_users_outdated |= state.lacks_users() && !Arc::ptr_eq(&store.users.table, &self.users);
            state.has_shared_users = true;
        }
        if let Some(store) = self.store.as_ref().filter(|store| !Arc::ptr_eq(&store.users.table, &self.users))
        {
            self.users = store.users.table.clone();
        }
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
