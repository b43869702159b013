//! Tests the thread pool for blocking work on real cores.

use crate::{run_alone, start_server};
use machine::{ConnId, Context, Input, Instant, Metrics, Parcel, Service, Ticket, WORK_PENDING_MAX, Work};
use reactor::{ExitError, RuntimeConfig};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, RwLock};
use std::time::Duration;

type Job = fn() -> String;

/// Runs a job at startup, and finishes when it has the result.
struct OneJob(Option<String>);

impl Service for OneJob {
    type Config = Job;
    type Message = ();

    fn start(&job: &Job, cx: &mut impl Context<Message = ()>) -> Self {
        cx.run_blocking(Ticket(cx.core().0.into()), Work::new(move || Parcel::new(job(), 0)));
        Self(None)
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = ()>) {
        assert_eq!(ticket, Ticket(cx.core().0.into()));
        self.0 = Some(result.open().unwrap());
        cx.shutdown_complete();
    }

    fn on_shutdown(&mut self, _: Instant, _: &mut impl Context<Message = ()>) {}
}

fn run_on_two_cores(job: Job) -> Result<Vec<Option<String>>, ExitError> {
    let mut config = RuntimeConfig::new("work", job);
    config.cores = vec![reactor::allowed_cores()[0]; 2];
    Ok(reactor::run::<OneJob>(config)?.into_iter().map(|service| service.0).collect())
}

#[test]
fn work_has_a_large_stack_and_all_cpus() {
    let _alone = run_alone();
    let results = run_on_two_cores(|| {
        std::hint::black_box(&mut [0u8; 3 << 20]);
        format!("{:?}", reactor::allowed_cores())
    });
    assert_eq!(results, Ok(vec![Some(format!("{:?}", reactor::allowed_cores())); 2]));
}

#[test]
fn work_has_a_lower_priority_than_the_cores() {
    let _alone = run_alone();
    fn nice() -> i32 {
        // SAFETY: `nice` has no preconditions.
        unsafe { libc::nice(0) }
    }
    // The second run reuses the threads of the first.
    for _ in 0..2 {
        let results = run_on_two_cores(|| nice().to_string());
        assert_eq!(results, Ok(vec![Some((nice() + 10).min(19).to_string()); 2]));
    }
}

#[test]
fn panic_in_work_fails_the_program() {
    let _alone = run_alone();
    let error = run_on_two_cores(|| panic!("the work is broken")).unwrap_err();
    assert_eq!(error.status, reactor::fatal::STATUS_BUG);
    assert!(error.sentence.contains("the work is broken"), "{error}");
}

/// This test runs itself in a new process, because a signal affects the whole process.
#[test]
fn endless_work_does_not_prevent_the_exit() {
    let _alone = run_alone();
    if std::env::var_os("ENDLESS_WORK").is_some() {
        return shut_down_during_endless_work();
    }
    let mut program = std::process::Command::new(std::env::current_exe().unwrap());
    program.args(["--exact", "work::endless_work_does_not_prevent_the_exit"]).env("ENDLESS_WORK", "1");
    // The threads of the test harness must not receive the signal.
    let block_sigterm = || {
        // SAFETY: the set is initialised before use, and all calls are async-signal-safe.
        unsafe {
            let mut set = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            libc::sigaddset(&raw mut set, libc::SIGTERM);
            libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        }
        Ok(())
    };
    // SAFETY: the closure neither allocates nor takes a lock.
    unsafe { std::os::unix::process::CommandExt::pre_exec(&mut program, block_sigterm) };
    let output = program.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

fn shut_down_during_endless_work() {
    let job: Job = || {
        reactor::terminate();
        loop {
            std::thread::park();
        }
    };
    let mut config = RuntimeConfig::new("work", job);
    config.cores = reactor::allowed_cores()[..1].to_vec();
    config.shutdown_timeout = Duration::from_millis(50);
    config.must_complete = false;
    assert_eq!(reactor::run::<OneJob>(config).unwrap()[0].0, None);
}

/// On its first input, queues `WORK_PENDING_MAX` jobs. Each job blocks until the test releases the lock `gate`.
struct Flood {
    gate: Arc<RwLock<()>>,
    results: usize,
    inputs: u64,
}

impl Flood {
    fn finish_if_done(&self, cx: &mut impl Context) {
        if self.results == WORK_PENDING_MAX && self.inputs == 2 {
            cx.shutdown_complete();
        }
    }
}

impl Service for Flood {
    type Config = (SocketAddr, Arc<RwLock<()>>);
    type Message = ();

    fn start((at, gate): &Self::Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*at);
        Self { gate: gate.clone(), results: 0, inputs: 0 }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        input.consume(input.bytes().len());
        if self.inputs == 0 {
            for ticket in 0..WORK_PENDING_MAX as u64 {
                let gate = self.gate.clone();
                cx.run_blocking(Ticket(ticket), Work::new(move || Parcel::new(gate.read().is_ok(), 0)));
            }
            cx.write(conn, b"!");
        }
        self.inputs += 1;
        self.finish_if_done(cx);
    }

    fn on_work_done(&mut self, _: Ticket, _: Parcel, cx: &mut impl Context<Message = ()>) {
        self.results += 1;
        self.finish_if_done(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.counter("inputs", "calls of on_bytes", self.inputs);
    }
}

#[test]
fn core_with_too_much_work_holds_input_until_work_is_done() {
    let _alone = run_alone();
    let gate = Arc::new(RwLock::new(()));
    let closed_gate = gate.write().unwrap();
    let mut config = RuntimeConfig::new("work", (SocketAddr::from(([127, 0, 0, 1], 0)), gate.clone()));
    let at = config.listen.reserve(config.config.0).unwrap();
    config.config.0 = at;
    config.cores = reactor::allowed_cores()[..1].to_vec();
    let metrics = config.metrics.clone();
    let server = start_server(config, |config| reactor::run::<Flood>(config).unwrap());

    let mut client = TcpStream::connect(at).unwrap();
    client.write_all(b"1").unwrap();
    client.read_exact(&mut [0]).unwrap();
    client.write_all(b"2").unwrap();
    // Each call of `gather` makes the core run its event loop once, which gives the core a chance to deliver the input.
    for _ in 0..10 {
        assert!(metrics.gather().iter().all(|core| core.number("inputs") < 2), "the input was not held");
    }
    drop(closed_gate);
    server.join().unwrap();
}
