//! Runs long scripts on a thread of the runtime's pool. A script is long if it has exceeded the budget of Lua instructions that it may use
//! on a core.
//!
//! The script holds the stores of all cores, so no other command can use any key meanwhile, just as in Redis. The cores stay responsive, so
//! they can report BUSY and execute SCRIPT KILL.

use super::Engine;
use crate::execution::durability::fail_writes;
use crate::execution::executor::Executor;
use crate::execution::outbox::{LongScriptEvent, Shipment};
use crate::execution::replies::{self, Header, Kind};
use crate::execution::script_control::ScriptControl;
use crate::execution::script_host::Environment;
use crate::execution::transaction::{Attempt, Collected, Purpose, Transaction};
use crate::message::{DhtContext, LogState};
use crate::stats::Stats;
use crate::timer::Timer;
use dht_data::commands::request;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::journal::Journal;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::Reply;
use machine::{Instant, Now, Parcel, Ticket, WallTime, Work};
use std::sync::Arc;
use wire::resp::Writer;

#[derive(Debug, Default)]
pub(super) struct LongScript {
    /// The work that this core hands to the pool at the end of the turn.
    queued: Option<Box<Job>>,
    /// The time at which this core handed its work to the pool.
    began_at: Instant,
    /// The shared state of the running long script. It is set on every core while such a script runs.
    control: Option<Arc<ScriptControl>>,
    /// The time at which this core learned of the script.
    announced_at: WallTime,
    is_busy: bool,
    is_shutting_down: bool,
}

/// The data that the pool thread owns.
#[derive(Debug)]
struct Job {
    collected: Collected,
    /// The position of the request in its transaction.
    start: Mark,
    control: Arc<ScriptControl>,
    journal: Journal,
    stats: Stats,
    replies: Buffer,
}

impl Engine {
    /// Moves a transaction's next command, or its whole EXEC, to a pool thread. The transaction must hold all stores.
    #[cold]
    pub(super) fn move_to_thread(&mut self, mut collected: Collected) {
        collected.transaction.attempt = Attempt::Ordinary;
        self.keep_stats_of(&collected.stores);
        let control = Arc::<ScriptControl>::default();
        self.announce(LongScriptEvent::Began(control.clone()));
        let (journal, stats) = (self.journal.fork(), Stats::new(self.shard));
        let start = collected.transaction.position;
        self.long_script.queued =
            Some(Box::new(Job { collected, start, control, journal, stats, replies: Buffer::default() }));
    }

    #[inline]
    pub(super) fn start_long_script(&mut self, cx: &mut impl DhtContext) {
        let Some(mut job) = self.long_script.queued.take() else { return };
        let (limits, now, warn, has_other_nodes) =
            (self.limits, self.now, self.scripts.warn, self.cluster.has_other_nodes());
        let names = self.names.clone();
        let run = move || {
            let Job {
                collected: Collected { transaction, stores, .. },
                control,
                journal,
                stats,
                replies,
                ..
            } = &mut *job;
            let mut executor = Executor {
                keyspace: Keyspace::new(stores, journal, now),
                environment: Environment {
                    limits: &limits,
                    names: &names,
                    stats,
                    admission: &transaction.admission,
                    scope: None,
                    control: Some(control),
                    user: transaction.user.as_deref(),
                    budget: 0,
                    warn,
                    call_reply: &mut Buffer::default(),
                },
            };
            executor.keyspace.has_other_nodes = has_other_nodes;
            let next =
                executor.execute_next(transaction, replies).expect("a script on a thread is not retried");
            transaction.position = next;
            Parcel::new(job, 0)
        };
        cx.run_blocking(Ticket(0), Work::new(run));
        self.long_script.began_at = cx.now();
        let (busy_after, time_max) = (self.settings.script_busy_after, self.settings.script_time_max);
        let delay = if busy_after.is_zero() { time_max } else { busy_after.min(time_max) };
        cx.set_timer(Timer::LongScript.id(), delay);
    }

    pub(crate) fn on_long_script_timer(&mut self, cx: &mut impl DhtContext) {
        let Some(control) = &self.long_script.control else { return };
        let deadline = self.long_script.began_at + self.settings.script_time_max;
        if cx.now() >= deadline {
            control.end_at_time_limit();
        } else {
            cx.set_timer_at(Timer::LongScript.id(), deadline);
            self.announce(LongScriptEvent::Busy);
        }
    }

