//! `dht import` and `dht export` with real processes. `scripts/clients/redis_files.py` compares the replay of random
//! commands with a real Redis.

mod kept;

use kept::program::{Program, run};
use kept::{PROGRAM, Talk, scratch, start};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The README in this directory describes its files.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/exchange");
const SNAPSHOT: &[u8] = include_bytes!("exchange/redis-7.rdb");

/// Runs an import that must end with `status`, and returns its messages.
#[track_caller]
fn import_path(path: &Path, options: &[&str], server: &Program, status: i32) -> String {
    let mut command = Command::new(PROGRAM);
    command.arg("import").arg(path).args(["--to", server.value("resp")]).args(options);
    let output = command.output().expect("the program is built");
    let messages = String::from_utf8(output.stderr).expect("it is text");
    assert_eq!(output.status.code(), Some(status), "{messages}");
    messages
}

#[track_caller]
fn import_with(bytes: &[u8], options: &[&str], server: &Program, status: i32) -> String {
    let scratch = scratch();
    let file = scratch.path().join("file");
    fs::write(&file, bytes).expect("it can be written");
    import_path(&file, options, server, status)
}

#[track_caller]
fn import(bytes: &[u8], server: &Program, status: i32) -> String {
    import_with(bytes, &[], server, status)
}

#[track_caller]
fn check_contains(messages: &str, expected: &str) {
    assert!(messages.contains(expected), "{messages}");
}

fn requests(lines: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines.split("; ") {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        wire::resp::write_request(&mut bytes, &words);
    }
    bytes
}

fn export(server: &Program) -> Vec<u8> {
    let output = run(PROGRAM, &["export", server.value("resp")]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    output.stdout
}

/// Returns the keys of an export as sorted lines: database, key, value and expiry.
fn keys_of(mut export: &[u8]) -> Vec<String> {
    let mut keys = Vec::new();
    let mut database = "0".to_owned();
    while let wire::Outcome::Done { value, used } = dht::export::requests().next(export) {
        let words: Vec<String> = value.arguments(1).map(|word| word.escape_ascii().to_string()).collect();
        match &value[0] {
            b"SELECT" => database = words.concat(),
            b"SET" => keys.push(format!("{database} {}", words.join(" "))),
            _ => {}
        }
        export = &export[used..];
    }
    keys.sort();
    keys
}

/// Imports commands into an emptied server, and checks the summary and the resulting keys.
#[track_caller]
fn check_replay(server: &Program, commands: &str, summary: &str, keys: &[&str]) {
    assert_eq!(Talk::to(server).ask("FLUSHALL"), "+OK");
    let status = if summary.ends_with(" keys") { 0 } else { 5 };
    check_contains(&import(&requests(commands), server, status), &format!("{summary}\n"));
    assert_eq!(keys_of(&export(server)), keys);
}

#[test]
fn a_snapshot_gives_its_strings_and_reports_everything_else() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let expected = "imported 5 keys, and left out 1 function libraries, 2 hashes, 2 keys of database 20 (ERR DB index is \
                    out of range), 2 lists, 2 sets, 2 sorted sets, 1 streams";
    check_contains(&import(SNAPSHOT, &server, 5), expected);
    let mut talk = Talk::to(&server);
    assert_eq!(talk.ask("DBSIZE"), ":4");
    assert_eq!(talk.text("GET number"), "-70000");
    assert_eq!(talk.text("GET long"), "ab".repeat(500));
    assert_eq!(talk.ask("PEXPIRETIME ends"), ":33333333333333");
    assert_eq!(talk.ask("SELECT 3"), "+OK");
    assert_eq!(talk.text("GET three"), "3");
}

