//! Tests the real `balancer` process: replays the transcript (requests with their expected responses) that the simulation tests also use,
//! and checks the READY line, exit statuses, signals, logging and the configuration file.

use crate::PROGRAM;
use cli_testing::{Program, TIMEOUT, check_refusal, timer_of};
use std::fs::{File, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;

fn start(options: &[&str]) -> Program {
    Program::start(
        Command::new(PROGRAM)
            .args(["serve", "--port", "0", "--admin-port", "0", "--log-level", "error"])
            .args(options),
    )
}

#[test]
fn matches_the_transcript_and_exits_on_sigterm() {
    let server = start(&["--replicas", "1"]);
    assert!(server.ready.ends_with(&format!("pid={}\n", server.child.id())), "{}", server.ready);
    let text = include_str!("../../../transcripts/control.txt");
    server.check("control.txt", text, &["http", "admin"]);
    assert_eq!(server.end(), Some(0));
}

#[test]
fn startup_errors_have_a_message_and_a_status() {
    check_refusal(PROGRAM, &["serve", "--ring", "pear"], 2, "rendezvous");
    check_refusal(PROGRAM, &["serve", "--key", "pear"], 2, "request-id");
    check_refusal(
        PROGRAM,
        &["serve", "--port", "0", "--admin-port", "0", "--driver", "static"],
        2,
        "--replica-address",
    );
    for (options, words) in [
        (
            "--replica-address localhost:1 --replica-command x",
            "--replica-command is for replicas that the balancer starts, but --replica-address is for replicas that \
             somebody else runs",
        ),
        ("--replica-address localhost", "not HOST:PORT"),
        ("--health-status 200", "--health-path"),
        ("--health-path health", "not a path such as /health"),
        ("--health-path / --health-status 2xx", "a range such as 200-399"),
        ("--access-log /nowhere/log", "--access-log /nowhere/log"),
        ("--head-max 65kb", "between 64 bytes and 64kb"),
        ("--head-max 0", "between 64 bytes and 64kb"),
        ("--headers-max 0", "from 1 to 1024"),
        ("--headers-max 1025", "from 1 to 1024"),
        ("--health-interval 0", "at least 10ms"),
        ("--health-timeout 0", "at least 10ms"),
        ("--resolve-interval 0", "at least 10ms"),
        ("--start-timeout 0", "at least 10ms"),
        ("--eject-time 0", "at least 10ms"),
        ("--replicas 1025", "room for only 1024 replicas"),
        ("--replica-ports 20000-20001", "ports for only 2 replicas, but --replicas asks for 3"),
        ("--key header:a:b", "header:NAME"),
    ] {
        let line = ["serve --port 0 --admin-port 0", options].join(" ");
        check_refusal(PROGRAM, &line.split(' ').collect::<Vec<_>>(), 2, words);
    }
    check_refusal(PROGRAM, &["serve", "--admin-listen", "0.0.0.0"], 2, "--insecure-open");
    check_refusal(PROGRAM, &["serve", "--listen", "0.0.0.0"], 2, "--auth-file");
    let taken = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let port = taken.local_addr().expect("the socket has an address").port().to_string();
    check_refusal(PROGRAM, &["serve", "--port", &port, "--admin-port", "0"], 4, &port);
}

#[test]
fn idle_clients_get_keepalive_probes() {
    for (options, due_max) in [(&[][..], 30_000), (&["--tcp-keepalive", "20s"], 2_000)] {
        let server = start(&[&["--replicas", "0"], options].concat());
        let client = TcpStream::connect(server.at("http")).expect("the server is listening");
        let until = Instant::now() + TIMEOUT;
        let due = loop {
            // Right after the handshake the socket may still have a timer other than keep-alive.
            match timer_of(&client) {
                Some((2, due)) => break due,
                other => assert!(Instant::now() < until, "{options:?}: {other:?}"),
            }
        };
        assert!(due <= due_max, "{options:?}: the probe is due in {due} hundredths of a second");
    }
}

/// Creates a directory with a dummy executable for each name in `programs`. Tests use the directory as `PATH`, and write their
/// configuration files to it.
fn folder_with(programs: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for name in programs {
        let program = folder.path().join(name);
        std::fs::write(&program, "#!/bin/sh\n").expect("the directory is writable");
        std::fs::set_permissions(&program, Permissions::from_mode(0o755)).expect("the test owns the file");
    }
    folder
}

/// Runs `balancer check FILE` with `path` as its `PATH`, and without a Docker Engine.
fn check_file(file: &Path, path: &Path) -> Output {
    let mut command = Command::new(PROGRAM);
    command.arg("check").arg(file).env("PATH", path).env("RINGWISE_DOCKER_SOCKET", "/nowhere/docker.sock");
    command.output().expect("the program is built")
}

#[test]
fn examples_are_valid_and_match_the_manual() {
    const MANUAL: &str = include_str!("../../../../../docs/balancer/setups.md");
    let programs = folder_with(&["gunicorn", "node", "python3"]);
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let expected = [
        (
            "behind-tls-proxy",
            "1 replica running `gunicorn --bind {host}:{port} app:app`, clients at 127.0.0.1:5000",
        ),
        ("containers", "1 replica in containers of my-application, clients at 127.0.0.1:5000"),
        ("express", "1 replica running `node server.js`, clients at 127.0.0.1:5000"),
        ("flask", "1 replica running `gunicorn --bind {host}:{port} app:app`, clients at 127.0.0.1:5000"),
        ("nginx", "2 replicas at 127.0.0.1:8081, 127.0.0.1:8082, clients at 127.0.0.1:5000"),
        ("own-replicas", "5 replicas running the built-in demo, clients at 127.0.0.1:5000"),
        ("static-site", "no replicas, files in FOLDER/site, clients at 127.0.0.1:5000"),
    ];
    let files = std::fs::read_dir(&examples)
        .expect("the path exists")
        .flatten()
        .filter(|entry| entry.path().is_file());
    assert_eq!(files.count(), expected.len());
    for (name, summary) in expected {
        let file = examples.join(name).with_extension("toml");
        let output = check_file(&file, programs.path());
        let folder = std::env::current_dir().expect("the directory exists");
        let found = String::from_utf8_lossy(&output.stdout).replace(&*folder.to_string_lossy(), "FOLDER");
        assert_eq!(found, format!("{summary}, admin page at 127.0.0.1:5001\n"), "{name}: {output:?}");
        assert_eq!(output.status.code(), Some(0), "{name}");
        let text = std::fs::read_to_string(&file).expect("the text is UTF-8");
        assert!(MANUAL.contains(&format!("```toml\n{text}```")), "docs/balancer/setups.md lacks {name}.toml");
    }
}

#[test]
fn check_subcommand_validates_a_config_file_like_serve() {
    let folder = folder_with(&["there"]);
    let check = |text: &[u8], status: i32, words: &str| {
        let file = folder.path().join("balancer.toml");
        std::fs::write(&file, text).expect("the directory is writable");
        let output = check_file(&file, folder.path());
        let found = [output.stdout, output.stderr].concat();
        let found = String::from_utf8_lossy(&found);
        assert_eq!(output.status.code(), Some(status), "{found}");
        assert!(found.contains(words), "{found:?} lacks {words:?}");
    };
    check(b"", 0, "3 replicas running the built-in demo");
    check(
        b"\xef\xbb\xbf# f\xfcr alle\r\nReplica_Command = \"there {port}\"\r\nreplicas = 1\r\n",
        0,
        "1 replica running `there",
    );
    check(b"health-interval = \"2s\"\n", 0, "3 replicas");
    check(
        b"driver = \"static\"\nreplica-address = \"127.0.0.1:1\"\nreplica-command = \"absent\"\n",
        0,
        "--replica-command is for replicas that the balancer starts, and is ignored with --driver static",
    );
    check(
        b"driver = \"process\"\nreplica-address = \"127.0.0.1:1\"\n",
        0,
        "3 replicas running the built-in demo",
    );
    check(b"health-interval = \"soon\"\n", 2, "--health-interval");
    check(b"# a\nprot = 1\n", 2, "there is no option \"prot\" (line 2); did you mean port?");
    check(
        b"port = 1\nring = \"pear\"\n",
        2,
        "(line 2): invalid value 'pear' for '--ring <RING>' [possible values:",
    );
    check(
        b"replica-command = \"absent {port}\"\n",
        2,
        "(line 1): --replica-command names absent, and there is no such program in PATH",
    );
    check(b"auth-file = \"/nowhere/tokens\"\n", 2, "/nowhere/tokens");
    check(b"access-log = \"/nowhere/log\"\n", 2, "there is no folder /nowhere");
    check(b"port = 5001\n", 2, "--port and --admin-port are both 127.0.0.1:5001");
    check(b"listen = \"0.0.0.0\"\n", 2, "--auth-file");
    // This host name is too long for a DNS label (RFC 1035), so no query is sent. A name that does not resolve is only a
    // warning.
    let nowhere = format!("replica-address = \"{}:80\"\n", "no-such-host-".repeat(6));
    check(nowhere.as_bytes(), 0, "does not resolve");
    check(nowhere.as_bytes(), 0, "1 replica at no-such-host-");
}

/// Returns the status line of the response to a GET request.
fn status_line(server: &Program, key: &str, path: &str) -> String {
    let mut stream = server.connect(key);
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .expect("the write succeeds");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("the server replies");
    line
}

#[test]
fn without_a_healthy_replica_healthz_fails_and_the_log_says_why() {
    let folder = folder_with(&[]);
    let log = folder.path().join("log");
    let words = ["serve", "--port", "0", "--admin-port", "0", "--replicas", "1", "--replica-command"];
    let mut command = Command::new(PROGRAM);
    command.args(words).arg("sh -c 'exit 7'").stderr(File::create(&log).expect("the directory is writable"));
    let server = Program::start(&mut command);
    let until = Instant::now() + TIMEOUT;
    loop {
        let lines = std::fs::read_to_string(&log).expect("the text is UTF-8");
        if lines.lines().any(|line| line.contains("no replica is healthy") && line.contains("status 7")) {
            break;
        }
        assert!(Instant::now() < until, "{lines}");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(status_line(&server, "admin", "/healthz").starts_with("HTTP/1.1 503 "));
    let empty = start(&["--replicas", "0"]);
    assert!(status_line(&empty, "admin", "/healthz").starts_with("HTTP/1.1 503 "));
    assert!(status_line(&empty, "http", "/").starts_with("HTTP/1.1 503 "));
    let serving = start(&["--replicas", "1"]);
    while !status_line(&serving, "admin", "/healthz").starts_with("HTTP/1.1 200 ") {
        assert!(Instant::now() < until, "the demo replica is not healthy");
        std::thread::sleep(Duration::from_millis(20));
    }
}