    pub(crate) fn on_long_script_done(&mut self, result: Parcel, cx: &mut impl DhtContext) {
        let Job { mut collected, start, journal, stats, mut replies, .. } =
            *result.open::<Box<Job>>().expect("the pool runs only scripts");
        cx.cancel_timer(Timer::LongScript.id());
        self.announce(LongScriptEvent::Ended);
        if let LogState::Refusing(error) = self.log_state {
            // The log is refusing writes, although it may have been accepting writes when the script began. The script's writes must not be
            // acknowledged.
            collected.transaction.admission.log = Some(error.into());
            if journal.changes > 0 {
                replies = fail_writes(&replies, error);
            }
        }
        self.journal.merge(journal);
        self.stats.merge(&stats.counters);
        self.stats.script_denials.extend(stats.script_denials);
        let Collected { transaction, stores, .. } = &mut collected;
        let now = Now { at: cx.now(), wall: cx.wall_time() };
        request::with(&transaction.requests, start, |request| {
            self.stats.long_script_timed(
                request,
                transaction.home,
                now.at.since(self.long_script.began_at),
                now,
            );
        });
        let mut buffer = core::mem::take(self.outbox.replies(transaction.home));
        let start = buffer.end();
        replies.copy(Mark::default(), replies.end(), &mut buffer);
        self.send_replies(transaction, buffer, start);
        self.serve_waiters(stores, Some(transaction));
        self.execute_rest(collected, false);
        self.configure_stores();
        self.continue_migration(cx);
        self.run_granted();
    }

    fn announce(&mut self, event: LongScriptEvent) {
        self.shard.other_cores().for_each(|core| self.outbox.ship(core, Shipment::LongScript(event.clone())));
        self.on_long_script_event(event);
    }

    pub(super) fn on_long_script_event(&mut self, event: LongScriptEvent) {
        let script = &mut self.long_script;
        match event {
            LongScriptEvent::Began(control) => {
                if script.is_shutting_down {
                    control.end_at_shutdown();
                }
                script.control = Some(control);
                script.announced_at = self.now;
            }
            LongScriptEvent::Busy => {
                script.is_busy = true;
                let error = self.check_busy().expect_err("a script has begun");
                for transaction in self.locks.withdraw(|transaction| transaction.can_be_refused()) {
                    self.refuse(&transaction, &error);
                }
                self.refuse_parked(&error);
            }
            LongScriptEvent::Ended => (script.control, script.is_busy) = (None, false),
        }
    }

    /// Fails if a script has been running for longer than `busy-reply-threshold`.
    pub(crate) fn check_busy(&self) -> Result {
        self.long_script
            .control
            .as_ref()
            .filter(|_| self.long_script.is_busy)
            .map_or(Ok(()), |control| Err(control.busy()))
    }

    /// Answers the remaining requests of a transaction with an error.
    pub(super) fn refuse(&mut self, transaction: &Transaction, error: &Error) {
        let kind = if matches!(transaction.purpose, Purpose::Wait(_)) { Kind::EndWait } else { Kind::Reply };
        let into = self.outbox.replies(transaction.home);
        request::for_each(&transaction.requests, |request| {
            self.stats.refused(Some(request.command), error);
            let header = Header { to: request.reply_to, kind, is_write: false };
            let _ = replies::write(header, into, |into| {
                Reply::write(into, header.to.format, |_| Err(error.clone()))
            });
        });
        if kind == Kind::Reply && transaction.blocks_client {
            replies::write(
                Header { to: transaction.client(), kind: Kind::Unblock, is_write: false },
                into,
                |_| (),
            );
        }
    }

    /// Executes SCRIPT KILL or FUNCTION KILL.
    pub(crate) fn kill_script(&self, is_function: bool) -> Result {
        self.long_script
            .control
            .as_ref()
            .ok_or("NOTBUSY No scripts in execution right now.")?
            .kill(is_function)
    }

    /// Executes FUNCTION STATS. It needs no lock, so that it also works while a function holds all stores.
    pub(crate) fn write_function_stats(&self, writer: &mut Writer<'_>) -> Result {
        let call = self.long_script.control.as_ref().and_then(|control| control.function_call().clone());
        if call.is_none() {
            self.check_busy()?;
        }
        writer.map(2);
        writer.bulk(b"running_script");
        if let Some(words) = call {
            writer.map(3);
            writer.bulk(b"name");
            writer.bulk(&words[1]);
            writer.bulk(b"command");
            writer.array(words.len());
            words.iter().for_each(|word| writer.bulk(word));
            writer.bulk(b"duration_ms");
            writer.integer(self.now.millis().saturating_sub(self.long_script.announced_at.millis()) as i64);
        } else {
            writer.null();
        }
        let (libraries, functions) = self.common.libraries;
        writer.bulk(b"engines");
        writer.map(1);
        writer.bulk(b"LUA");
        writer.map(2);
        writer.bulk(b"libraries_count");
        writer.integer(libraries as i64);
        writer.bulk(b"functions_count");
        writer.integer(functions as i64);
        Ok(())
    }

    /// Ends and rolls back the running long script and all later ones, so that they do not delay the shutdown.
    pub(crate) fn end_long_scripts(&mut self) {
        self.long_script.is_shutting_down = true;
        self.long_script.control.iter().for_each(|control| control.end_at_shutdown());
    }

    /// Whether a script is running on a pool thread.
    pub(super) fn runs_long_script(&self) -> bool {
        self.long_script.control.is_some()
    }
}