#[test]
fn directories_of_redis_8_and_valkey_9_import_as_those_servers_load_them() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let both = "1 function libraries, 4 hashes, 1 lists, 3 sets, 2 sorted sets, 1 streams";
    for (name, left_out) in
        [("redis-8", format!("2 arrays, {both}, 1 values of modules")), ("valkey-9", both.to_owned())]
    {
        let directory = Path::new(FIXTURES).join(name);
        let expected = keys_of(&fs::read(directory.with_extension("resp")).expect("it is committed"));
        assert!(expected.contains(&"0 renamed renewed PXAT 33333333333333".to_owned()));
        for part in ["", "appendonly.aof.manifest", "appendonly.aof.2.incr.aof"] {
            assert_eq!(Talk::to(&server).ask("FLUSHALL"), "+OK");
            let messages = import_path(&directory.join(part), &[], &server, 5);
            check_contains(
                &messages,
                &format!("imported {} keys, and left out {left_out}\n", expected.len()),
            );
            assert_eq!(keys_of(&export(&server)), expected, "{name}/{part}");
        }
    }
}

#[test]
fn invalid_input_changes_no_key() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let many = requests("SET a 1").repeat(1000);
    let mut changed = SNAPSHOT.to_vec();
    *changed.last_mut().expect("it has a checksum") ^= 1;
    for (bytes, expected) in [
        (Vec::new(), "is empty"),
        (SNAPSHOT[..SNAPSHOT.len() - 1].to_vec(), "is truncated"),
        (changed, "does not match its checksum"),
        ([&many[..], b"\0\0\0\0"].concat(), "cannot be read at byte 27000"),
        ([many.clone(), requests("MULTI; SET b 1")].concat(), "has no EXEC"),
        ([many.clone(), requests("EVAL script 0")].concat(), "cannot replay EVAL at byte 27000"),
        ([many.clone(), requests("SET a 1 NEWOPTION")].concat(), "cannot replay SET"),
    ] {
        let messages = import(&bytes, &server, 5);
        check_contains(&messages, expected);
        check_contains(&messages, "nothing was imported");
        assert_eq!(Talk::to(&server).ask("DBSIZE"), ":0");
    }
}

#[test]
fn a_directory_needs_all_its_files_and_only_the_last_may_be_truncated() {
    let (scratch, parts) = (scratch(), scratch());
    let server = start(scratch.path(), &[]);
    let write =
        |name: &str, bytes: &[u8]| fs::write(parts.path().join(name), bytes).expect("it can be written");
    let import = |status| import_path(parts.path(), &["--allow-truncated"], &server, status);
    check_contains(&import(5), "has no manifest");
    write("a.manifest", b"file old seq 1 type h\nfile base seq 2 type b\nfile log seq 1 type i\n");
    write("base", &requests("SELECT 2; SET a 1; MULTI"));
    check_contains(&import(5), "log: No such file");
    write("log", &requests("SET b 1; SELECT 2; INCR a; MULTI; INCR a"));
    check_contains(&import(5), "base is truncated");
    assert!(keys_of(&export(&server)).is_empty());
    write("base", &requests("SELECT 2; SET a 1"));
    check_contains(&import(0), "has no EXEC; only the first");
    assert_eq!(keys_of(&export(&server)), ["0 b 1", "2 a 2"]);
}

#[test]
fn an_export_without_its_end_is_refused_and_one_of_an_earlier_release_is_not() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    check_contains(&import(&export(&server), &server, 0), "imported 0 keys");
    let released = requests("SET a 1; SELECT 5; SET b 2 PXAT 33333333333333");
    check_contains(&import(&released, &server, 0), "has no markers");
    let whole = export(&server);
    let cut = &whole[..whole.iter().rposition(|byte| *byte == b'*').expect("it has commands")];
    assert!(cut.ends_with(&released));
    assert_eq!(Talk::to(&server).ask("FLUSHALL"), "+OK");
    check_contains(&import(cut, &server, 5), "has no end marker");
    import_with(cut, &["--check"], &server, 5);
    import_with(&whole, &["--check"], &server, 0);
    assert!(keys_of(&export(&server)).is_empty());
    import_with(&cut[..cut.len() - 1], &["--allow-truncated"], &server, 0);
    assert_eq!(keys_of(&export(&server)), ["0 a 1"]);
}

