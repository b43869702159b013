//! A soak test that combines thousands of connections, messages between cores, timers, a log, a child process with endless output, and
//! quiet periods in which the cores sleep. If a core misses a wake-up, a response is slow. A slow response fails the test, unless the CPUs
//! were unavailable for long enough to explain it.
//!
//! The test binary runs itself as the server, so that the supervisor is forked before any thread exists. For a full-length run:
//! `RINGWISE_MIXED_SECONDS=600 RINGWISE_MIXED_CONNECTIONS=10000 cargo test --release -p ringwise-reactor --test mixed`.

mod client;
mod machine_pauses;
mod server;

use libtest_mimic::{Arguments, Failed, Trial};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The latency above which a response counts as slow. It is longer than any response should take, but shorter than a core's longest sleep,
/// so a response that waits because of a lost wake-up counts as slow.
const SLOW: Duration = Duration::from_millis(100);

fn main() {
    if std::env::args().nth(1).as_deref() == Some("serve") {
        return server::main();
    }
    let arguments = Arguments::from_args();
    let name = "no_wake_up_is_lost";
    libtest_mimic::run(&arguments, vec![Trial::test(name, || mixed().map_err(Failed::from))]).exit();
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn mixed() -> Result<(), String> {
    let seconds = setting("RINGWISE_MIXED_SECONDS", 20);
    let connections = setting("RINGWISE_MIXED_CONNECTIONS", 1000) as usize;
    reactor::doctor::raise_open_files().map_err(|error| error.to_string())?;
    let mut server = Command::new(std::env::current_exe().expect("cannot find the test executable"))
        .arg("serve")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| format!("the server does not start: {error}"))?;
    let mut lines = BufReader::new(server.stdout.take().expect("stdout is piped")).lines();
    let ready = lines.next().ok_or("the server printed nothing")?.map_err(|error| error.to_string())?;
    let at = ready.strip_prefix("READY ").and_then(|at| at.parse().ok()).ok_or(ready.clone())?;

    let pauses = machine_pauses::Watcher::start(server.id());
    let results = client::run(at, connections, Duration::from_secs(seconds));
    let pauses = pauses.stop();
    // SAFETY: the process is our unreaped child, so its PID has not been reused.
    unsafe { libc::kill(server.id() as i32, libc::SIGTERM) };
    let status = server.wait().map_err(|error| error.to_string())?;
    let output: Vec<String> = lines.map_while(Result::ok).collect();

    println!("{} connections, {seconds} s; the server reports: {}", connections, output.join("; "));
    println!("{results}");
    println!(
        "machine pauses over a millisecond: {}, longest {:?}",
        pauses.len(),
        machine_pauses::longest(&pauses)
    );
    if !status.success() {
        return Err(format!("the server ended with {status}"));
    }
    if results.answers == 0 || results.failures > 0 || results.unanswered > 0 {
        return Err(format!(
            "{} answers, {} failures, {} unanswered",
            results.answers, results.failures, results.unanswered
        ));
    }
    let unexplained: Vec<_> =
        results.slow.iter().filter(|slow| !machine_pauses::explain(&pauses, slow)).collect();
    println!("slow responses that no pause explains: {}", unexplained.len());
    if unexplained.is_empty() {
        Ok(())
    } else {
        Err(format!("unexplained slow response: {:?}", unexplained.first()))
    }
}
