//! Tests hot upgrades of a running service. The test runs its own binary as the server.

use crate::support::{Process, TIMEOUT, own_address, trial, wait_for};
use libtest_mimic::Trial;
use ringwise::RuntimeConfig;
use ringwise::prelude::*;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The shutdown timeout of the service that never completes its shutdown.
const SHUTDOWN: Duration = Duration::from_millis(400);

/// Answers each line with its own process id and its predecessor's process id.
struct WhoAmI {
    predecessor: u32,
    is_shutting_down: bool,
}

impl Service for WhoAmI {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        if is_mode("early") && cx.shard().core == CoreId(0) {
            signal_first_process();
        }
        Self { predecessor: 0, is_shutting_down: false }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while input.line().is_some() {
            cx.write(conn, format!("{} {}\n", std::process::id(), self.predecessor).as_bytes());
        }
    }

    /// Overrides the default, which would close accepted connections whose request has not arrived yet.
    fn on_shutdown(&mut self, _: ringwise::Instant, _: &mut impl Context<Message = ()>) {
        self.is_shutting_down = true;
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = ()>) {
        if self.is_shutting_down && cx.connections().is_empty() {
            self.is_shutting_down = false;
            cx.shutdown_complete();
        }
    }

    fn on_upgrade(&mut self, cx: &mut impl Context<Message = ()>) {
        cx.export_state(&std::process::id().to_le_bytes());
        if is_mode("stall") {
            cx.set_timer(TimerId(0), Duration::from_millis(1));
        }
    }

    /// Stalls this core until the test closes the standard input.
    fn on_timer(&mut self, _: TimerId, _: &mut impl Context<Message = ()>) {
        std::io::read_to_string(std::io::stdin()).expect("the standard input is readable");
    }

    fn on_import_state(&mut self, _: CoreId, state: &[u8]) {
        self.predecessor = u32::from_le_bytes(state.try_into().expect("a process id"));
    }
}

fn is_mode(mode: &str) -> bool {
    std::env::args().nth(1).is_some_and(|given| given == mode)
}

/// Requests an upgrade while this process is still starting. Does nothing in a process that was itself started by an upgrade.
fn signal_first_process() {
    if std::env::var("TEST_PROCESS") == Ok(std::os::unix::process::parent_id().to_string()) {
        signal("-USR2", std::process::id());
        // This gives the main thread time to receive the signal before this core reports that it has started.
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Answers like `WhoAmI`, but never completes its shutdown.
struct NeverExits;

impl Service for NeverExits {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        Self
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while input.line().is_some() {
            cx.write(conn, format!("{} 0\n", std::process::id()).as_bytes());
        }
    }

    fn on_shutdown(&mut self, _: ringwise::Instant, _: &mut impl Context<Message = ()>) {}
}

/// Runs the server and returns true if a test has started this process as one.
pub(crate) fn run_if_child() -> bool {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, mode, at] = &arguments[..]
        && let Ok(at) = at.parse::<SocketAddr>()
    {
        let runtime = Runtime::new(at).hot_upgrade();
        let ended = match &mode[..] {
            "serve" => runtime.metrics(metrics_address(at)).run::<WhoAmI>(),
            "early" | "stall" => runtime.run::<WhoAmI>(),
            "drain" => runtime.shutdown_timeout(4 * TIMEOUT).run::<NeverExits>(),
            _ => runtime.shutdown_timeout(SHUTDOWN).with(may_stay).run::<NeverExits>(),
        };
        ended.unwrap_or_else(|error| panic!("{error:?}"));
        return true;
    }
    false
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("hot_upgrade::a_new_process_takes_over_listeners_and_state", takes_over),
        trial("hot_upgrade::an_upgrade_requested_during_startup_begins_afterwards", upgrades_after_startup),
        trial("hot_upgrade::clients_of_the_old_process_may_stay_longer_than_in_a_shutdown", may_stay_longer),
        trial("hot_upgrade::only_the_second_signal_interrupts_the_old_process", drains_after_one_signal),
        trial(
            "hot_upgrade::a_client_that_connects_just_before_the_old_process_stops_accepting_is_served",
            serves_last,
        ),
    ]
}

fn metrics_address(at: SocketAddr) -> SocketAddr {
    SocketAddr::new(at.ip(), at.port() + 1000)
}

fn may_stay(settings: &mut RuntimeConfig<SocketAddr>) {
    (settings.upgrade_timeout, settings.must_complete) = (Some(Duration::from_secs(3600)), false);
}

