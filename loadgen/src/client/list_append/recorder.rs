//! Runs the clients and records the history of their transactions. The clients first send random transactions, and then read every key one
//! final time.

use super::exchange::{Failure, execute};
use super::failover::Failover;
use crate::measurement::{Outcome, Recording, Transaction};
use crate::plan::{AppendPlan, STATUS_UNREACHABLE, Step, TransactionGenerator};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The pause after a failed attempt. The pause limits the load on servers that are electing a leader. The drawback is that an outage can be
/// measured as longer than it was, by up to one pause for each address that the client tries.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// How long the first connection is retried before the target counts as unreachable.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// While `--rate` makes a client wait, the client checks at this interval whether the run has ended.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The state that all clients share.
struct Run<'a> {
    plan: &'a AppendPlan,
    start: Instant,
    schedule: Mutex<Schedule>,
}

struct Schedule {
    generator: TransactionGenerator,
    remaining: u64,
    /// The earliest time at which `--rate` allows the next transaction, measured from the start of the run.
    next_turn: Duration,
}

struct Client<'a> {
    number: u32,
    run: &'a Run<'a>,
    failover: Failover<'a>,
    transactions: Vec<Transaction>,
    errors: BTreeMap<String, u64>,
}

/// Sends transactions until the plan's limits are reached or a shutdown is requested, and then reads every key.
/// `on_start` is called once a server has accepted a connection. Returns an error if no server accepts one.
pub(crate) fn record_transactions(
    plan: &AppendPlan,
    on_start: impl FnOnce(),
) -> Result<Recording, ExitError> {
    check_reachable(plan)?;
    on_start();
    let args = &plan.args;
    let generator =
        TransactionGenerator::new(plan.seed, args.keys as u32, args.appends_per_key as u32, args.commands);
    let schedule = Mutex::new(Schedule { generator, remaining: args.requests, next_turn: Duration::ZERO });
    let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let run = Run { plan, start: Instant::now(), schedule };
    let mut clients: Vec<_> = (0..args.connections as u32).map(|number| Client::new(number, &run)).collect();

    // The recorded duration ends when the first client stops. The other clients may still be waiting for replies that will time out, and
    // that wait must not count as an outage.
    let duration = in_parallel(&mut clients, Client::send_load).into_iter().min().unwrap_or_default();
    let key_count = run.schedule().generator.key_count();
    let next_key = AtomicU32::new(0);
    in_parallel(&mut clients, |client| client.read_keys(&next_key, key_count));

    let mut recording = Recording { started, duration, transactions: Vec::new(), errors: BTreeMap::new() };
    for client in clients {
        recording.transactions.extend(client.transactions);
        client
            .errors
            .into_iter()
            .for_each(|(name, count)| *recording.errors.entry(name).or_default() += count);
    }
    recording.transactions.sort_unstable_by_key(|transaction| transaction.called);
    Ok(recording)
}

fn check_reachable(plan: &AppendPlan) -> Result<(), ExitError> {
    let start = Instant::now();
    let mut failover = Failover::new(plan, 0);
    let mut attempts = 0;
    while let Err(error) = failover.connection() {
        attempts += 1;
        if attempts >= plan.addresses.len() && start.elapsed() >= START_TIMEOUT {
            let sentence = format!("{} cannot be reached: {error}", plan.args.shown_target());
            return Err(ExitError { status: STATUS_UNREACHABLE, sentence });
        }
        thread::sleep(RETRY_PAUSE);
    }
    Ok(())
}

fn in_parallel<'a, T: Send>(
    clients: &mut [Client<'a>],
    work: impl Fn(&mut Client<'a>) -> T + Sync,
) -> Vec<T> {
    thread::scope(|scope| {
        let threads: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| work(client))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a client panicked")).collect()
    })
}

