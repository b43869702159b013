//! The real program under load, killed, its power cut, its disk full, started again on as many cores or on others:
//! what it had acknowledged is there, and what several cores did as one is there whole or not at all.

mod kept;

use kept::program::{Program, run};
use kept::{HEARD_MIN, PROGRAM, Talk, command, judge, load, scratch, start, times};
use machine::Seed;
use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// For what is waited for; what holds takes far less.
const PATIENCE: Duration = Duration::from_secs(30);

/// Kills while writers write and snapshots are made; `RINGWISE_KILLS` says how many.
#[test]
fn killed_under_load_it_comes_back_with_all_it_acknowledged_on_as_many_cores_or_others() {
    let both = reactor::allowed_cores().iter().map(usize::to_string).collect::<Vec<_>>().join(",");
    let first = reactor::allowed_cores()[0].to_string();
    let ways = [(&both, &both), (&both, &first), (&first, &both)];
    for (kill, (before, after)) in ways.into_iter().cycle().take(times("RINGWISE_KILLS", 3)).enumerate() {
        let scratch = scratch();
        let options = |cores| ["--durability", "sync", "--snapshot-after", "150kb", "--cores", cores];
        let server = start(scratch.path(), &options(before));
        // Some while a snapshot has just begun, some in its middle, some after it.
        let said = load(&server, None, Duration::from_millis(500 + kill as u64 * 37 % 200), true);
        drop(server);
        let heard: Vec<usize> = said.iter().map(|said| said.heard.len()).collect();
        assert!(heard.iter().all(|heard| *heard >= HEARD_MIN), "{heard:?}");
        // And once more, from what is now of two eras or of a snapshot.
        for saves in [true, false] {
            let server = start(scratch.path(), &options(after));
            for (writer, said) in said.iter().enumerate() {
                judge(&mut Talk::to(&server), writer, said.heard.len(), said.sent)
                    .unwrap_or_else(|why| panic!("kill {kill}, writer {writer}: {why}"));
            }
            if saves {
                save(&server);
            }
        }
        let eras = fs::read_dir(scratch.path()).expect("it is there").count();
        assert_eq!(eras, 1, "what a snapshot on other cores stands for is removed");
    }
}

#[test]
fn a_folder_alone_keeps_what_was_written_through_a_clean_stop() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    assert_eq!(Talk::to(&server).ask("SET invoice 42"), "+OK");
    assert_eq!(server.end(), Some(0));
    assert_eq!(Talk::to(&start(scratch.path(), &[])).text("GET invoice"), "42");
}

/// Kills at random moments of the first start on other cores; `RINGWISE_KILLS` says how many.
#[test]
fn killed_at_any_moment_of_its_first_start_on_other_cores_it_has_lost_nothing() {
    let scratch = scratch();
    let before = scratch.path().join("before");
    let cores = reactor::allowed_cores().iter().map(usize::to_string).collect::<Vec<_>>();
    let server = start(&before, &["--durability", "sync", "--cores", &cores.join(",")]);
    let said = load(&server, None, Duration::from_millis(200), true);
    drop(server);
    let options = ["--durability", "sync", "--cores", &cores[0]];
    let mut chance = Seed::new(7).stream("kills");
    let mut whole_start = None;
    for kill in 0..=times("RINGWISE_KILLS", 8) {
        let data = scratch.path().join(kill.to_string());
        let copied = Command::new("cp").arg("-r").args([&before, &data]).status().expect("cp is there");
        assert!(copied.success());
        if let Some(whole_start) = whole_start {
            let mut child = command(&data, &options).stdout(Stdio::null()).spawn().expect("it is built");
            std::thread::sleep(Duration::from_micros(chance.below(whole_start)));
            child.kill().expect("it can be killed");
            child.wait().expect("it ends");
        }
        let began = Instant::now();
        let server = start(&data, &options);
        whole_start.get_or_insert(began.elapsed().as_micros() as u64);
        for (writer, said) in said.iter().enumerate() {
            judge(&mut Talk::to(&server), writer, said.heard.len(), said.sent)
                .unwrap_or_else(|why| panic!("kill {kill}, writer {writer}: {why}"));
        }
        drop(server);
        fs::remove_dir_all(&data).expect("it is there");
    }
}