/// Starts this binary as a server and waits until it responds.
fn start(mode: &str) -> (Process, SocketAddr) {
    let at = own_address();
    let mut command = Command::new(std::env::current_exe().expect("the path of the test binary"));
    command.args([mode, &at.to_string()]).env("TEST_PROCESS", std::process::id().to_string());
    let server = Process(command.stdin(Stdio::piped()).spawn().expect("the server starts"));
    wait_for(|| query(at));
    (server, at)
}

/// Returns the ids of the serving process and its predecessor, or `None` if no server responds.
fn query(at: SocketAddr) -> Option<(u32, u32)> {
    query_on(&TcpStream::connect(at).ok()?)
}

fn query_on(mut stream: &TcpStream) -> Option<(u32, u32)> {
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(b"?\n").ok()?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).ok()?;
    let (own, predecessor) = line.trim_end().split_once(' ')?;
    Some((own.parse().ok()?, predecessor.parse().ok()?))
}

fn signal(name: &str, process: u32) {
    let sent = Command::new("kill").args([name, &process.to_string()]).status();
    assert!(sent.expect("kill is installed").success());
}

fn takes_over() {
    let (mut first, at) = start("serve");
    let first_id = first.0.id();
    assert_eq!(query(at), Some((first_id, 0)));
    signal("-USR2", first_id);
    let second_id = wait_for(|| {
        let (own, predecessor) = query(at).expect("a server responds throughout the upgrade");
        (own != first_id).then(|| {
            assert_eq!(predecessor, first_id);
            own
        })
    });
    assert!(first.0.wait().expect("the old process exits").success());
    assert_eq!(query(at), Some((second_id, first_id)));
    let mut scraper = wait_for(|| TcpStream::connect(metrics_address(at)).ok());
    scraper.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("the request is sent");
    assert!(std::io::read_to_string(scraper).expect("a response").starts_with("HTTP/1.1 200"));
    signal("-TERM", second_id);
    wait_for(|| query(at).is_none().then_some(()));
}

fn upgrades_after_startup() {
    let (first, at) = start("early");
    let (second_id, _) = wait_for(|| query(at).filter(|(_, predecessor)| *predecessor == first.0.id()));
    signal("-TERM", second_id);
}

fn may_stay_longer() {
    let (mut first, at) = start("stay");
    let first_id = first.0.id();
    let client = TcpStream::connect(at).expect("the server is listening");
    assert_eq!(query_on(&client), Some((first_id, 0)));
    signal("-USR2", first_id);
    let second_id = wait_for(|| query(at).map(|(own, _)| own).filter(|own| *own != first_id));
    std::thread::sleep(3 * SHUTDOWN);
    assert_eq!(query_on(&client), Some((first_id, 0)));
    signal("-TERM", second_id);
    wait_for(|| TcpListener::bind(at).ok());
    assert_eq!(query_on(&client), Some((first_id, 0)), "the old process should outlive the new one");
    signal("-TERM", first_id);
    assert!(first.0.wait().expect("the old process exits").success());
}

fn drains_after_one_signal() {
    let (mut first, at) = start("drain");
    let first_id = first.0.id();
    let client = TcpStream::connect(at).expect("the server is listening");
    assert_eq!(query_on(&client), Some((first_id, 0)));
    signal("-USR2", first_id);
    let second_id = wait_for(|| query(at).map(|(own, _)| own).filter(|own| *own != first_id));
    // The address becomes free once both processes have begun to shut down.
    signal("-TERM", second_id);
    wait_for(|| TcpListener::bind(at).ok());
    signal("-KILL", second_id);
    signal("-TERM", first_id);
    // This gives the old process time to handle the signal.
    std::thread::sleep(SHUTDOWN);
    assert_eq!(query_on(&client), Some((first_id, 0)), "the first signal has interrupted the client");
    signal("-INT", first_id);
    assert!(wait_for(|| first.0.try_wait().expect("the old process is our child")).success());
}

/// Tests a race at the end of an upgrade. A client connects while the cores of the old process are stalled, and the kernel wakes only that
/// process. Its cores then cancel their accept requests before they notice the connection. One of the two processes must still serve the
/// client.
fn serves_last() {
    let (mut first, at) = start("stall");
    signal("-USR2", first.0.id());
    // This gives the new process time to take over. If it takes longer, the test passes without reaching the race.
    std::thread::sleep(Duration::from_millis(500));
    let client = TcpStream::connect(at).expect("the server is listening");
    drop(first.0.stdin.take());
    let reply = query_on(&client);
    drop(client);
    assert!(first.0.wait().expect("the old process exits").success());
    signal("-TERM", query(at).expect("the new process responds").0);
    assert!(reply.is_some(), "neither process has accepted the connection");
}
