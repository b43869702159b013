//! Tests the real `dht` process: replays the transcripts (requests with their expected replies) that the simulation tests also use, and
//! checks the READY line, exit statuses and signals.

use crate::PROGRAM;
use cli_testing::{Program, TIMEOUT, check_refusal, run};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

fn start(options: &[&str]) -> Program {
    Program::start(Command::new(PROGRAM).args(["serve", "--port", "0", "--log-level", "error"]).args(options))
}

#[test]
fn matches_every_transcript() {
    for (name, text) in [
        ("strings.txt", include_str!("../../../transcripts/strings.txt")),
        ("hashes.txt", include_str!("../../../transcripts/hashes.txt")),
        ("field_expiry.txt", include_str!("../../../transcripts/field_expiry.txt")),
        ("lists.txt", include_str!("../../../transcripts/lists.txt")),
        ("scripts.txt", include_str!("../../../transcripts/scripts.txt")),
        ("expiry.txt", include_str!("../../../transcripts/expiry.txt")),
        ("connection.txt", include_str!("../../../transcripts/connection.txt")),
        ("cluster.txt", include_str!("../../../transcripts/cluster.txt")),
        ("server.txt", include_str!("../../../transcripts/server.txt")),
        ("transactions.txt", include_str!("../../../transcripts/transactions.txt")),
        ("pubsub.txt", include_str!("../../../transcripts/pubsub.txt")),
        ("frames.txt", include_str!("../../../transcripts/frames.txt")),
        ("acl.txt", include_str!("../../../transcripts/acl.txt")),
        ("watch.txt", include_str!("../../../transcripts/watch.txt")),
    ] {
        let server = start(&["--cluster-enabled", "yes"]);
        server.check(name, text, &["resp", "frame", "metrics"]);
        assert_eq!(server.end(), Some(0), "{name}");
    }
}

#[test]
fn info_reports_cpu_time() {
    let server = start(&["--cores", "0"]);
    let mut stream = server.connect("resp");
    stream.write_all(b"INFO cpu\r\nQUIT\r\n").expect("the write succeeds");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("the server replies");
    let seconds =
        |name| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok()).expect(name);
    // A process that has just started may have only user time or only system time.
    assert!(seconds("used_cpu_user:") + seconds("used_cpu_sys:") > 0.0, "{text}");
}

#[test]
fn info_counts_sent_bytes() {
    let server = start(&["--cores", "0"]);
    let mut stream = server.connect("resp");
    stream.write_all(b"PING\r\n").expect("the write succeeds");
    stream.read_exact(&mut [0; "+PONG\r\n".len()]).expect("the server replies");
    stream.write_all(b"INFO stats\r\nQUIT\r\n").expect("the write succeeds");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("the server replies");
    assert!(text.contains("total_net_output_bytes:7\r\n"), "{text}");
    assert!(text.contains("instantaneous_output_kbps:"), "{text}");
}