#[test]
fn an_export_that_cannot_be_written_fails() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let output = Command::new(PROGRAM).args(["export", server.value("resp")]).stdout(writer).output();
    let output = output.expect("the program is built");
    assert_eq!(output.status.code(), Some(5));
    check_contains(&String::from_utf8_lossy(&output.stderr), "the export is incomplete");
}

#[test]
fn a_log_neither_builds_on_nor_removes_the_keys_of_the_server() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    import(&requests("SET count 100; SET mine 1; SET also 2"), &server, 0);
    let log = requests("SET old 1; FLUSHALL; SWAPDB 0 1; INCR count; APPEND count 0; SET also 3; DEL also");
    for _ in 0..2 {
        import(&log, &server, 0);
        assert_eq!(keys_of(&export(&server)), ["0 also 2", "0 count 10", "0 mine 1"]);
    }
    check_contains(&import(&requests("DEL mine"), &server, 0), "no effect on the server");
}

#[test]
fn commands_may_follow_a_snapshot_and_stay_in_their_database() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let rest = requests(
        "SET count 1; MULTI; INCR count; EXEC; SELECT 20; SET plain wrong; SELECT 3; APPEND three 3",
    );
    let messages = import(&[SNAPSHOT, &rest].concat(), &server, 5);
    check_contains(&messages, "imported 6 keys");
    check_contains(&messages, "3 keys of database 20");
    let mut talk = Talk::to(&server);
    assert_eq!((talk.text("GET count"), talk.text("GET plain")), ("2".into(), "value".into()));
    assert_eq!(talk.ask("SELECT 3"), "+OK");
    assert_eq!(talk.text("GET three"), "33");
}

#[test]
fn keys_expire_only_after_the_whole_log() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let check = |rest: &str, keys: &[&str]| {
        let summary = format!("imported {} keys", keys.len());
        check_replay(&server, &format!("SET a 1 PXAT 1000; {rest}"), &summary, keys);
    };
    check("INCR a; RENAME a b; COPY b c; MOVE c 1; SWAPDB 1 2", &[]);
    check("RENAME a b; PEXPIREAT b 33333333333333 GT", &["0 b 1 PXAT 33333333333333"]);
    check("COPY a b DB 20; SELECT 20; MOVE b 1; SWAPDB 1 2; SELECT 2; PERSIST b", &["2 b 1"]);
    check("SET a 2 KEEPTTL; SET b 2; RENAME b a", &["0 a 2"]);
    check("RPUSH list x; PEXPIREAT list 1000; SET a 2", &["0 a 2"]);
    // Two keys whose second has passed, in a snapshot that commands follow.
    let snapshot =
        b"REDIS0009\xfe\x01\xfd\x01\0\0\0\0\x04kept\x01x\xfd\x01\0\0\0\0\x04gone\x01x\xff\0\0\0\0\0\0\0\0";
    import(&[&snapshot[..], &requests("SELECT 1; PERSIST kept")].concat(), &server, 0);
    assert_eq!(keys_of(&export(&server)), ["0 a 2", "1 kept x"]);
}

#[test]
fn values_that_cannot_be_imported_are_reported() {
    let scratch = scratch();
    let server = start(scratch.path(), &["--max-value", "1kb"]);
    let check = |commands: &str, left_out: &str| {
        check_replay(&server, commands, &format!("imported 0 keys, and left out {left_out}"), &[]);
    };
    check("SET a 1; HSET b f 1; RENAME b a", "1 hashes");
    check("SET a 1; SADD b 1; SINTERSTORE a b", "1 sets, 1 sets that may be empty");
    check("RPUSH a 1; PEXPIREAT a 1000; LPOP a; RPUSH a 2", "1 lists");
    check("RPUSH a 1; PEXPIREAT a 1000; LPOP a; SET a 1.5 KEEPTTL", "1 strings whose expiry is unknown");
    check("PFADD a x; COPY a b; APPEND b x", "2 HyperLogLogs");
    check("SET a 1; SETRANGE a 1024 x", "1 strings that are too long");
    check(
        "SET a 1; JSON.SET b $ 1; RENAME b a",
        "1 commands of modules, 1 values of modules that may be empty",
    );
    check_replay(&server, "RPUSH a 1; LPOP a; INCR a", "imported 1 keys", &["0 a 1"]);
    check_replay(&server, "SET a x; INCR a", "imported 1 keys; 1 commands of the input failed", &["0 a x"]);
}

