//! This core's statistics (counters, command times, SLOWLOG and LATENCY), and their output in INFO and `/metrics`.

pub(crate) mod arrangement;
mod command_times;
pub(crate) mod core_stats;
pub(crate) mod fields;
mod histogram;
pub(crate) mod info;
pub(crate) mod key_survey;
pub(crate) mod latency;
pub(crate) mod metrics;
pub(crate) mod metrics_server;
pub(crate) mod recent_traffic;
pub(crate) mod replicaof;
pub(crate) mod replicas;
pub(crate) mod replication;
pub(crate) mod runtime_stats;
pub(crate) mod shards;
pub(crate) mod slow_request;
pub(crate) mod slowlog;

use crate::arrangement::load::Work;
use command_times::CommandTimes;
use core::time::Duration;
use core_stats::{CoreStats, StoreStats};
use dht_data::acl::denial::Denial;
use dht_data::commands::request::Request;
use dht_data::commands::row::{Command, FAST, Handler};
use dht_data::commands::table::COMMANDS;
use dht_data::config::Limits;
use dht_data::keyspace::journal::Counters;
use dht_data::protocol::errors::Error;
use latency::LatencyMonitor;
use machine::{ConnId, CoreId, Event, EventTiming, Now, ShardInfo};
use recent_traffic::Traffic;
use slow_request::{ALL_KEYS, SlowRequest, Source};
use slowlog::{SlowEvent, Slowlog};

/// This core's counters since startup or the last CONFIG RESETSTAT.
#[derive(Debug)]
pub(crate) struct Stats {
    /// Excludes the counters that other components of the core keep themselves.
    pub(crate) counters: CoreStats,
    /// The totals at the last CONFIG RESETSTAT.
    before_reset: CoreStats,
    times: CommandTimes,
    pub(crate) work: Work,
    pub(crate) slow_request: SlowRequest,
    pub(crate) slowlog: Slowlog,
    pub(crate) latency: LatencyMonitor,
    /// The ACL denials of commands that were called by scripts. Each denial is paired with the connection of the script's client.
    pub(crate) script_denials: Vec<(ConnId, Denial)>,
    /// The running totals of bytes read and bytes sent, as they were at the end of the last event.
    bytes_until: (u64, u64),
}

impl Stats {
    pub(crate) fn new(shard: ShardInfo) -> Self {
        Self {
            counters: CoreStats::new(shard.core),
            before_reset: CoreStats::new(shard.core),
            times: CommandTimes::new(),
            work: Work::default(),
            slow_request: SlowRequest::new(),
            slowlog: Slowlog::new(shard),
            latency: LatencyMonitor::default(),
            script_denials: Vec::new(),
            bytes_until: (0, 0),
        }
    }

    pub(crate) fn configure(&mut self, limits: &Limits) {
        self.slowlog.configure(limits.slow_us, limits.slow_max);
        self.latency.threshold_ms = limits.latency_ms;
    }

    /// Returns `stats` plus the counts from before the last CONFIG RESETSTAT, because a Prometheus counter must never decrease.
    pub(crate) fn since_start(&self, mut stats: CoreStats) -> CoreStats {
        let before = &self.before_reset;
        stats.by_command.iter_mut().zip(&before.by_command).for_each(|(count, earlier)| *count += earlier);
        before.errors.iter().for_each(|(code, count)| stats.count_errors(code, *count));
        stats.unknown_commands += before.unknown_commands;
        stats.hits += before.hits;
        stats.misses += before.misses;
        stats.expired += before.expired;
        stats.expired_actively += before.expired_actively;
        stats.flushed += before.flushed;
        stats.expired_fields += before.expired_fields;
        stats.evicted += before.evicted;
        stats.evicted_scripts += before.evicted_scripts;
        stats.idle_closed += before.idle_closed;
        stats.overfull_closed += before.overfull_closed;
        stats.forwarded_to_core += before.forwarded_to_core;
        stats.rejected += before.rejected;
        stats.limited_logins += before.limited_logins;
        stats.denied.iter_mut().zip(before.denied).for_each(|(count, earlier)| *count += earlier);
        stats
    }

