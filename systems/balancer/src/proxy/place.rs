//! A place at a replica on its way to the request that has got it.
//!
//! The core that frees a place sends it to the core of the first queued request. The limit on requests also bounds a replica's
//! connections, because many servers spend a thread on each. At that bound, the place travels through a core that has an idle connection,
//! and takes the connection along.
//!
//! The request owns the place all the time. If the request ends, its core releases the place at once, and ignores its later arrival.

use crate::balancing::Waiter;
use crate::message::{Context, Message};
use crate::replica_id::{PoolId, ReplicaIndex};
use machine::CoreId;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) pool: PoolId,
    pub(crate) index: ReplicaIndex,
    pub(crate) waiter: Waiter,
}

impl Place {
    pub(super) fn send(self, to: CoreId, cx: &mut impl Context) {
        let Waiter { core, ticket } = self.waiter;
        cx.send_to_core(to, Message::Place { pool: self.pool.0, index: self.index.0, core: core.0, ticket });
    }
}