impl Run<'_> {
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().expect("a client panicked")
    }

    fn has_ended(&self) -> bool {
        reactor::shutdown_requested()
            || self.plan.args.duration.is_some_and(|duration| self.start.elapsed() >= duration)
            || self.schedule().remaining == 0
    }

    /// Waits until `--rate` allows another transaction. Returns false if the run has ended. Unlike `loadgen run`, this workload does not
    /// catch up on transactions that it could not send on time, so no burst follows an outage.
    fn wait_for_turn(&self) -> bool {
        let turn = self.plan.args.rate.map_or(Duration::ZERO, |rate| {
            let mut schedule = self.schedule();
            let turn = schedule.next_turn.max(self.start.elapsed());
            schedule.next_turn = turn + Duration::from_secs_f64(1.0 / rate.per_second());
            turn
        });
        while !self.has_ended() {
            let Some(wait) = turn.checked_sub(self.start.elapsed()) else { return true };
            thread::sleep(wait.min(STOP_CHECK_INTERVAL));
        }
        false
    }

    fn next_transaction(&self) -> Option<Box<[Step]>> {
        let mut schedule = self.schedule();
        schedule.remaining = schedule.remaining.checked_sub(1)?;
        Some(schedule.generator.next())
    }
}

impl<'a> Client<'a> {
    fn new(number: u32, run: &'a Run<'a>) -> Self {
        let failover = Failover::new(run.plan, number as usize);
        Self { number, run, failover, transactions: Vec::new(), errors: BTreeMap::new() }
    }

    /// Sends transactions until the run ends, and returns the time at which this client stopped.
    fn send_load(&mut self) -> Duration {
        let run = self.run;
        while run.wait_for_turn() {
            self.attempt(|| run.next_transaction(), Outcome::Ok);
        }
        run.start.elapsed()
    }

    /// Reads keys until none is left, or until one cannot be read within `--final-timeout`.
    fn read_keys(&mut self, next_key: &AtomicU32, key_count: u32) {
        loop {
            let key = next_key.fetch_add(1, Ordering::Relaxed);
            if key >= key_count {
                return;
            }
            let first_attempt = Instant::now();
            while !self.attempt(|| Some([Step::read(key)].into()), Outcome::FinalRead) {
                if first_attempt.elapsed() >= self.run.plan.args.final_timeout {
                    return;
                }
            }
        }
    }

    /// Connects if necessary, and then sends and records the transaction that `steps` returns. Returns whether the server acknowledged
    /// the transaction. `success` is the outcome to record in that case. After a failure, the client moves to the next server.
    fn attempt(&mut self, steps: impl FnOnce() -> Option<Box<[Step]>>, success: Outcome) -> bool {
        let Ok(connection) = self.failover.connection() else {
            self.back_off("unreachable".to_owned());
            return false;
        };
        let Some(mut steps) = steps() else { return false };
        let called = self.run.start.elapsed().as_nanos() as u64;
        let result = execute(connection, &self.run.plan.key_prefix, &mut steps);
        let returned = self.run.start.elapsed().as_nanos() as u64;
        let is_acknowledged = result.is_ok();
        let outcome = result.map_or_else(|failure| self.fail_over(failure), |()| success);
        self.transactions.push(Transaction { connection: self.number, called, returned, outcome, steps });
        is_acknowledged
    }

    /// Stops using the current server after `failure`, and returns the outcome to record for the unacknowledged transaction.
    fn fail_over(&mut self, failure: Failure) -> Outcome {
        let (error, outcome) = match failure {
            Failure::Refused(code) => (code, Outcome::Failed),
            Failure::Unknown(cause) => (cause, Outcome::Unknown),
            Failure::Garbled(why) => ("garbled".to_owned(), Outcome::Garbled(why.into())),
        };
        if outcome == Outcome::Failed {
            self.failover.leave()
        } else {
            self.failover.disconnect()
        }
        self.back_off(error);
        outcome
    }

    /// Counts an error and pauses before the next attempt.
    fn back_off(&mut self, error: String) {
        *self.errors.entry(error).or_default() += 1;
        thread::sleep(RETRY_PAUSE);
    }
}
