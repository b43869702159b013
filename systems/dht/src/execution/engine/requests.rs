//! Executes requests whose keys are on this core and not locked. Every execution begins with an admission, and ends with the decision
//! whether its reply must wait.

use super::Engine;
use crate::execution::call;
use crate::execution::exec::{self, EXEC_REPLY_MAX};
use crate::execution::ownership::check_served;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::{Admission, Queued, Retry, WatchedKeys};
use crate::message::LogState;
use dht_data::acl::user::User;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{Command, DENYOOM, INTERNAL, ProgramName, READONLY, WRITE};
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::{Reply, ReplyTo};
use state::Slot;
use state::table::EntryLocation;

impl Engine {
    /// Whether this core can execute a request on one key now.
    #[inline]
    pub(crate) fn can_execute(&self, request: &Request<'_>) -> bool {
        self.cluster.is_own(request.slot)
            && self.scheduler.locks.allows(request.slot, request.command.may_change_keys())
    }

    /// Whether this core can execute a request on these slots now.
    pub(crate) fn can_execute_on(&self, slots: &[Slot]) -> bool {
        self.scheduler.locks.is_idle()
            && !self.data.stores.is_empty()
            && slots.iter().all(|slot| self.cluster.is_own(*slot))
    }

    /// Executes a request whose keys are on this core and not locked, and appends its reply.
    ///
    /// Returns whether the reply must be [held](Self::hold) until the log is durable.
    #[inline]
    pub(crate) fn execute(
        &mut self,
        request: &Request<'_>,
        first_key: Option<EntryLocation>,
        into: &mut Buffer,
    ) -> bool {
        let command = request.command;
        self.surveys.record(request);
        let result = Reply::write(into, request.reply_to.format, |reply| {
            if command.has(WRITE | self.following.refused()) {
                self.admit_write(command.has(DENYOOM).then_some(|| request.bytes()))?;
            }
            let is_served = self.slots().serves(request.slot);
            let mut keyspace = self.data.keyspace();
            if !is_served {
                check_served(request, &keyspace)?;
            }
            call(request, self.settings.limits(), first_key, &mut keyspace, reply)
        });
        if let Err(error) = result {
            self.stats.failed(command, &error);
        }
        self.end_direct_execution()
    }

    /// Whether a client's command only reads the whole key space, and this core can execute it now without a `Transaction`. If so, the
    /// next reply waits for all earlier writes, and the caller must [`execute`](Self::execute) the command.
    pub(crate) fn begin_read_of_all_keys(&mut self, command: &Command) -> bool {
        let is_possible = command.flags & (READONLY | INTERNAL) == READONLY
            && command.keys.is_empty()
            && self.cluster.arrangement().data_cores == 1
            && self.can_execute_on(&[]);
        if is_possible {
            self.data.journal.observe_all();
        }
        is_possible
    }

    /// Ends a client's watches, and executes its queued data commands. All keys of both must be on this core and unlocked. The commands
    /// need no `Transaction` and no locks, because nothing else runs on this core meanwhile.
    ///
    /// Returns whether the reply must be [held](Self::hold) until the log is durable.
    pub(crate) fn execute_queued(
        &mut self,
        queued: &Queued,
        watched: &WatchedKeys,
        ReplyTo { conn, format, .. }: ReplyTo,
        into: &mut Buffer,
    ) -> bool {
        let bytes = (queued.flags & DENYOOM != 0).then_some(|| queued.requests.len());
        let admission = if queued.flags & (WRITE | self.following.refused()) != 0 {
            self.admit_write(bytes)
        } else {
            Ok(())
        };
        let mut keyspace = self.data.keyspace();
        keyspace.client = conn.to_bits();
        let mut is_allowed = false;
        let opening = Reply::write(into, format, |reply| {
            is_allowed = exec::open(queued.count, watched, admission, &mut keyspace, reply)?;
            Ok(())
        });
        opening.err().inspect(|error| self.stats.error(error));
        if !is_allowed {
            return self.end_direct_execution();
        }
        let length_max = into.charged_len() + EXEC_REPLY_MAX;
        request::for_each(&queued.requests, |request| {
            self.surveys.record(request);
            let result =
                exec::execute_one(request, self.settings.limits(), &mut keyspace, format, length_max, into);
            result.err().inspect(|error| self.stats.failed(request.command, error));
        });
        self.end_direct_execution()
    }

