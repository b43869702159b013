//! Kills a real `dht` process under load, and restarts it with the same or a different number of cores. Acknowledged writes
//! must survive, and commands that span cores must be atomic.

use crate::kept::{Connection, PROGRAM, REPLIES_MIN, command, eras, load, scratch, start, times, verify};
use cli_testing::{Program, free_port, run};
use machine::Seed;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// An upper bound for all waits. A passing test needs far less.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Kills the server during writes and snapshots. `RINGWISE_KILLS` sets the number of kills.
#[test]
fn acknowledged_writes_survive_a_kill_and_a_change_of_cores() {
    let both = reactor::allowed_cores().iter().map(usize::to_string).collect::<Vec<_>>().join(",");
    let first = reactor::allowed_cores()[0].to_string();
    let core_changes = [(&both, &both), (&both, &first), (&first, &both)];
    for (kill, (before, after)) in
        core_changes.into_iter().cycle().take(times("RINGWISE_KILLS", 3)).enumerate()
    {
        let scratch = scratch();
        let options = |cores| ["--durability", "sync", "--snapshot-after", "150kb", "--cores", cores];
        let server = start(scratch.path(), &options(before));
        // Vary the timing, so that kills hit the start, the middle and the end of a snapshot.
        let result = load(&server, None, Duration::from_millis(500 + kill as u64 * 37 % 200), true);
        drop(server);
        let acknowledged: Vec<usize> = result.iter().map(|result| result.acknowledged.len()).collect();
        assert!(acknowledged.iter().all(|acknowledged| *acknowledged >= REPLIES_MIN), "{acknowledged:?}");
        // Restart twice. The first restart replays the logs of the killed server and then runs SAVE. The second restart reads the
        // snapshot that SAVE wrote.
        for saves in [true, false] {
            let server = start(scratch.path(), &options(after));
            for (writer, result) in result.iter().enumerate() {
                verify(&mut Connection::to(&server), writer, result.acknowledged.len(), result.sent)
                    .unwrap_or_else(|why| panic!("kill {kill}, writer {writer}: {why}"));
            }
            if saves {
                save(&server);
                // If the number of cores has changed, the files from before the restart are in a subdirectory of their own. The
                // server removes that subdirectory in the background, after it has replied to SAVE.
                let began = Instant::now();
                while eras(scratch.path()).len() > 1 {
                    assert!(began.elapsed() < TIMEOUT, "the snapshot should have removed the old generation");
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
        }
    }
}

#[test]
fn disk_space_is_preallocated_for_one_log_on_any_number_of_cores() {
    const SEGMENT_BYTES: u64 = 256 * 1024;
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    assert_eq!(Connection::to(&server).ask("SET invoice 42"), "+OK");
    assert_eq!(server.end(), Some(0));
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let files = entries(scratch.path()).flat_map(|generation| entries(&generation.path()));
    let large = files.filter(|file| file.metadata().is_ok_and(|found| found.len() >= SEGMENT_BYTES));
    let names: Vec<String> = large.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
    assert!(!names.is_empty() && names.iter().all(|name| name.starts_with("core-0-")), "{names:?}");
}

#[test]
fn with_default_durability_data_survives_a_clean_stop() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    assert_eq!(Connection::to(&server).ask("SET invoice 42"), "+OK");
    assert_eq!(server.end(), Some(0));
    assert_eq!(Connection::to(&start(scratch.path(), &[])).text("GET invoice"), "42");
}

/// Writes data with one number of cores, restarts the server with another, and kills it at a random moment during that startup.
/// `RINGWISE_KILLS` sets the number of kills.
#[test]
fn a_kill_during_startup_with_a_new_core_count_loses_no_data() {
    let scratch = scratch();
    let before = scratch.path().join("before");
    let cores = reactor::allowed_cores().iter().map(usize::to_string).collect::<Vec<_>>();
    let server = start(&before, &["--durability", "sync", "--cores", &cores.join(",")]);
    let result = load(&server, None, Duration::from_millis(200), true);
    drop(server);
    let options = ["--durability", "sync", "--cores", &cores[0]];
    let mut rng = Seed::new(7).stream("kills");
    let mut startup_us = None;
    for kill in 0..=times("RINGWISE_KILLS", 8) {
        let data = scratch.path().join(kill.to_string());
        let copied = Command::new("cp").arg("-r").args([&before, &data]).status().expect("cp is installed");
        assert!(copied.success());
        if let Some(startup_us) = startup_us {
            let mut child =
                command(&data, &options).stdout(Stdio::null()).spawn().expect("the program is built");
            std::thread::sleep(Duration::from_micros(rng.below(startup_us)));
            child.kill().expect("kill failed");
            child.wait().expect("the process exits");
        }
        let began = Instant::now();
        let server = start(&data, &options);
        startup_us.get_or_insert(began.elapsed().as_micros() as u64);
        for (writer, result) in result.iter().enumerate() {
            verify(&mut Connection::to(&server), writer, result.acknowledged.len(), result.sent)
                .unwrap_or_else(|why| panic!("kill {kill}, writer {writer}: {why}"));
        }
        drop(server);
        fs::remove_dir_all(&data).expect("the path exists");
    }
}

/// Runs SAVE, retrying while an automatic snapshot is in progress.
fn save(server: &Program) {
    let began = Instant::now();
    loop {
        let result = Connection::to(server).ask("SAVE");
        if result == "+OK" {
            return;
        }
        assert_eq!(result, "-ERR Background save already in progress");
        assert!(began.elapsed() < TIMEOUT, "an automatic snapshot did not finish");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn sync_durability_requires_a_data_directory() {
    check_exit(&run(PROGRAM, &["serve", "--port", "0", "--durability", "sync"]), 2, "--data");
}

/// Checks the exit status, and that standard error contains `words`.
#[track_caller]
fn check_exit(output: &Output, status: i32, words: &str) {
    let result = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(status) && result.contains(words), "{words}: {output:?}");
}

/// Returns the output of `dht check`, which must succeed.
fn check_output(data: &str) -> String {
    let output = run(PROGRAM, &["check", data]);
    check_exit(&output, 0, "");
    String::from_utf8(output.stdout).expect("the text is UTF-8")
}

#[test]
fn damaged_data_exits_with_status_5_and_a_message() {
    let scratch = scratch();
    let server = start(scratch.path(), &["--durability", "sync"]);
    load(&server, None, Duration::from_millis(200), true);
    drop(server);
    let data = scratch.path().to_str().expect("the path is UTF-8");
    assert!(check_output(data).contains("core 0: "), "{}", check_output(data));
    let era = eras(scratch.path())[0].path();
    for entry in fs::read_dir(era).expect("the path exists") {
        let path = entry.expect("the path is readable").path();
        let mut bytes = fs::read(&path).expect("the path is readable");
        if bytes.len() > 2000 && bytes.starts_with(b"RINGWISE") {
            bytes[300] ^= 1;
            fs::write(&path, &bytes).expect("the file is writable");
        }
    }
    check_exit(&run(PROGRAM, &["check", data]), 5, "");
    let words = ["serve", "--port", "0", "--durability", "sync", "--data", data];
    check_exit(&run(PROGRAM, &words), 5, "damaged");
}

#[test]
fn export_and_import_keep_keys_and_expiries_across_core_counts() {
    let (scratch, other) = (scratch(), scratch());
    let server = start(scratch.path(), &["--durability", "batch"]);
    let mut connection = Connection::to(&server);
    for number in 0..500 {
        assert_eq!(connection.ask(&format!("SET key{number} value{number}")), "+OK");
    }
    assert_eq!(connection.ask("PEXPIREAT key1 33333333333333"), ":1");
    assert_eq!(connection.ask("DEL key2"), ":1");
    assert_eq!(connection.ask("SAVE"), "+OK");
    assert_eq!(connection.ask("SET key3 after"), "+OK");
    let data = scratch.path().to_str().expect("the path is UTF-8");
    check_exit(&run(PROGRAM, &["export", data]), 5, "stop it first");
    let from_server = run(PROGRAM, &["export", server.value("resp")]);
    assert_eq!(from_server.status.code(), Some(0), "{:?}", from_server.stderr);
    assert_eq!(server.end(), Some(0));
    let read = run(PROGRAM, &["export", data]);
    assert_eq!(read.status.code(), Some(0), "{:?}", read.stderr);
    let sorted = |bytes: &[u8]| {
        let text = String::from_utf8(bytes.to_vec()).expect("the text is UTF-8");
        let mut requests: Vec<String> = text.split("*").map(str::to_owned).collect();
        // Leave out the export's end marker, because its checksum depends on the order of the keys.
        assert!(requests.pop().is_some_and(|last| last.contains("dht export: end")));
        requests.sort();
        requests
    };
    assert_eq!(sorted(&read.stdout), sorted(&from_server.stdout));
    let file = other.path().join("table");
    fs::write(&file, &read.stdout).expect("the file is writable");
    let first = reactor::allowed_cores()[0].to_string();
    let server = start(&other.path().join("data"), &["--durability", "sync", "--cores", &first]);
    let named = file.to_str().expect("the path is UTF-8");
    let import = || run(PROGRAM, &["import", named, "--to", server.value("resp")]);
    check_exit(&import(), 0, "imported 499 keys");
    let mut connection = Connection::to(&server);
    assert_eq!(connection.ask("DBSIZE"), ":499");
    assert_eq!(connection.ask("PEXPIRETIME key1"), ":33333333333333");
    assert_eq!(connection.get_all(&["key3".to_owned()])["key3"], "after");
    // Invalid or truncated input is reported with its position.
    for (bytes, words) in [
        (&read.stdout[..read.stdout.len() - 3], "is truncated"),
        (&b"SET a b\r\n"[..], "cannot be read at byte 0"),
        (&b"*1\r\n$4\r\nNOPE\r\n"[..], "cannot replay NOPE at byte 0"),
    ] {
        fs::write(&file, bytes).expect("the file is writable");
        check_exit(&import(), 5, words);
    }
    check_exit(&run(PROGRAM, &["export", &format!("127.0.0.1:{}", free_port())]), 5, "");
}

#[test]
fn shutdown_with_save_leaves_a_snapshot_and_a_short_log() {
    for durability in ["memory", "batch", "sync"] {
        let scratch = scratch();
        let mut server = start(scratch.path(), &["--durability", durability]);
        let mut connection = Connection::to(&server);
        for number in 0..100 {
            assert_eq!(connection.ask(&format!("SET key{number} value")), "+OK");
        }
        use std::io::Write as _;
        connection.stream.write_all(b"SHUTDOWN SAVE\r\n").expect("the write succeeds");
        assert_eq!(connection.line(), None, "SHUTDOWN should not have replied");
        assert_eq!(server.child.wait().expect("the process exits").code(), Some(0));
        let summary = check_output(scratch.path().to_str().expect("the path is UTF-8"));
        assert!(summary.contains("100 keys"), "{summary}");
        let server = start(scratch.path(), &["--durability", durability]);
        let mut connection = Connection::to(&server);
        assert_eq!(connection.ask("DBSIZE"), ":100");
        assert_eq!(connection.ask("SHUTDOWN NOSAVE NOW SAVE"), "-ERR syntax error");
    }
}

#[test]
fn failed_shutdown_snapshot_gives_a_nonzero_exit_status() {
    let scratch = scratch();
    let mut server = start(scratch.path(), &["--durability", "memory"]);
    assert_eq!(Connection::to(&server).ask("SET a 1"), "+OK");
    for entry in std::fs::read_dir(scratch.path()).expect("the path exists").flatten() {
        if entry.path().is_dir() {
            std::fs::remove_dir_all(entry.path()).expect("the test owns the file");
        }
    }
    server.terminate();
    assert_ne!(
        server.child.wait().expect("the process exits").code(),
        Some(0),
        "losing data must be an error"
    );
}

#[test]
fn shutdown_with_nosave_keeps_the_previous_snapshot() {
    let scratch = scratch();
    let restart = |dialog: &[(&str, &str)], last: &str| {
        let mut server = start(scratch.path(), &["--durability", "memory"]);
        let mut connection = Connection::to(&server);
        for (request, reply) in dialog {
            assert_eq!(connection.ask(request), *reply, "{request}");
        }
        use std::io::Write as _;
        connection.stream.write_all(last.as_bytes()).expect("the write succeeds");
        assert_eq!(server.child.wait().expect("the process exits").code(), Some(0), "{last}");
    };
    restart(&[("SET a 1", "+OK")], "SHUTDOWN\r\n");
    restart(&[("DBSIZE", ":1"), ("FLUSHALL", "+OK")], "SHUTDOWN NOSAVE\r\n");
    restart(&[("DBSIZE", ":1")], "SHUTDOWN\r\n");
}

#[test]
fn overlapping_requests_to_shut_down_lose_nothing() {
    use std::io::Write as _;
    let signal = |name: &str, server: &cli_testing::Program| {
        let status = std::process::Command::new("kill").args([name, &server.child.id().to_string()]).status();
        assert!(status.expect("kill runs").success());
    };
    let core = reactor::allowed_cores()[0].to_string();
    let options = ["--durability", "memory", "--cores", &core];
    for (requests, is_terminated) in [(["SHUTDOWN", "SHUTDOWN"], false), (["SHUTDOWN SAVE", "PING"], true)] {
        let scratch = scratch();
        let mut server = start(scratch.path(), &options);
        let mut connections = requests.map(|_| Connection::to(&server));
        connections.iter_mut().for_each(|connection| assert_eq!(connection.ask("SET a 1"), "+OK"));
        // Suspend the server, so that it receives the requests and any signal in the same iteration of its event loop.
        signal("-STOP", &server);
        for (connection, request) in connections.iter_mut().zip(requests) {
            write!(connection.stream, "{request}\r\n").expect("the socket has room");
        }
        if is_terminated {
            server.terminate();
        }
        signal("-CONT", &server);
        assert_eq!(server.child.wait().expect("the process exits").code(), Some(0), "{requests:?}");
        assert_eq!(Connection::to(&start(scratch.path(), &options)).ask("DBSIZE"), ":1", "{requests:?}");
    }
}

#[test]
fn first_signal_after_a_shutdown_command_loses_nothing() {
    use std::io::Write as _;
    const LARGE: usize = 16 << 20;
    for request in ["SHUTDOWN", "SHUTDOWN SAVE"] {
        let scratch = scratch();
        let start = || start(scratch.path(), &["--durability", "memory"]);
        let mut server = start();
        // The shutdown cannot end until this client has read its reply.
        let mut reader = Connection::to(&server);
        assert_eq!(reader.ask(&format!("SETRANGE large {} x", LARGE - 1)), format!(":{LARGE}"));
        assert_eq!(reader.ask("GET large"), format!("${LARGE}"));
        let mut operator = Connection::to(&server);
        write!(operator.stream, "{request}\r\n").expect("the socket has room");
        assert_eq!(operator.line(), None, "the shutdown closes the connection");
        server.terminate();
        assert_eq!(reader.line().map(|value| value.len()), Some(LARGE), "{request}");
        drop(reader);
        assert_eq!(server.child.wait().expect("the process exits").code(), Some(0), "{request}");
        assert_eq!(Connection::to(&start()).ask("STRLEN large"), format!(":{LARGE}"), "{request}");
    }
}
