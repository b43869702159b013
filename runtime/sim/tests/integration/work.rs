//! Tests the simulated thread pool for blocking work.

use machine::{
    BlockingWork, ConnId, Context, CoreId, Input, Instant, NodeId, Parcel, Service, Ticket, WORK_PENDING_MAX,
    WORK_THREADS_MAX, Work, WorkError,
};
use sim::Simulation;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A service that reads lines. A line with a number N requests N work items, and the line `stop` sets a flag. Each work item returns the
/// value that the flag has when the item runs.
#[derive(Default)]
struct Requester {
    is_stopped: Arc<AtomicBool>,
    closures_run: Arc<AtomicUsize>,
    requested: u64,
    results: Vec<(Instant, Ticket, bool)>,
}

impl Service for Requester {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([127, 0, 0, 1], 6500)));
        Self::default()
    }

    fn on_bytes(&mut self, _: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while let Some(line) = input.line() {
            match str::from_utf8(line).unwrap().trim() {
                "stop" => self.is_stopped.store(true, Ordering::Relaxed),
                count => (0..count.parse().unwrap()).for_each(|_: usize| self.request(cx)),
            }
        }
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = ()>) {
        self.results.push((cx.now(), ticket, result.open().unwrap()));
    }
}

impl Requester {
    fn request(&mut self, cx: &mut impl Context) {
        let (is_stopped, closures_run) = (self.is_stopped.clone(), self.closures_run.clone());
        let work = Work::new(move || {
            closures_run.fetch_add(1, Ordering::Relaxed);
            Parcel::new(is_stopped.load(Ordering::Relaxed), 0)
        });
        cx.run_blocking(Ticket(self.requested), work);
        self.requested += 1;
    }
}

fn service(sim: &Simulation<Requester>) -> &Requester {
    sim.shard(NodeId(0), CoreId(0))
}

/// Sends a line from a new client, and lets the service handle it.
fn send(sim: &mut Simulation<Requester>, line: impl std::fmt::Display) {
    let client = sim.client();
    sim.send(client, format!("{line}\n"));
    sim.run_for(Duration::from_millis(10));
}

#[test]
fn work_sees_a_flag_that_was_set_after_the_request() {
    sim::seeds(5).run::<Requester>((), |sim| {
        sim.set_work_duration(SECOND..=2 * SECOND);
        send(sim, 1);
        assert_eq!(service(sim).requested, 1);
        send(sim, "stop");
        sim.run_for(3 * SECOND);
        let [(at, Ticket(0), true)] = service(sim).results[..] else { panic!("{:?}", service(sim).results) };
        assert!(at >= Instant::ZERO + SECOND);
    });
}

#[test]
fn work_waits_in_order_for_a_free_thread() {
    sim::seeds(5).run::<Requester>((), |sim| {
        sim.set_work_duration(SECOND..=SECOND);
        send(sim, 3 * WORK_THREADS_MAX);
        sim.run_until(|sim| service(sim).results.len() == 3 * WORK_THREADS_MAX);
        for (at, ticket, _) in &service(sim).results {
            assert_eq!(at.since(Instant::ZERO).as_secs(), 1 + ticket.0 / WORK_THREADS_MAX as u64);
        }
    });
}

#[test]
fn core_with_too_much_work_stops_reading_until_a_result_arrives() {
    sim::seeds(2).run::<Requester>((), |sim| {
        sim.set_work_duration(SECOND..=SECOND);
        send(sim, WORK_PENDING_MAX);
        send(sim, "stop");
        assert!(!service(sim).is_stopped.load(Ordering::Relaxed));
        sim.run_for(SECOND);
        assert!(service(sim).is_stopped.load(Ordering::Relaxed));
    });
}

#[test]
fn crash_drops_running_and_waiting_work() {
    sim::seeds(5).run::<Requester>((), |sim| {
        sim.set_work_duration(SECOND..=SECOND);
        send(sim, WORK_THREADS_MAX + 1);
        let run_before_crash = service(sim).closures_run.clone();
        sim.kill(NodeId(0));
        sim.restart(NodeId(0));
        send(sim, 1);
        sim.run_for(5 * SECOND);
        assert_eq!(run_before_crash.load(Ordering::Relaxed), 0);
        assert_eq!(service(sim).results.len(), 1);
    });
}

/// Requests more work than a core accepts, and retries refused work immediately. The first closure panics.
struct Retrier {
    work: BlockingWork<usize, usize>,
    refused: BTreeSet<usize>,
    outcomes: BTreeMap<usize, Result<usize, WorkError>>,
}

impl Retrier {
    fn request(&mut self, tag: usize, cx: &mut impl Context) {
        self.work.run(tag, move || tag.checked_sub(1).expect("no predecessor"), cx);
    }
}

impl Service for Retrier {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        let work = BlockingWork::new().pending_max(usize::MAX).ticket(Ticket(7));
        let mut service = Self { work, refused: BTreeSet::new(), outcomes: BTreeMap::new() };
        (0..WORK_PENDING_MAX).for_each(|tag| service.request(tag, cx));
        service
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = ()>) {
        assert_eq!(ticket, Ticket(7));
        match self.work.on_work_done(result) {
            (tag, Err(WorkError::Busy)) => {
                self.refused.insert(tag);
                self.request(tag, cx);
            }
            (tag, outcome) => assert_eq!(self.outcomes.insert(tag, outcome), None),
        }
    }
}

#[test]
fn typed_work_reports_panics_and_is_refused_before_the_core_stops_reading() {
    sim::seeds(2).fail_on_panics(false).run::<Retrier>((), |sim| {
        sim.run_until(|sim| sim.shard(NodeId(0), CoreId(0)).work.pending() == 0);
        let Retrier { refused, outcomes, .. } = sim.shard(NodeId(0), CoreId(0));
        assert_eq!(*refused, BTreeSet::from([WORK_PENDING_MAX - 1]));
        assert_eq!(outcomes[&0], Err(WorkError::Panicked("no predecessor".into())));
        assert!((1..WORK_PENDING_MAX).all(|tag| outcomes[&tag] == Ok(tag - 1)));
    });
}
