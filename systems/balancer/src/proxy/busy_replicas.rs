//! Finds the replicas that are busy with a long request, such as a slow upload, so that other requests can avoid them.
//!
//! A replica may handle only one request at a time, and each core sees only its own requests. While a core has requests in flight, it
//! therefore checks which replicas have had no pause since the previous check, and reports each change to all cores. Short requests and
//! a steady overload change nothing, so they cause no messages.

use super::applications::Pools;
use crate::message::{Context, Message};
use crate::replica_id::{PoolId, ReplicaInstance};
use crate::timer::{Timer, Timers};
use std::time::Duration;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Pools {
    pub(crate) fn check_busy(&mut self, timers: &mut Timers, cx: &mut impl Context) {
        for (id, pool) in self.iter_mut() {
            pool.view.check_busy(|replica, is_busy| {
                cx.send_to_all_cores(Message::ReplicaBusy {
                    pool: id.0,
                    index: replica.index.0,
                    id: replica.id,
                    is_busy,
                });
            });
        }
        if self.iter().any(|pool| pool.view.in_flight() > 0) {
            timers.schedule(Timer::BusyCheck, CHECK_INTERVAL, cx);
        }
    }

    pub(crate) fn on_replica_busy(&mut self, pool: PoolId, replica: ReplicaInstance, is_busy: bool) {
        if let Some(pool) = self.get_mut(pool) {
            pool.view.count_busy(replica, is_busy);
        }
    }
}
