//! Runs long scripts on a thread of the runtime's pool. A script is long if it has exceeded the budget of Lua instructions that it may use
//! on a core.
//!
//! The script holds the stores of all cores, so no other command can use any key meanwhile, just as in Redis. The cores stay responsive, so
//! they can report BUSY and execute SCRIPT KILL.

use crate::cluster::Cluster;
use crate::execution::dataset::Dataset;
use crate::execution::durability::{CoreLog, fail_writes};
use crate::execution::executor::Executor;
use crate::execution::outbox::{LongScriptEvent, Outbox, Shipment};
use crate::execution::script_control::ScriptControl;
use crate::execution::script_host::Environment;
use crate::execution::scripts::Scripts;
use crate::execution::transaction::{Attempt, Collected};
use crate::message::DhtContext;
use crate::stats::Stats;
use crate::timer::Timer;
use dht_data::commands::names::CommandNames;
use dht_data::commands::request;
use dht_data::config::settings::Settings;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::common::Common;
use dht_data::keyspace::journal::Journal;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::{Error, Result};
use machine::{Instant, Now, Parcel, ShardInfo, Ticket, WallTime, Work};
use std::sync::Arc;
use wire::resp::Writer;

#[derive(Debug, Default)]
pub(crate) struct LongScript {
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

impl LongScript {
    /// Moves a transaction's next command, or its whole EXEC, to a pool thread. The transaction must hold all stores.
    #[cold]
    pub(super) fn enqueue(
        &mut self,
        mut collected: Collected,
        data: &mut Dataset,
        shard: ShardInfo,
        outbox: &mut Outbox,
    ) {
        collected.transaction.attempt = Attempt::Ordinary;
        let control = Arc::<ScriptControl>::default();
        self.announce(LongScriptEvent::Began(control.clone()), data.now(), outbox);
        let (journal, stats) = (data.journal.fork(), Stats::new(shard));
        let start = collected.transaction.position;
        self.queued =
            Some(Box::new(Job { collected, start, control, journal, stats, replies: Buffer::default() }));
    }

    /// At the end of a turn, hands the queued work to the pool.
    #[inline]
    pub(super) fn start(
        &mut self,
        scripts: &Scripts,
        settings: &Settings,
        names: &Arc<CommandNames>,
        cluster: &Cluster,
        now: WallTime,
        cx: &mut impl DhtContext,
    ) {
        let Some(mut job) = self.queued.take() else { return };
        let limits = settings.limits;
        let has_other_nodes = cluster.has_other_nodes();
        let names = names.clone();
        let mut scripts = Scripts::new(scripts.warn);
        let run = move || {
            let Job { collected, control, journal, stats, replies, .. } = &mut *job;
            let Collected { transaction, stores, .. } = collected;
            let user = transaction.user.as_deref();
            let environment = scripts.environment(&limits, &names, stats, &transaction.admission, user);
            let mut executor = Executor {
                keyspace: Keyspace::new(stores, journal, now),
                environment: Environment { control: Some(control), budget: 0, ..environment },
            };
            executor.keyspace.has_other_nodes = has_other_nodes;
            let next =
                executor.execute_next(transaction, replies).expect("a script on a thread is not retried");
            transaction.position = next;
            Parcel::new(job, 0)
        };
        cx.run_blocking(Ticket(0), Work::new(run));
        self.began_at = cx.now();
        let (busy_after, time_max) = (settings.scripts.busy_after, settings.scripts.time_max);
        let delay = if busy_after.is_zero() { time_max } else { busy_after.min(time_max) };
        cx.set_timer(Timer::LongScript.id(), delay);
    }

