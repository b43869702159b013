//! The real program `waves`: the transcript of the simulated world once more, and what only a process has: its READY
//! line, its exit status, its signals, its files.
#![cfg(feature = "waves")]

mod program;

use program::{Program, check_refusal, run};
use std::net::TcpListener;
use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_waves");

fn start(options: &[&str]) -> Program {
    Program::start(Command::new(PROGRAM).args(["up", "--port", "0", "--log-level", "error"]).args(options))
}

#[test]
fn the_interface_is_as_it_is_written_down_and_ends_by_a_signal() {
    let server = start(&["--family", "line", "--units", "3", "--balancer", "none"]);
    let text = include_str!("../../waves/transcripts/balancer.txt");
    server.check("balancer.txt", text, &["http", "units"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn messages_of_the_classic_exercise_are_understood() {
    let server = start(&["--family", "line", "--units", "3", "--balancer", "none"]);
    server.check("classic.txt", include_str!("../../waves/transcripts/classic.txt"), &["http", "units"]);
}

/// The page is at two ports; that somebody else has the second is no reason not to start.
#[test]
fn a_page_port_that_is_taken_is_a_notice() {
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let port = taken.local_addr().expect("it has one").port().to_string();
    let server = start(&["--page-port", &port, "--unit-ports", "0"]);
    assert!(server.ready.starts_with("READY waves"), "{}", server.ready);
}

#[test]
fn help_names_the_families() {
    let help = run(PROGRAM, &["generate", "--help"]);
    assert!(String::from_utf8_lossy(&help.stdout).contains("watts-strogatz"));
}

#[test]
fn what_is_generated_can_be_run() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("topology.json");
    let drawn = run(PROGRAM, &["generate", "--family", "barabasi-albert", "--units", "50", "--seed", "7"]);
    assert_eq!(drawn.status.code(), Some(0));
    std::fs::write(&file, &drawn.stdout).expect("a file");
    let named = file.to_str().expect("a path of letters");
    let server = start(&["--topology", named, "--unit-ports", "0"]);
    assert!(server.ready.contains("units=none"), "{}", server.ready);
    drop(server);
    // As `>` writes it in Windows PowerShell.
    let text = format!("\u{feff}{}", String::from_utf8_lossy(&drawn.stdout));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, bytes).expect("a file");
    drop(start(&["--topology", named, "--unit-ports", "0"]));
    std::fs::write(&file, "{\"nodes\":[\"a\"],\"links\":[[0,1]]}").expect("a file");
    check_refusal(PROGRAM, &["up", "--port", "0", "--topology", named], 2, "which is no node");
}

#[test]
fn balancers_are_compared_and_drawn() {
    let file = std::env::temp_dir().join(format!("ringwise-waves-{}.svg", std::process::id()));
    let named = file.to_str().expect("a path of letters");
    let output =
        run(PROGRAM, &["compare", "--family", "grid", "--units", "64", "--seed", "1", "--svg", named]);
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(["greedy", "diffusion", "matching"].iter().all(|name| table.contains(name)), "{table}");
    assert!(std::fs::read_to_string(&file).expect("it is drawn").starts_with("<svg"));
    std::fs::remove_file(&file).expect("it is ours");
}

#[test]
fn what_cannot_be_is_said_with_a_status() {
    check_refusal(PROGRAM, &["up", "--listen", "0.0.0.0", "--port", "0"], 2, "--insecure-open");
    check_refusal(PROGRAM, &["up", "--port", "0", "--family", "pear"], 2, "barabasi-albert");
    check_refusal(PROGRAM, &["up", "--port", "0", "--topology", "/nowhere.json"], 2, "/nowhere.json");
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let port = taken.local_addr().expect("it has one").port().to_string();
    check_refusal(PROGRAM, &["up", "--port", &port, "--page-port", "0", "--unit-ports", "0"], 4, &port);
}