    /// The total time of each command, indexed by its ID.
    pub(crate) fn nanos_by_command(&self) -> &[u64] {
        &self.times.nanos
    }

    /// Clears the counters that INFO shows. `current` must include the counters that the core's other components keep.
    pub(crate) fn reset(&mut self, current: CoreStats) {
        self.before_reset = self.since_start(current);
        self.counters = CoreStats::new(CoreId(self.counters.core));
        self.bytes_until.0 = 0;
        self.times.reset();
    }

    /// Returns these counters combined with those of the stores and the journal. The caller adds the counters of the other components.
    pub(crate) fn report(
        &self,
        StoreStats { stores, keys, bytes, bytes_peak, garbage, programs, tracking_keys, tracking_items }: StoreStats,
        counters: Counters,
    ) -> CoreStats {
        let before = &self.before_reset;
        CoreStats {
            keys,
            stores,
            bytes,
            bytes_peak,
            tracking_keys,
            tracking_items,
            hits: counters.hits - before.hits,
            misses: counters.misses - before.misses,
            expired: counters.expired - before.expired,
            expired_actively: counters.expired_actively - before.expired_actively,
            flushed: counters.flushed - before.flushed,
            garbage,
            expired_fields: counters.expired_fields - before.expired_fields,
            evicted: counters.evicted - before.evicted,
            evicted_scripts: counters.evicted_scripts - before.evicted_scripts,
            requeued_jobs: counters.requeued_jobs,
            unprotected_jobs: counters.unprotected_jobs,
            programs,
            ..self.counters.clone()
        }
    }

    /// Adds the times of all commands to a report. They are large, and few queries need them.
    pub(crate) fn report_times(&self, stats: &mut CoreStats) {
        stats.nanos = self.times.nanos.clone();
        stats.histograms = self.times.histograms.clone();
    }

    #[inline]
    pub(crate) fn command_read(&mut self, command: &Command) {
        self.counters.by_command[usize::from(command.parent)] += 1;
        self.times.count(command.id);
    }

    /// Notes that another core will execute a request that was just read, and will add it to the histogram of its command.
    #[inline]
    pub(crate) fn command_forwarded(&mut self, command: &Command) {
        self.times.forwarded[usize::from(command.id)] += 1;
    }

    /// Adds the commands and errors that a long script has counted on another thread.
    pub(crate) fn merge(&mut self, other: &CoreStats) {
        let own = &mut self.counters;
        for (counts, more) in [
            (&mut own.by_command, &other.by_command),
            (&mut own.refused, &other.refused),
            (&mut own.failed, &other.failed),
        ] {
            counts.iter_mut().zip(more).for_each(|(count, more)| *count += more);
        }
        other.errors.iter().for_each(|(code, count)| own.count_errors(code, *count));
    }

    /// Counts a command that a script has called. Its time is attributed to the script.
    #[inline]
    pub(crate) fn command_called(&mut self, command: &Command) {
        self.counters.by_command[usize::from(command.parent)] += 1;
    }

    /// Counts a request that was refused before execution.
    pub(crate) fn refused(&mut self, command: Option<&Command>, error: &Error) {
        if let Some(command) = command {
            self.counters.refused[usize::from(command.parent)] += 1;
        }
        self.error(error);
    }

    /// Counts a command that was executed and returned an error.
    #[cold]
    pub(crate) fn failed(&mut self, command: &Command, error: &Error) {
        self.counters.failed[usize::from(command.parent)] += 1;
        self.error(error);
    }

    /// Takes back the count of a command's error that a script passes on, because it will be counted as the script's error.
    #[cold]
    pub(crate) fn error_passed_on(&mut self, text: &str) {
        let code = text.split(' ').next().unwrap_or_default();
        if let Some((_, count)) = self.counters.errors.iter_mut().find(|(known, _)| known == code) {
            *count = count.saturating_sub(1);
        }
    }