    /// Whether [`execute_script`](Self::execute_script) can be used for a request whose declared keys are in `slots`.
    pub(crate) fn can_execute_script(&self, request: &Request<'_>, slots: &[Slot]) -> bool {
        self.can_execute_on(slots)
            && (self.cluster.arrangement().data_cores == 1 || !self.scheduler.undeclared.contains(request))
    }

    /// Runs a script without a transaction, and appends its reply. The script can use any key that this core owns.
    ///
    /// Returns whether the reply must be [held](Self::hold) until the log is durable. If the script must be retried, its changes are rolled
    /// back and the reason is returned as the error.
    pub(crate) fn execute_script(
        &mut self,
        request: &Request<'_>,
        name: ProgramName,
        user: Option<&User>,
        into: &mut Buffer,
    ) -> core::result::Result<bool, Retry> {
        self.surveys.record(request);
        let admission = if request.command.has(READONLY) {
            Admission::default()
        } else {
            self.admit(Some(request.bytes()))
        };
        let is_own = |key: &[u8]| self.cluster.is_own(Slot::of(key));
        let mut environment =
            self.scripts.environment(self.settings.limits(), &self.names, &mut self.stats, &admission, user);
        environment.scope = (self.cluster.arrangement().data_cores > 1).then_some(&is_own);
        let mut keyspace = self.data.keyspace();
        keyspace.has_other_nodes = self.cluster.has_other_nodes();
        let start = into.end();
        keyspace.begin_undo();
        let result = environment.run_script(request, name, &mut keyspace, into);
        if let Ok(outcome) = &result {
            keyspace.commit();
            outcome.as_ref().err().inspect(|error| self.stats.failed(request.command, error));
        } else {
            keyspace.roll_back();
            into.truncate(start);
        }
        self.outbox.send_script_denials(self.shard.core, &mut self.stats);
        let must_wait = self.end_direct_execution();
        result.map(|_| must_wait)
    }

    /// Checks that the log accepts writes. If the write needs memory, `bytes` returns its size, and keys are evicted as necessary to make
    /// room.
    #[inline]
    pub(super) fn admit_write(&mut self, bytes: Option<impl FnOnce() -> usize>) -> Result {
        self.following.check(WRITE)?;
        match (self.log.state, bytes) {
            (LogState::Refusing(error), _) => Err(error.into()),
            (_, Some(bytes)) if self.memory.is_enabled() => self.evictor().make_room(bytes() as u64),
            _ => Ok(()),
        }
    }

    /// Like [`admit_write`](Self::admit_write), for commands that may or may not turn out to write, such as scripts. The errors are
    /// returned as an `Admission`, which is checked when a command does write.
    pub(super) fn admit(&mut self, bytes: Option<usize>) -> Admission {
        let log = self.admit_write(None::<fn() -> usize>).err();
        let memory =
            if log.is_none() { self.admit_write(bytes.map(|bytes| move || bytes)).err() } else { None };
        Admission { log, memory }
    }

    /// Ends the execution of a command or a transaction, and returns whether its reply must wait. On an unreplicated node, the replies to
    /// reads do not wait for the log while the log is refusing writes.
    #[inline]
    pub(super) fn end_execution(&mut self) -> bool {
        self.scheduler.limit_effects(&self.data.journal);
        let must_wait =
            self.data.journal.take_must_wait() && (self.role.is_replicated() || self.log.refusal().is_none());
        if self.data.journal.events.count() > 0 {
            self.publisher.collect(&mut self.data, must_wait)
        } else {
            must_wait
        }
    }

    /// Like [`end_execution`](Self::end_execution), for changes that no client has requested.
    pub(super) fn end_execution_without_reply(&mut self) {
        self.end_execution();
        self.publisher.deliveries.expects_reply = false;
    }

    /// Like [`end_execution`](Self::end_execution), outside a transaction. It also serves the waiters of the keys that have changed.
    #[inline]
    pub(super) fn end_direct_execution(&mut self) -> bool {
        let must_wait = self.end_execution();
        self.serve_own_waiters();
        must_wait
    }

    /// Moves a reply for a client of this core out of `buffer`, and holds it until the log is durable. The reply extends from `start` to
    /// the end of the buffer.
    pub(crate) fn hold(&mut self, to: ReplyTo, is_write: bool, buffer: &mut Buffer, start: Mark) {
        let header = Header { to, kind: Kind::Reply, is_write };
        let home = self.shard.core;
        let held = self
            .publisher
            .deliveries
            .reply_buffer(home)
            .unwrap_or_else(|| self.log.held_replies(&self.data.journal, home));
        replies::write(header, held, |held| buffer.move_tail(start, held));
    }
}
