//! Finds the replicas that are busy with a long request, such as a slow upload, so that other requests can avoid them.
//!
//! A replica may handle only one request at a time, and each core sees only its own requests. While a core has requests in flight, it
//! therefore checks which replicas have had no pause since the previous check, and reports each change to all cores. Short requests and
//! a steady overload change nothing, so they cause no messages.

use super::Proxy;
use crate::message::{Context, Message};
use crate::replica_id::{PoolId, ReplicaInstance};
use machine::TimerId;
use std::time::Duration;

/// The service's timer for [`Proxy::check_busy_replicas`].
pub(crate) const BUSY_CHECK: TimerId = TimerId(8);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Proxy {
    #[inline]
    pub(super) fn schedule_busy_check(&mut self, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.is_busy_check_due, true) {
            cx.set_timer(BUSY_CHECK, CHECK_INTERVAL);
        }
    }

    pub(crate) fn check_busy_replicas(&mut self, cx: &mut impl Context) {
        self.is_busy_check_due = false;
        if self.is_shutting_down {
            return;
        }
        for (id, pool) in self.pools.iter_mut() {
            pool.view.check_busy(|replica, is_busy| {
                cx.send_to_all_cores(Message::ReplicaBusy {
                    pool: id.0,
                    index: replica.index.0,
                    id: replica.id,
                    is_busy,
                });
            });
        }
        if self.pools.iter().any(|pool| pool.view.in_flight() > 0) {
            self.schedule_busy_check(cx);
        }
    }

    pub(crate) fn on_replica_busy(&mut self, pool: PoolId, replica: ReplicaInstance, is_busy: bool) {
        if let Some(pool) = self.pools.get_mut(pool) {
            pool.view.count_busy(replica, is_busy);
        }
    }
}
