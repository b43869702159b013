//! Measures the load of the active cores, and makes the changes that the [planner](crate::arrangement::planner) decides. Core 0 does this.
//!
//! A gathered node reads its load at the end of a turn, so it sets no timer and sends no message. A spread node has a timer, because it
//! must gather even if no request arrives.

use super::shutdown::Shutdown;
use crate::arrangement::load::{CoreLoad, Load, Meter};
use crate::arrangement::planner::{Planner, WINDOW};
use crate::arrangement::{Arrangement, Reason, Spread};
use crate::execution::engine::Engine;
use crate::execution::outbox::{RearrangementMessage, Shipment};
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::stats::arrangement::ArrangementStats;
use crate::timer::Timer;
use core::time::Duration;
use machine::{CoreId, Instant, Rng, RuntimeStatus, Seed, ShardInfo};

#[derive(Debug)]
pub(super) struct Spreading {
    shard: ShardInfo,
    mode: Spread,
    meter: Meter,
    policy: Policy,
    /// The reason for the change that was requested last, and for the last change that the node has made.
    requested_for: Reason,
    changed_for: Reason,
}

#[derive(Debug)]
enum Policy {
    /// The arrangement never changes, or another core changes it.
    None,
    Planned(Box<Planner>, Measurement),
    /// The next change happens at `due`, if the node has done more `work` than at the previous change.
    Random {
        random: Rng,
        interval_max: Duration,
        due: Instant,
        work: u64,
    },
}

/// The measurement of one window on all active cores.
#[derive(Debug, Default)]
struct Measurement {
    cores: Vec<CoreLoad>,
    /// The number of cores whose load has yet to arrive.
    missing: u16,
    /// If the previous window had a saturated core, the time of its end and the idle time of the CPUs at that time.
    idle: Option<(Instant, Duration)>,
}

impl Spreading {
    pub(super) fn new(mode: Spread, shard: ShardInfo, seed: Seed) -> Self {
        let mode = if shard.cores == 1 { Spread::Always } else { mode };
        let policy = match mode {
            _ if shard.core != SEQUENCER => Policy::None,
            Spread::Always => Policy::None,
            Spread::Auto => Policy::Planned(Box::new(Planner::new(shard.cores)), Measurement::default()),
            Spread::Random(interval_max) => Policy::Random {
                random: seed.stream("arrangements"),
                interval_max,
                due: Instant::ZERO,
                work: 0,
            },
        };
        let reason = Reason::default();
        Self { shard, mode, meter: Meter::default(), policy, requested_for: reason, changed_for: reason }
    }

    /// Whether all cores always serve connections, so that each can have its own socket for the shared ports.
    pub(super) fn all_cores_accept(&self, engine: &Engine) -> bool {
        self.mode == Spread::Always && !engine.cluster.arrangement().reserves_first_core
    }

    /// Chooses the cores for new connections. Unless the arrangement is fixed, it also gathers the stores, which all cores have loaded in
    /// parallel.
    pub(super) fn begin(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if self.mode == Spread::Always {
            return cx.set_accepting_cores(engine.cluster.arrangement().client_cores());
        }
        let gathered = Arrangement::gathered(self.shard.cores);
        cx.set_accepting_cores(gathered.client_cores());
        if self.shard.core == SEQUENCER {
            self.rearrange(gathered, Reason::Start, engine);
        }
    }

    #[inline]
    pub(super) fn end_turn(&mut self, shutdown: Shutdown, engine: &mut Engine, cx: &mut impl DhtContext) {
        let is_due = match &self.policy {
            Policy::None => false,
            Policy::Planned(_, measurement) => {
                measurement.missing == 0 && cx.now() >= self.meter.read_at() + WINDOW
            }
            Policy::Random { due, .. } => cx.now() >= *due,
        };
        if is_due && may_rearrange(shutdown, engine) {
            self.review_arrangement(engine, cx);
        }
    }

    /// The last snapshot has a deadline, so all cores should copy it.
    pub(super) fn spread_for_last_snapshot(&self, engine: &mut Engine) {
        let spread = Arrangement::spread(self.shard.cores);
        if !engine.rearrangement.is_in_progress() && engine.cluster.arrangement() != spread {
            engine.rearrangement.begin(spread, &mut engine.outbox);
        }
    }

    #[inline(never)]
    fn review_arrangement(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        let current = engine.cluster.arrangement();
        match &mut self.policy {
            Policy::None => {}
            Policy::Planned(_, measurement) => {
                measurement.cores = vec![CoreLoad::default(); current.active_cores.into()];
                measurement.missing = current.active_cores;
                current.active().for_each(|core| engine.outbox.ship(core, Shipment::LoadRequest));
            }
            Policy::Random { random, interval_max, due, work } => {
                let done = engine.stats.nanos_by_command().iter().sum::<u64>() + engine.data.changes();
                if core::mem::replace(work, done) != done {
                    *due = cx.now() + interval_max.mul_f64(random.below(1001) as f64 / 1000.0);
                    let to = random_arrangement(current.cores, random);
                    self.rearrange(to, Reason::Random, engine);
                }
            }
        }
    }

