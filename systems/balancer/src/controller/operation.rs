//! The state of a deploy or another operation in progress. The `deploys` module advances it.

use super::wind_down::WindDown;
use crate::config::{History, OutputQuery, Version};
use crate::control::Requester;
use crate::replica_id::PoolId;
use machine::Instant;

/// An operator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Deploys the configured version, as a canary if a share of the requests is given.
    Deploy(Option<u32>),
    Rollback,
    /// Returns to the earlier version with this number, and ends the canary.
    RollbackTo(u32),
    /// Replaces the processes of the active version.
    Restart,
    Promote,
    Abort,
    Scale(usize),
}

#[derive(Debug)]
pub(crate) struct Operation {
    pub(super) order: Order,
    pub(super) requester: Requester,
    pub(super) stage: Stage,
    /// The pool of the release command, and later that of the new version.
    pub(super) candidate: Option<PoolId>,
    /// The version whose workers replace those of the active version, before that version itself becomes active.
    pub(super) workers_of: Option<Version>,
    /// Selects the lines of the replicas' output that are included in the response if the operation fails.
    pub(super) output: OutputQuery,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// The balancer is saving the version history, with a number reserved for the new version. The new version starts afterwards. Saving
    /// first matters if the application's first deploy fails: without a saved history, a restarted balancer would run the broken version,
    /// which is still in the configuration.
    Reserving { next: History },
    /// The old version must stop first. Its workers are stopping, and its replicas still serve.
    WindingDown { next: History, wind_down: WindDown },
    /// The old processes are stopping, because the new ones must not run beside them.
    Stopping { next: History },
    /// The release command is running.
    Releasing { next: History },
    /// The candidate, which is the new version, is starting without traffic. Until `patient_until`, failed health checks do not
    /// fail the operation. This grace period applies only to static replicas, which are external servers that the balancer does not start.
    Starting { next: History, patient_until: Instant, healthy_since: Option<Instant> },
    /// The old workers are stopping, or the new ones have been on probation since `started_at`. Afterwards, `next` is saved. It is `None` if
    /// the new version is active already.
    ReplacingWorkers { next: Option<History>, started_at: Option<Instant> },
    /// The new version has failed. The response waits until its processes have stopped, so that their output is complete.
    Failing { why: String },
    /// The version history that results from the operation is being saved.
    Committing,
    /// New replicas of the active version are starting.
    Growing,
}

impl Operation {
    pub(crate) fn name(&self) -> &'static str {
        match self.order {
            Order::Deploy(_) => "deploy",
            Order::Rollback | Order::RollbackTo(_) => "rollback",
            Order::Restart => "restart",
            Order::Promote => "promote",
            Order::Abort => "abort",
            Order::Scale(_) => "scale",
        }
    }
}