/// Saves, after the snapshot that may be under way by itself.
fn save(server: &Program) {
    let began = Instant::now();
    loop {
        let said = Talk::to(server).ask("SAVE");
        if said == "+OK" {
            return;
        }
        assert_eq!(said, "-ERR Background save already in progress");
        assert!(began.elapsed() < PATIENCE, "a snapshot that began by itself does not end");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn what_is_to_be_kept_wants_a_place() {
    check_ended(&run(PROGRAM, &["serve", "--port", "0", "--durability", "sync"]), 2, "--data");
}

/// That it ended with this status, and a sentence that has these words.
#[track_caller]
fn check_ended(output: &Output, status: i32, words: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(status) && said.contains(words), "{words}: {output:?}");
}

/// What `dht check` finds in a directory that can be read.
fn found(data: &str) -> String {
    let output = run(PROGRAM, &["check", data]);
    check_ended(&output, 0, "");
    String::from_utf8(output.stdout).expect("it is text")
}

#[test]
fn damage_is_exit_status_5_and_a_sentence() {
    let scratch = scratch();
    let server = start(scratch.path(), &["--durability", "sync"]);
    load(&server, None, Duration::from_millis(200), true);
    drop(server);
    let data = scratch.path().to_str().expect("a path of letters");
    assert!(found(data).contains("core 0: "), "{}", found(data));
    let era = fs::read_dir(scratch.path())
        .expect("it is there")
        .next()
        .expect("an era")
        .expect("it can be read")
        .path();
    for entry in fs::read_dir(era).expect("it is there") {
        let path = entry.expect("it can be read").path();
        let mut bytes = fs::read(&path).expect("it can be read");
        if bytes.len() > 2000 && bytes.starts_with(b"RINGWISE") {
            bytes[300] ^= 1;
            fs::write(&path, &bytes).expect("it can be written");
        }
    }
    check_ended(&run(PROGRAM, &["check", data]), 5, "");
    let words = ["serve", "--port", "0", "--durability", "sync", "--data", data];
    check_ended(&run(PROGRAM, &words), 5, "damaged");
}

#[test]
fn a_table_travels_through_a_file_into_other_cores_with_its_ends() {
    let (scratch, other) = (scratch(), scratch());
    let server = start(scratch.path(), &["--durability", "batch"]);
    let mut talk = Talk::to(&server);
    for number in 0..500 {
        assert_eq!(talk.ask(&format!("SET key{number} value{number}")), "+OK");
    }
    assert_eq!(talk.ask("PEXPIREAT key1 33333333333333"), ":1");
    assert_eq!(talk.ask("DEL key2"), ":1");
    assert_eq!(talk.ask("SAVE"), "+OK");
    assert_eq!(talk.ask("SET key3 after"), "+OK");
    let data = scratch.path().to_str().expect("a path of letters");
    check_ended(&run(PROGRAM, &["export", data]), 5, "stop it first");
    let asked = run(PROGRAM, &["export", server.value("resp")]);
    assert_eq!(asked.status.code(), Some(0), "{:?}", asked.stderr);
    assert_eq!(server.end(), Some(0));
    let read = run(PROGRAM, &["export", data]);
    assert_eq!(read.status.code(), Some(0), "{:?}", read.stderr);
    let sorted = |bytes: &[u8]| {
        let text = String::from_utf8(bytes.to_vec()).expect("it is text");
        let mut requests: Vec<String> = text.split("*").map(str::to_owned).collect();
        // The end marker has a checksum, which depends on the order of the keys.
        assert!(requests.pop().is_some_and(|last| last.contains("dht export: end")));
        requests.sort();
        requests
    };
    assert_eq!(sorted(&read.stdout), sorted(&asked.stdout));
    let file = other.path().join("table");
    fs::write(&file, &read.stdout).expect("it can be written");
    let first = reactor::allowed_cores()[0].to_string();
    let server = start(&other.path().join("data"), &["--durability", "sync", "--cores", &first]);
    let named = file.to_str().expect("a path of letters");
    let import = || run(PROGRAM, &["import", named, "--to", server.value("resp")]);
    check_ended(&import(), 0, "imported 499 keys");
    let mut talk = Talk::to(&server);
    assert_eq!(talk.ask("DBSIZE"), ":499");
    assert_eq!(talk.ask("PEXPIRETIME key1"), ":33333333333333");
    assert_eq!(talk.get_all(&["key3".to_owned()])["key3"], "after");
    // What is none, or only a part of one, is told with the place.
    for (bytes, words) in [
        (&read.stdout[..read.stdout.len() - 3], "is truncated"),
        (&b"SET a b\r\n"[..], "cannot be read at byte 0"),
        (&b"*1\r\n$4\r\nNOPE\r\n"[..], "cannot replay NOPE at byte 0"),
    ] {
        fs::write(&file, bytes).expect("it can be written");
        check_ended(&import(), 5, words);
    }
    check_ended(&run(PROGRAM, &["export", "127.0.0.1:1"]), 5, "");
}

#[test]
fn shutdown_with_save_leaves_a_snapshot_and_a_short_log() {
    for durability in ["memory", "batch", "sync"] {
        let scratch = scratch();
        let mut server = start(scratch.path(), &["--durability", durability]);
        let mut talk = Talk::to(&server);
        for number in 0..100 {
            assert_eq!(talk.ask(&format!("SET key{number} value")), "+OK");
        }
        use std::io::Write as _;
        talk.stream.write_all(b"SHUTDOWN SAVE\r\n").expect("it reads");
        assert_eq!(talk.line(), None, "it ends without an answer");
        assert_eq!(server.child.wait().expect("it ends").code(), Some(0));
        let told = found(scratch.path().to_str().expect("a path of letters"));
        assert!(told.contains("100 keys"), "{told}");
        let server = start(scratch.path(), &["--durability", durability]);
        let mut talk = Talk::to(&server);
        assert_eq!(talk.ask("DBSIZE"), ":100");
        assert_eq!(talk.ask("SHUTDOWN NOSAVE NOW SAVE"), "-ERR syntax error");
    }
}

#[test]
fn a_last_snapshot_that_cannot_be_written_is_an_error() {
    let scratch = scratch();
    let mut server = start(scratch.path(), &["--durability", "memory"]);
    assert_eq!(Talk::to(&server).ask("SET a 1"), "+OK");
    for entry in std::fs::read_dir(scratch.path()).expect("it is there").flatten() {
        if entry.path().is_dir() {
            std::fs::remove_dir_all(entry.path()).expect("it is ours");
        }
    }
    server.terminate();
    assert_ne!(server.child.wait().expect("it ends").code(), Some(0), "something is lost");
}

#[test]
fn shutdown_with_nosave_keeps_the_snapshot_before() {
    let scratch = scratch();
    let restart = |dialog: &[(&str, &str)], last: &str| {
        let mut server = start(scratch.path(), &["--durability", "memory"]);
        let mut talk = Talk::to(&server);
        for (request, reply) in dialog {
            assert_eq!(talk.ask(request), *reply, "{request}");
        }
        use std::io::Write as _;
        talk.stream.write_all(last.as_bytes()).expect("it reads");
        assert_eq!(server.child.wait().expect("it ends").code(), Some(0), "{last}");
    };
    restart(&[("SET a 1", "+OK")], "SHUTDOWN\r\n");
    restart(&[("DBSIZE", ":1"), ("FLUSHALL", "+OK")], "SHUTDOWN NOSAVE\r\n");
    restart(&[("DBSIZE", ":1")], "SHUTDOWN\r\n");
}

#[test]
fn overlapping_requests_to_shut_down_lose_nothing() {
    use std::io::Write as _;
    let signal = |name: &str, server: &kept::program::Program| {
        let status = std::process::Command::new("kill").args([name, &server.child.id().to_string()]).status();
        assert!(status.expect("kill runs").success());
    };
    let core = reactor::allowed_cores()[0].to_string();
    let options = ["--durability", "memory", "--cores", &core];
    for (requests, is_terminated) in [(["SHUTDOWN", "SHUTDOWN"], false), (["SHUTDOWN SAVE", "PING"], true)] {
        let scratch = scratch();
        let mut server = start(scratch.path(), &options);
        let mut talks = requests.map(|_| Talk::to(&server));
        talks.iter_mut().for_each(|talk| assert_eq!(talk.ask("SET a 1"), "+OK"));
        // The stopped server finds everything in one turn.
        signal("-STOP", &server);
        for (talk, request) in talks.iter_mut().zip(requests) {
            write!(talk.stream, "{request}\r\n").expect("the socket has room");
        }
        if is_terminated {
            server.terminate();
        }
        signal("-CONT", &server);
        assert_eq!(server.child.wait().expect("it ends").code(), Some(0), "{requests:?}");
        assert_eq!(Talk::to(&start(scratch.path(), &options)).ask("DBSIZE"), ":1", "{requests:?}");
    }
}
