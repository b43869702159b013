//! Tests the real `waves` process: replays the simulation's transcripts, and checks the READY line, exit statuses,
//! signals and files.

use crate::PROGRAM;
use cli_testing::{Program, check_refusal, run};
use std::net::TcpListener;
use std::process::Command;

fn start(options: &[&str]) -> Program {
    Program::start(Command::new(PROGRAM).args(["up", "--port", "0", "--log-level", "error"]).args(options))
}

#[test]
fn matches_the_transcript_and_exits_on_sigterm() {
    let server = start(&["--family", "line", "--units", "3", "--balancer", "none"]);
    let text = include_str!("../../../transcripts/balancer.txt");
    server.check("balancer.txt", text, &["http", "units"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn matches_the_transcript_of_classic_messages() {
    let server = start(&["--family", "line", "--units", "3", "--balancer", "none"]);
    server.check("classic.txt", include_str!("../../../transcripts/classic.txt"), &["http", "units"]);
}

/// The main port also serves the web page, so the program starts even if the port given in `--page-port` is taken.
#[test]
fn starts_even_if_the_page_port_is_taken() {
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let port = taken.local_addr().expect("the socket has an address").port().to_string();
    let server = start(&["--page-port", &port, "--unit-ports", "0"]);
    assert!(server.ready.starts_with("READY waves"), "{}", server.ready);
}

#[test]
fn graph_options_from_any_source_override_the_default_topology_file() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("topology.json"), "invalid, and never read").expect("a file");
    let check = |add_option: &dyn Fn(&mut Command) -> &mut Command| {
        let mut command = Command::new(PROGRAM);
        command.args(["up", "--port", "0", "--unit-ports", "0"]).current_dir(folder.path());
        let server = Program::start(add_option(&mut command));
        assert!(server.ready.starts_with("READY waves"), "{}", server.ready);
    };
    // An option counts even if it is set to its default value.
    for (name, value) in [("family", "balanced"), ("units", "8"), ("seed", "1"), ("cpu", "4")] {
        std::fs::write(folder.path().join("waves.toml"), format!("{name} = {value:?}")).expect("a file");
        check(&|command| command.args(["--config", "waves.toml"]));
        check(&|command| command.env(format!("RINGWISE_{}", name.to_uppercase()), value));
        check(&|command| command.arg(format!("--{name}={value}")));
    }
}

#[test]
fn help_names_the_families() {
    let help = run(PROGRAM, &["generate", "--help"]);
    assert!(String::from_utf8_lossy(&help.stdout).contains("watts-strogatz"));
}

#[test]
fn a_generated_topology_can_be_run() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("topology.json");
    let generated =
        run(PROGRAM, &["generate", "--family", "barabasi-albert", "--units", "50", "--seed", "7"]);
    assert_eq!(generated.status.code(), Some(0));
    std::fs::write(&file, &generated.stdout).expect("a file");
    let named = file.to_str().expect("the path is UTF-8");
    let server = start(&["--topology", named, "--unit-ports", "0"]);
    assert!(server.ready.contains("units=none"), "{}", server.ready);
    drop(server);
    // Write the file as UTF-16 with a byte order mark, as `>` does in Windows PowerShell.
    let text = format!("\u{feff}{}", String::from_utf8_lossy(&generated.stdout));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, bytes).expect("a file");
    drop(start(&["--topology", named, "--unit-ports", "0"]));
    std::fs::write(&file, "{\"nodes\":[\"a\"],\"links\":[[0,1]]}").expect("a file");
    check_refusal(PROGRAM, &["up", "--port", "0", "--topology", named], 2, "which matches no node");
}

#[test]
fn compare_prints_a_table_and_writes_a_chart() {
    let file = std::env::temp_dir().join(format!("ringwise-waves-{}.svg", std::process::id()));
    let named = file.to_str().expect("the path is UTF-8");
    let output =
        run(PROGRAM, &["compare", "--family", "grid", "--units", "64", "--seed", "1", "--svg", named]);
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(["greedy", "diffusion", "matching"].iter().all(|name| table.contains(name)), "{table}");
    assert!(std::fs::read_to_string(&file).expect("the chart was written").starts_with("<svg"));
    std::fs::remove_file(&file).expect("the test owns the file");
}

#[test]
fn compare_reports_that_it_ignores_the_number_of_cpus() {
    let output = run(PROGRAM, &["compare", "--units", "4", "--rounds", "2", "--cpu", "8"]);
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("ignores --cpu"));
}

#[test]
fn startup_errors_have_a_message_and_a_status() {
    check_refusal(PROGRAM, &["up", "--listen", "0.0.0.0", "--port", "0"], 2, "--insecure-open");
    check_refusal(PROGRAM, &["up", "--port", "0", "--family", "pear"], 2, "barabasi-albert");
    check_refusal(PROGRAM, &["up", "--port", "0", "--topology", "/nowhere.json"], 2, "/nowhere.json");
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let port = taken.local_addr().expect("the socket has an address").port().to_string();
    check_refusal(PROGRAM, &["up", "--port", &port, "--page-port", "0", "--unit-ports", "0"], 4, &port);
}