#[test]
fn keys_that_do_not_fit_in_memory_are_reported() {
    let value = "x".repeat(10_000);
    let commands: Vec<u8> = (0..1000).flat_map(|key| requests(&format!("SET {key} {value}"))).collect();
    for (policy, expected) in [("noeviction", "the server refused"), ("allkeys-lru", "the server evicted")] {
        let scratch = scratch();
        let options = ["--durability", "memory", "--max-memory", "4mb", "--max-memory-policy", policy];
        check_contains(&import(&commands, &start(scratch.path(), &options), 5), expected);
    }
}

#[test]
fn databases_travel_with_their_keys() {
    let (scratch, other) = (scratch(), scratch());
    let server = start(scratch.path(), &[]);
    import(&requests("SET a 0; SELECT 5; SET a 5; SET b 5; SELECT 15; SET a 15"), &server, 0);
    let data = scratch.path().to_str().expect("a path of letters");
    let asked = run(PROGRAM, &["export", server.value("resp")]);
    assert_eq!(server.end(), Some(0));
    let read = run(PROGRAM, &["export", data]);
    for output in [asked, read] {
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let server = start(&other.path().join("data"), &["--durability", "memory"]);
        assert!(import(&output.stdout, &server, 0).contains("imported 4 keys"));
        let mut talk = Talk::to(&server);
        for (database, keys) in [(0, ":1"), (5, ":2"), (15, ":1")] {
            assert_eq!(talk.ask(&format!("SELECT {database}")), "+OK");
            assert_eq!((talk.text("GET a"), &*talk.ask("DBSIZE")), (database.to_string(), keys));
        }
    }
}

#[test]
fn a_redis_conf_is_understood_as_it_is() {
    let scratch = scratch();
    let serve = |file: &Path, text: &str| {
        fs::write(file, text).expect("it can be written");
        let mut command = Command::new(PROGRAM);
        command.args(["serve", "--port", "0", "--log-segment", "256kb", "--config"]).arg(file);
        command
    };
    let (file, data) = (scratch.path().join("redis.conf"), scratch.path().join("data"));
    let text = format!(
        "# comments\r\nbind 127.0.0.1 -::1\r\nport 6379\r\ntcp-backlog 511\r\nrequirepass sesame\r\nmaxmemory 64mb\r\n\
         maxmemory-policy allkeys-lru\r\nloglevel notice\r\nclient-output-buffer-limit normal 0 0 0\r\n\
         client-output-buffer-limit pubsub 32mb 8mb 60\r\nappendonly yes\r\nappendfsync always\r\ndir \"{}\"\r\n",
        data.display()
    );
    let server = Program::start(&mut serve(&file, &text));
    let mut talk = Talk::to(&server);
    assert!(talk.ask("GET a").starts_with("-NOAUTH"));
    assert_eq!(talk.ask("AUTH sesame"), "+OK");
    assert!(talk.text("INFO memory").contains("maxmemory:67108864"));
    assert!(talk.text("INFO cluster").contains("cluster_enabled:0"));
    assert_eq!(server.end(), Some(0));
    assert!(data.exists());
    let refused = serve(&file, "include other.conf\n").output().expect("it is built");
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(2) && said.contains("include"), "{said}");
}
