//! Checks that several agents generate the same operations, connections and rate as one process with the same number of cores. An *agent*
//! is a `loadgen agent` process, which generates a share of the load for the *coordinator*, `loadgen run --agents`.

use crate::support::{MACHINE, loadgen, run_json, serve_replies, signal, temporary_path};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Starts a server that stores nothing. Returns its address and the list of keys requested from it.
fn serve() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let keys: Arc<Mutex<Vec<String>>> = Arc::default();
    let asked = keys.clone();
    let address = serve_replies(move |command| match &command[0][..] {
        "GET" => {
            asked.lock().unwrap().push(command[1].clone());
            "$-1\r\n".to_owned()
        }
        _ => "-ERR unknown\r\n".to_owned(),
    });
    (address, keys)
}

/// An agent process that runs on one core. Dropping this value kills the process.
struct Agent {
    process: Child,
    address: String,
}

impl Agent {
    fn start(options: &str) -> Self {
        let mut agent = loadgen(&format!("agent --listen 127.0.0.1:0 --cores 0 {options}"));
        let mut process = agent.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut ready).unwrap();
        let address = ready.split_whitespace().find_map(|word| word.strip_prefix("agent=")).unwrap();
        Self { process, address: address.to_owned() }
    }

    /// Signals the agent, and waits until it has ended with status 0.
    fn stop(&mut self, name: &str) {
        signal(&self.process, name);
        assert_eq!(self.process.wait().unwrap().code(), Some(0), "{name}");
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Runs loadgen, and returns its `run.json` and the sorted keys that it requested.
fn run(name: &str, options: &str) -> (serde_json::Value, Vec<String>) {
    let (target, keys) = serve();
    let out = temporary_path(name);
    let load = "--no-preload --mix get=1 --seed 1 -c 7 --rate 500 -n 1000 -k 1000";
    let output = loadgen(&format!("run resp://{target} {load} {options} --out")).arg(&out).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let json = run_json(&out);
    std::fs::remove_dir_all(out).unwrap();
    let mut keys = keys.lock().unwrap().clone();
    keys.sort_unstable();
    (json, keys)
}

#[test]
fn agents_match_one_process_with_the_same_number_of_cores() {
    let _shared = MACHINE.read();
    let (single, single_keys) = run("single", "--cores 0,1");
    let agents = [Agent::start(""), Agent::start("")];
    let both = format!("--agents {},{}", agents[0].address, agents[1].address);
    let (merged, merged_keys) = run("merged", &both);
    assert_eq!(merged["operations_hash"], single["operations_hash"]);
    assert_eq!((&merged["requests"], &single["requests"]), (&1_000.into(), &1_000.into()));
    assert_eq!(merged_keys, single_keys);
    assert_eq!(merged["errors"], serde_json::json!({}));
    // An agent serves one run after another.
    let (next, _) = run("next", &format!("--agents {}", agents[0].address));
    assert_eq!(next["requests"], 1_000);
}

#[test]
fn agent_with_a_key_refuses_a_wrong_or_missing_key() {
    let _shared = MACHINE.read();
    let (key, other) = (temporary_path("key"), temporary_path("other-key"));
    std::fs::write(&key, "a key of more than sixteen bytes").unwrap();
    std::fs::write(&other, "another key of as many bytes....").unwrap();
    let [with_key, with_other] = [&key, &other].map(|file| format!("--key-file {}", file.display()));
    let agent = Agent::start(&with_key);
    let run_with = |options: &str| {
        let (target, _) = serve();
        let line = format!("run resp://{target} --no-preload -d 1s --agents {} {options}", agent.address);
        let output = loadgen(&line).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (status, errors) = run_with(&with_key);
    assert_eq!(status, Some(0), "{errors}");
    for refused in [&with_other[..], ""] {
        let (status, errors) = run_with(refused);
        assert_eq!(status, Some(1), "{errors}");
        assert!(errors.contains("key") || errors.contains("cannot be reached"), "{errors}");
    }
    assert_eq!(loadgen("agent --listen 0.0.0.0:0").output().unwrap().status.code(), Some(2));
    // An invalid handshake closes the connection but does not stop the agent.
    let mut stream = TcpStream::connect(&agent.address).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let _ = stream.read_to_end(&mut Vec::new());
    let (status, errors) = run_with(&with_key);
    assert_eq!(status, Some(0), "{errors}");
    [key, other].into_iter().for_each(|file| std::fs::remove_file(file).unwrap());
}

/// Starts a one-minute run on this agent and waits for its first request. Returns the coordinator's process and the
/// list of requested keys.
fn start_run(agent: &Agent) -> (Child, Arc<Mutex<Vec<String>>>) {
    let (target, keys) = serve();
    let load = "--no-preload --mix get=1 -c 2 --rate 500 -d 60s";
    let mut run = loadgen(&format!("run resp://{target} {load} --agents {}", agent.address));
    let run = run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let started = Instant::now();
    while keys.lock().unwrap().is_empty() {
        assert!(started.elapsed() < Duration::from_secs(20), "the run never started");
        std::thread::sleep(Duration::from_millis(10));
    }
    (run, keys)
}

#[test]
fn agents_stop_a_run_when_its_coordinator_exits() {
    let _shared = MACHINE.read();
    let agent = Agent::start("");
    let (mut coordinator, _) = start_run(&agent);
    signal(&coordinator, "-TERM");
    coordinator.wait().unwrap();
    // If the agent were still busy with the first run, it would not complete the handshake, and this second run would fail.
    let (next, _) = run("after", &format!("--agents {}", agent.address));
    assert_eq!(next["requests"], 1_000);
}

#[test]
fn stopping_an_agent_stops_its_run() {
    let _shared = MACHINE.read();
    Agent::start("").stop("-TERM");
    for signal in ["-TERM", "-INT"] {
        let mut agent = Agent::start("");
        let (mut run, keys) = start_run(&agent);
        agent.stop(signal);
        // The coordinator still receives the partial result.
        assert_eq!(run.wait().unwrap().code(), Some(0), "{signal}");
        let count = keys.lock().unwrap().len();
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(keys.lock().unwrap().len(), count, "{signal}");
    }
}
