//! The state of a client from WATCH or MULTI until the end of EXEC.

use crate::execution::transaction::{Queued, WatchedKeys};
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Error;

#[derive(Debug, Default)]
pub(crate) struct ExecState {
    pub(crate) multi: Option<Box<Multi>>,
    pub(crate) deferred: Option<Box<Deferred>>,
    pub(crate) watched: WatchedKeys,
}

impl ExecState {
    pub(super) fn is_empty(&self) -> bool {
        self.multi.is_none() && self.deferred.is_none() && self.watched.is_empty()
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.multi.as_ref().map_or(0, |multi| multi.queued.requests.len() + multi.deferred.len())
    }
}

/// The commands that a client has queued since MULTI.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    pub(crate) queued: Queued,
    /// The database that the next queued command uses.
    pub(crate) database: u8,
    /// The queued commands that concern the connection or the server. They do not access keys.
    pub(crate) deferred: Buffer,
    /// At least one queued command uses a key that this core does not own, or is not a plain command on keys.
    pub(crate) needs_transaction: bool,
    /// The epoch of the arrangement at the time of MULTI. `needs_transaction` is valid only in that epoch.
    pub(crate) epoch: u32,
    /// A CLIENT command that may turn tracking on has been queued. EXEC executes that command only after the commands on keys, which would
    /// be too late to track their reads. So every read that is queued after the CLIENT command is tracked as a precaution.
    pub(crate) tracks_all_reads: bool,
    /// A command was refused, so EXEC will fail.
    pub(crate) has_failed: bool,
    /// The error reply for EXEC. It is set if another node has forwarded this transaction and one of the commands was refused. The error
    /// includes the reason for the first refusal, because the forwarding node gives the client only EXEC's reply.
    pub(crate) forwarded_abort: Option<Error>,
}

/// The commands of a running EXEC that concern the connection or the server.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    pub(crate) requests: Buffer,
    /// The start of the next request.
    pub(crate) position: Mark,
}