    /// Counts an error reply.
    pub(crate) fn error(&mut self, error: &Error) {
        self.counters.count_errors(error.text().split(' ').next().unwrap_or_default(), 1);
    }

    /// Records a request that is about to be executed. The request was either forwarded by core `from`, or read by this core in an earlier
    /// event.
    #[inline]
    pub(crate) fn work_for_core(&mut self, request: &Request<'_>, from: CoreId) {
        // If the current event reads from a client, the request was already counted when it was read.
        if !matches!(self.slow_request.source, Some(Source::Client(_))) {
            self.times.count(request.command.id);
            let weight = if matches!(request.command.handler, Handler::Stores(..)) {
                ALL_KEYS
            } else {
                1 + request.bytes()
            };
            self.slow_request.weigh_work(
                request.command.name,
                &request.command.own_words(request.words)[1..],
                from,
                weight,
            );
        }
    }

    /// Records the duration of the event that has just ended. `sent` is the total of bytes that this core has sent, and `client` returns
    /// a client's address and name.
    #[inline]
    pub(crate) fn event_timed(
        &mut self,
        timing: EventTiming,
        now: Now,
        sent: u64,
        client: impl FnOnce(ConnId) -> (String, Vec<u8>),
    ) {
        let (count, last) = self.times.end_event(timing.took);
        let bytes_until = (self.counters.bytes_in, sent);
        let (read_before, sent_before) = core::mem::replace(&mut self.bytes_until, bytes_until);
        let traffic = Traffic {
            // Forwarded requests are counted by the core that read them.
            commands: if timing.event == Event::Bytes { count } else { 0 },
            bytes_in: self.counters.bytes_in - read_before,
            bytes_out: sent - sent_before,
        };
        self.work.commands += traffic.commands;
        if count > 0 {
            self.work.executing += timing.took;
        }
        self.counters.recent.add(now.at, traffic);
        let took_us = u64::try_from(timing.took.as_micros()).unwrap_or(u64::MAX);
        let took_ms = took_us / 1000;
        if count > 0 && self.slowlog.is_slow(took_us) {
            self.log_slow_event(now, took_us, count, last, client);
        }
        if self.latency.is_slow(took_ms) {
            let is_fast = last.is_some_and(|command| COMMANDS[command].has(FAST));
            let event = match (count, timing.event) {
                (0, Event::Timer) => "expire-cycle",
                (0, event) => event.name(),
                (_, _) if is_fast => "fast-command",
                (_, _) => "command",
            };
            self.latency.add(event, now.wall, took_ms);
        }
        self.slow_request.end_event();
    }

    /// Records the duration of a script that has run on another thread.
    pub(crate) fn long_script_timed(
        &mut self,
        request: &Request<'_>,
        from: CoreId,
        took: Duration,
        now: Now,
    ) {
        self.work_for_core(request, from);
        let (count, last) = self.times.end_event(took);
        let took_us = took.as_micros() as u64;
        if self.slowlog.is_slow(took_us) {
            self.log_slow_event(now, took_us, count, last, |_| Default::default());
        }
        if self.latency.is_slow(took_us / 1000) {
            self.latency.add("command", now.wall, took_us / 1000);
        }
        self.slow_request.end_event();
    }

    #[cold]
    fn log_slow_event(
        &mut self,
        now: Now,
        took_us: u64,
        count: u64,
        last: Option<usize>,
        client: impl FnOnce(ConnId) -> (String, Vec<u8>),
    ) {
        let mut words = self.slow_request.words();
        if words.is_empty() {
            words.extend(last.map(|command| COMMANDS[command].name.as_bytes().to_vec()));
        }
        if count > 1 {
            words.push(format!("(the duration covers a batch of {count} commands)").into_bytes());
        }
        let (from, name) = match self.slow_request.source {
            Some(Source::Core(core)) => (format!("core{}", core.0), Vec::new()),
            Some(Source::Client(conn)) => client(conn),
            None => Default::default(),
        };
        self.slowlog.add(SlowEvent { id: 0, at_us: now.wall.micros(), took_us, words, from, name });
    }
}