    pub(super) fn report_load(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        let stats = &engine.stats;
        let load =
            self.meter.read(cx.now(), cx.runtime_status().busy_time(), stats.work, stats.nanos_by_command());
        engine.outbox.ship(SEQUENCER, Shipment::Load(load));
    }

    pub(super) fn on_load(
        &mut self,
        from: CoreId,
        load: CoreLoad,
        shutdown: Shutdown,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let may_rearrange = may_rearrange(shutdown, engine);
        let Policy::Planned(planner, measurement) = &mut self.policy else {
            unreachable!("only the planner asks for loads")
        };
        measurement.cores[from.index()] = load;
        measurement.missing -= 1;
        if measurement.missing > 0 || !may_rearrange {
            return;
        }
        match planner.decide(cx.now(), engine.cluster.arrangement(), measurement.finish(cx)) {
            Some((to, reason)) => self.rearrange(to, reason, engine),
            None => self.schedule_review(engine, cx),
        }
    }

    fn rearrange(&mut self, to: Arrangement, reason: Reason, engine: &mut Engine) {
        self.requested_for = reason;
        engine.rearrangement.begin(to, &mut engine.outbox);
    }

    pub(super) fn on_message(
        &mut self,
        message: RearrangementMessage,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let before = engine.cluster.epoch();
        engine.on_rearrangement_message(message, cx);
        // The epoch stays the same if a core has refused the change.
        if engine.cluster.epoch() != before {
            self.changed_for = self.requested_for;
        }
        if !engine.rearrangement.is_in_progress() {
            self.schedule_review(engine, cx);
        }
    }

    fn schedule_review(&self, engine: &Engine, cx: &mut impl DhtContext) {
        if matches!(self.policy, Policy::Planned(..)) && !engine.cluster.arrangement().is_gathered() {
            cx.set_timer_at(Timer::LoadWindow.id(), self.meter.read_at() + WINDOW);
        }
    }

    /// Returns the state of the arrangement on core 0, and `None` on all other cores.
    pub(super) fn stats(&self, engine: &Engine) -> Option<ArrangementStats> {
        (self.shard.core == SEQUENCER).then(|| ArrangementStats {
            arrangement: engine.cluster.arrangement(),
            // The first change is the gathering at start-up.
            changes: engine.cluster.epoch().saturating_sub(1).into(),
            reason: self.changed_for,
        })
    }
}

impl Measurement {
    fn finish(&mut self, cx: &impl DhtContext) -> Load {
        let mut load = Load { cores: core::mem::take(&mut self.cores), idle_cpus: None };
        let idle = load
            .is_saturated()
            .then(|| cx.runtime_status().idle_cpu_time())
            .flatten()
            .map(|idle| (cx.now(), idle));
        if let (Some(before), Some(now)) = (core::mem::replace(&mut self.idle, idle), idle) {
            load.idle_cpus = Some(now.1.saturating_sub(before.1).div_duration_f64(now.0.since(before.0)));
        }
        load
    }
}

fn may_rearrange(shutdown: Shutdown, engine: &Engine) -> bool {
    shutdown.is_running() && !engine.rearrangement.is_in_progress()
}

/// Returns the gathered and the fully spread arrangement in a third of the calls each.
fn random_arrangement(cores: u16, random: &mut Rng) -> Arrangement {
    let active_cores = random.between(1, cores.into()) as u16;
    let data_cores = random.between(1, active_cores.into()) as u16;
    // Without the reservation, this case would only repeat the fully spread arrangement.
    let reserves_first_core = data_cores == cores;
    let mixed = Arrangement { cores, active_cores: active_cores.max(2), data_cores, reserves_first_core };
    [Arrangement::gathered(cores), Arrangement::spread(cores), mixed][random.below(3) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use dht_data::commands::request::{Request, RequestTracking};
    use dht_data::commands::row::ProgramName;
    use dht_data::commands::table;
    use dht_data::protocol::buffer::Buffer;
    use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
    use machine::{ConnId, NodeId, Ticket};
    use state::Slot;

    /// Runs a script that reads the keys in its `ARGV`. `arguments` begins with the number of declared keys.
    fn check(arguments: &str, undeclared: u64) {
        let shard = ShardInfo { node: NodeId(0), core: SEQUENCER, cores: 1 };
        let mut engine = Engine::new(&Config::default(), shard, Seed::new(0));
        let eval = ["EVAL", "for _, key in ipairs(ARGV) do redis.call('GET', key) end"];
        let words: Vec<_> = eval.into_iter().chain(arguments.split(' ')).map(str::as_bytes).collect();
        let request = Request {
            command: table::find(b"eval").unwrap(),
            words: &words,
            blob: None,
            database: 0,
            slot: Slot::default(),
            reply_to: ReplyTo { conn: ConnId::from_bits(0), ticket: Ticket(0), format: ReplyFormat::Resp2 },
            tracking: RequestTracking::default(),
        };
        engine.execute_script(&request, ProgramName::Body, None, &mut Buffer::default()).unwrap();
        assert_eq!(engine.stats.work.undeclared, undeclared, "{arguments}");
    }

    #[test]
    fn load_counts_each_script_that_would_need_all_cores_once() {
        check("2 a b a b", 0);
        check("1 {tag}a {tag}b", 0);
        check("1 a a b c", 1);
        check("0 a", 1);
    }
}