    /// Has the same result as [`on_event`](Self::on_event).
    pub(super) fn on_timer(
        &mut self,
        settings: &Settings,
        now: WallTime,
        outbox: &mut Outbox,
        cx: &mut impl DhtContext,
    ) -> Option<Error> {
        let control = self.control.as_ref()?;
        let deadline = self.began_at + settings.scripts.time_max;
        if cx.now() >= deadline {
            control.end_at_time_limit();
            None
        } else {
            cx.set_timer_at(Timer::LongScript.id(), deadline);
            self.announce(LongScriptEvent::Busy, now, outbox)
        }
    }

    /// Takes over the changes and the counters of the pool thread. Returns the transaction, and the replies that have yet to be sent.
    pub(super) fn on_done(
        &mut self,
        result: Parcel,
        data: &mut Dataset,
        log: &CoreLog,
        core_stats: &mut Stats,
        outbox: &mut Outbox,
        cx: &mut impl DhtContext,
    ) -> (Collected, Buffer) {
        let Job { mut collected, start, journal, stats, mut replies, .. } =
            *result.open::<Box<Job>>().expect("the pool runs only scripts");
        cx.cancel_timer(Timer::LongScript.id());
        self.announce(LongScriptEvent::Ended, data.now(), outbox);
        if let Some(error) = log.refusal() {
            // The log is refusing writes, although it may have been accepting writes when the script began. The script's writes must not be
            // acknowledged.
            collected.transaction.admission.log = Some(error.into());
            if journal.changes > 0 {
                replies = fail_writes(&replies, error);
            }
        }
        data.journal.merge(journal);
        core_stats.merge(&stats.counters);
        core_stats.script_denials.extend(stats.script_denials);
        let transaction = &collected.transaction;
        let now = Now { at: cx.now(), wall: cx.wall_time() };
        request::with(&transaction.requests, start, |request| {
            core_stats.long_script_timed(request, transaction.home, now.at.since(self.began_at), now);
        });
        (collected, replies)
    }

    fn announce(&mut self, event: LongScriptEvent, now: WallTime, outbox: &mut Outbox) -> Option<Error> {
        outbox.ship_to_others(|| Shipment::LongScript(event.clone()));
        self.on_event(event, now)
    }

    /// If the node has become busy, returns the error with which the waiting requests must be refused.
    pub(super) fn on_event(&mut self, event: LongScriptEvent, now: WallTime) -> Option<Error> {
        match event {
            LongScriptEvent::Began(control) => {
                if self.is_shutting_down {
                    control.end_at_shutdown();
                }
                self.control = Some(control);
                self.announced_at = now;
            }
            LongScriptEvent::Busy => {
                self.is_busy = true;
                return Some(self.check_busy().expect_err("a script has begun"));
            }
            LongScriptEvent::Ended => (self.control, self.is_busy) = (None, false),
        }
        None
    }

    /// Fails if a script has been running for longer than `busy-reply-threshold`.
    pub(crate) fn check_busy(&self) -> Result {
        self.control.as_ref().filter(|_| self.is_busy).map_or(Ok(()), |control| Err(control.busy()))
    }

    /// Executes SCRIPT KILL or FUNCTION KILL.
    pub(crate) fn kill(&self, is_function: bool) -> Result {
        self.control.as_ref().ok_or("NOTBUSY No scripts in execution right now.")?.kill(is_function)
    }

    /// Executes FUNCTION STATS. It needs no lock, so that it also works while a function holds all stores.
    pub(crate) fn write_function_stats(
        &self,
        data: &Dataset,
        common: &Common,
        writer: &mut Writer<'_>,
    ) -> Result {
        let call = self.control.as_ref().and_then(|control| control.function_call().clone());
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
            writer.integer(data.now().millis().saturating_sub(self.announced_at.millis()) as i64);
        } else {
            writer.null();
        }
        let (libraries, functions) = common.libraries;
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
    pub(crate) fn shut_down(&mut self) {
        self.is_shutting_down = true;
        self.control.iter().for_each(|control| control.end_at_shutdown());
    }

    /// Whether a script is running on a pool thread.
    pub(super) fn is_running(&self) -> bool {
        self.control.is_some()
    }
}