#[test]
fn ready_line_lists_the_resp_port_the_pid_and_a_working_core_port() {
    let server = start(&["--cluster-enabled", "yes", "--cores", "0"]);
    assert!(server.ready.starts_with("READY dht resp=127.0.0.1:"), "{:?}", server.ready);
    assert_eq!(server.value("pid"), server.child.id().to_string());
    server.check("core", "> PING\n< +PONG\n", &["cores"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn metrics_are_reported_for_every_core() {
    let server = start(&["--cores", "0"]);
    let get = |path: &str| server.request("metrics", "GET", path, "");
    assert_eq!(get("/healthz"), "ok\n");
    let begun = Instant::now();
    while !get("/metrics").contains("ringwise_dht_keys{core=\"0\"} 0") {
        assert!(begun.elapsed() < TIMEOUT, "{}", get("/metrics"));
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn exits_with_status_4_if_the_port_is_in_use() {
    let server = start(&[]);
    let port = server.at("resp").port().to_string();
    let second = run(
        PROGRAM,
        &["serve", "--port", &port, "--frame-port", "0", "--core-port", "0", "--metrics-port", "0"],
    );
    assert_eq!(second.status.code(), Some(4));
    let stderr = String::from_utf8_lossy(&second.stderr);
    assert!(stderr.contains(&port), "{stderr}");
}

#[test]
fn usage_errors_exit_with_status_2_and_a_message() {
    let check = |arguments: &[&str], words: &str| check_refusal(PROGRAM, arguments, 2, words);
    check(&["serve", "--listen", "0.0.0.0", "--port", "0"], "--insecure-open");
    check(&["serve", "--port", "many"], "invalid value 'many'");
    check(&["serve", "--cores", "60000", "--port", "0"], "60000");
    check(&["serve", "--config", "/nowhere/dht.toml"], "/nowhere/dht.toml");
    check(&["dance"], "dance");
}

/// Writes a temporary file whose name is unique to this process, and returns its path.
fn file(name: &str, text: &str) -> String {
    let path = std::env::temp_dir().join(format!("ringwise-dht-{}-{name}", std::process::id()));
    std::fs::write(&path, text).expect("the file is writable");
    path.display().to_string()
}

#[test]
fn users_are_read_from_the_auth_file() {
    let users = file("users", "sesame\nalice:wonder\n");
    let server = start(&["--auth-file", &users]);
    let text = "> GET k\n< -NOAUTH Authentication required.\n> AUTH alice wonder\n< +OK\n> GET k\n< $-1\n";
    server.check("resp", text, &["resp"]);
    assert_eq!(server.end(), Some(0));
    let refused = |arguments: &[&str], words: &str| {
        let ended = run(PROGRAM, &[&["serve", "--port", "0", "--auth-file", &users], arguments].concat());
        let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert_eq!(ended.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(words) && !stderr.contains("sesame"), "{stderr}");
    };
    refused(&["--max-memory", "much"], "100mb");
    let empty = file("nobody", "");
    let ended = run(PROGRAM, &["serve", "--port", "0", "--auth-file", &empty]);
    assert_eq!(ended.status.code(), Some(2));
}

#[test]
fn cluster_announce_node_assigns_every_slot_to_the_main_port() {
    let server = start(&["--cluster-announce", "node", "--cores", "0"]);
    assert!(!server.ready.contains("cores="), "{:?}", server.ready);
    let port = server.at("resp").port();
    let text = format!(
        "> CLUSTER SLOTS\n< *1\n< *3\n< :0\n< :16383\n< *4\n< $9\n< 127.0.0.1\n< :{port}\n< $40\n~ *\n< *0\n"
    );
    server.check("resp", &text, &["resp"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn without_a_cluster_there_is_one_port_for_all_keys() {
    let server = start(&[]);
    assert!(!server.ready.contains("cores="), "{:?}", server.ready);
    let text = "> CLUSTER NODES\n< -ERR This instance has cluster support disabled\n> MSET a 1 b 2\n< +OK\n";
    server.check("resp", text, &["resp"]);
    assert_eq!(server.end(), Some(0));
    let nodes = file("nodes", r#"{"0": {"ip": "127.0.0.1", "port": 5050}}"#);
    let ring = ["serve", "--nodes", &nodes, "--id", "0", "--placement", "ring", "--cluster-enabled", "no"];
    check_refusal(PROGRAM, &ring, 2, "--cluster-enabled");
}

#[test]
fn a_wildcard_listener_advertises_the_address_that_the_client_used() {
    let users = file("any-address", "sesame");
    let server = start(&["--cluster-enabled", "yes", "--listen", "0.0.0.0", "--auth-file", &users]);
    for host in ["127.0.0.1", "127.0.0.2"] {
        let mut stream =
            TcpStream::connect((host, server.at("resp").port())).expect("the server is listening");
        stream
            .write_all(b"AUTH sesame\r\nCLUSTER NODES\r\nCLIENT INFO\r\nQUIT\r\n")
            .expect("the write succeeds");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("the server replies");
        let nodes: Vec<&str> = text.lines().filter(|line| line.contains(" connected")).collect();
        let has_host = |line: &&str| line.contains(&format!(" {host}:"));
        assert!(!nodes.is_empty() && nodes.iter().all(has_host), "{text}");
        assert!(text.contains(&format!(" laddr={host}:")), "{text}");
    }
}

#[test]
fn limit_options_take_effect() {
    let server = start(&["--max-memory", "1mb", "--max-memory-policy", "volatile-ttl", "--max-key", "3"]);
    let text = "> CONFIG GET maxmemory-policy\n< *2\n< $16\n< maxmemory-policy\n< $12\n< volatile-ttl\n\
                > GET long\n< -ERR key is too long (maximum is 3 bytes)\n";
    server.check("resp", text, &["resp"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn shutdown_command_stops_the_server() {
    let mut server = start(&[]);
    server.check("resp", "> SET k v\n< +OK\n> SHUTDOWN NOSAVE\nended\n", &["resp"]);
    assert_eq!(server.child.wait().expect("the process exits").code(), Some(0));
}

#[test]
fn options_are_read_from_the_environment() {
    let ended = Command::new(PROGRAM).arg("serve").env("RINGWISE_LISTEN", "0.0.0.0").output();
    assert_eq!(ended.expect("the program is built").status.code(), Some(2));
}
