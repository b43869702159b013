//! A service is upgraded while it serves. The server is this binary run again.
#![allow(
    clippy::disallowed_methods,
    reason = "the test starts processes and waits in real time; the service does not"
)]

use libtest_mimic::{Arguments, Trial};
use ringwise::RuntimeConfig;
use ringwise::prelude::*;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// For everything that is waited for.
const TIMEOUT: Duration = Duration::from_secs(30);
/// For a shutdown of those that never end by themselves.
const SHUTDOWN: Duration = Duration::from_millis(400);

/// Answers each line with the number of the process, and of the one that it took over from.
struct WhoAmI {
    before: u32,
    is_shutting_down: bool,
}

impl Service for WhoAmI {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        Self { before: 0, is_shutting_down: false }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while input.line().is_some() {
            cx.write(conn, format!("{} {}\n", std::process::id(), self.before).as_bytes());
        }
    }

    /// By default a shutdown would close a connection that was accepted and whose request has not arrived yet.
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
    }

    fn on_import_state(&mut self, _: CoreId, state: &[u8]) {
        self.before = u32::from_le_bytes(state.try_into().expect("a process number"));
    }
}

/// Answers the same, and never ends by itself.
struct Stays;

impl Service for Stays {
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

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, word, at] = &arguments[..]
        && let Ok(at) = at.parse::<SocketAddr>()
    {
        let runtime = Runtime::new(at).hot_upgrade();
        let ended = match &word[..] {
            "serve" => runtime.metrics(metrics_address(at)).run::<WhoAmI>(),
            _ => runtime.shutdown_timeout(SHUTDOWN).with(may_stay).run::<Stays>(),
        };
        return ended.unwrap_or_else(|error| panic!("{error:?}"));
    }
    let trial = |name: &str, check: fn()| {
        Trial::test(name, move || {
            check();
            Ok(())
        })
    };
    let trials = vec![
        trial("a_new_process_takes_over_listeners_and_state", takes_over),
        trial("clients_of_the_old_process_may_stay_longer_than_in_a_shutdown", may_stay_longer),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}

/// The same port at another loopback address.
fn metrics_address(at: SocketAddr) -> SocketAddr {
    SocketAddr::new([127, 0, 0, 2].into(), at.port())
}

fn may_stay(plan: &mut RuntimeConfig<SocketAddr>) {
    (plan.upgrade_timeout, plan.must_complete) = (Some(Duration::from_secs(3600)), false);
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // Nothing to do for one that has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts this binary as a server at a free address, and waits until it answers. Between the choice of a port and its use
/// another program may take it: then there is another choice.
fn start(word: &str) -> (Server, SocketAddr) {
    let program = std::env::current_exe().expect("this test has a file");
    wait_for(|| {
        let at = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
        let server = Command::new(&program).args([word, &at.to_string()]).spawn().expect("it starts");
        let mut server = Server(server);
        let has_ended = |server: &mut Server| server.0.try_wait().expect("it is ours").is_some();
        wait_for(|| (has_ended(&mut server) || ask(at).is_some()).then_some(()));
        (!has_ended(&mut server)).then_some((server, at))
    })
}

/// The numbers of the process that serves, and of the one before it; none while nobody answers.
fn ask(at: SocketAddr) -> Option<(u32, u32)> {
    ask_on(&TcpStream::connect(at).ok()?)
}

fn ask_on(mut stream: &TcpStream) -> Option<(u32, u32)> {
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(b"?\n").ok()?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).ok()?;
    let (own, before) = line.trim_end().split_once(' ')?;
    Some((own.parse().ok()?, before.parse().ok()?))
}

fn wait_for<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < until, "it does not come");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn signal(name: &str, process: u32) {
    let sent = Command::new("kill").args([name, &process.to_string()]).status();
    assert!(sent.expect("kill is there").success());
}

fn takes_over() {
    let (mut first, at) = start("serve");
    let first_id = first.0.id();
    assert_eq!(ask(at), Some((first_id, 0)));
    signal("-USR2", first_id);
    let second_id = wait_for(|| {
        let (own, before) = ask(at).expect("somebody answers at every moment");
        (own != first_id).then(|| {
            assert_eq!(before, first_id);
            own
        })
    });
    assert!(first.0.wait().expect("it ends").success());
    assert_eq!(ask(at), Some((second_id, first_id)));
    let mut scraper = wait_for(|| TcpStream::connect(metrics_address(at)).ok());
    scraper.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("it reads");
    assert!(std::io::read_to_string(scraper).expect("it answers").starts_with("HTTP/1.1 200"));
    signal("-TERM", second_id);
    wait_for(|| ask(at).is_none().then_some(()));
}

fn may_stay_longer() {
    let (mut first, at) = start("stay");
    let first_id = first.0.id();
    let client = TcpStream::connect(at).expect("it listens");
    assert_eq!(ask_on(&client), Some((first_id, 0)));
    signal("-USR2", first_id);
    let second_id = wait_for(|| ask(at).map(|(own, _)| own).filter(|own| *own != first_id));
    std::thread::sleep(3 * SHUTDOWN);
    assert_eq!(ask_on(&client), Some((first_id, 0)));
    signal("-TERM", second_id);
    wait_for(|| TcpListener::bind(at).ok());
    assert_eq!(ask_on(&client), Some((first_id, 0)), "the end of the second is not that of the first");
    signal("-TERM", first_id);
    assert!(first.0.wait().expect("it ends").success());
}
