//! Tests `dht import` and `dht export` with real processes. A separate test, `tests/dht/test_redis_files.py`, imports random
//! commands and compares the result with the data of a real Redis.

use crate::kept::{Connection, PROGRAM, scratch, start};
use cli_testing::{Program, run};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The directory of the input files for these tests. Its README describes them.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/exchange");
const SNAPSHOT: &[u8] = include_bytes!("../exchange/redis-7.rdb");

/// Runs an import that must end with `status`, and returns its messages.
#[track_caller]
fn import_path(path: &Path, options: &[&str], server: &Program, status: i32) -> String {
    let mut command = Command::new(PROGRAM);
    command.arg("import").arg(path).args(["--to", server.value("resp")]).args(options);
    let output = command.output().expect("the program is built");
    let messages = String::from_utf8(output.stderr).expect("the text is UTF-8");
    assert_eq!(output.status.code(), Some(status), "{messages}");
    messages
}

#[track_caller]
fn import_with(bytes: &[u8], options: &[&str], server: &Program, status: i32) -> String {
    let scratch = scratch();
    let file = scratch.path().join("file");
    fs::write(&file, bytes).expect("the file is writable");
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

/// Returns the keys of an export as sorted lines: database, key, value and expiry. A list is shown as `[a] [b]`, a hash
/// as `field=value@expiry`, a set as `member`, and a sorted set as `score=member`. A stream is shown as its commands.
fn keys_of(mut export: &[u8]) -> Vec<String> {
    let mut keys: Vec<(String, BTreeMap<String, String>)> = Vec::new();
    let mut database = "0".to_owned();
    while let wire::Outcome::Done { value, used } = dht::export::requests().next(export) {
        let words: Vec<String> = value.arguments(1).map(|word| word.escape_ascii().to_string()).collect();
        match (&value[0], keys.last_mut()) {
            (b"SELECT", _) => database = words.concat(),
            (b"SET" | b"DEL", _) => keys.push((format!("{database} {}", words.join(" ")), BTreeMap::new())),
            (b"RPUSH", Some((line, _))) => line.extend(words[1..].iter().map(|word| format!(" [{word}]"))),
            (b"PEXPIREAT", Some((line, _))) => *line += &format!(" PXAT {}", words[1]),
            (b"SADD", Some((_, members))) => {
                members.extend(words[1..].iter().map(|word| (word.clone(), word.clone())))
            }
            // When XNACK releases a pending stream entry, dht assigns the entry to a hidden consumer with an empty name. Redis has no
            // such consumer, so the command that creates it is skipped.
            (b"XGROUP", _) if words.last().is_some_and(String::is_empty) => {}
            ([b'X', ..], Some((line, _))) => {
                *line += &format!("; {} {}", value[0].escape_ascii(), words.join(" "))
            }
            (b"HSET" | b"ZADD", Some((_, fields))) => {
                fields.extend(words[1..].chunks(2).map(|pair| (pair[0].clone(), pair.join("="))));
            }
            (b"HPEXPIREAT", Some((_, fields))) => {
                for name in &words[4..] {
                    *fields.get_mut(name).expect("the field was set") += &format!("@{}", words[1]);
                }
            }
            _ => {}
        }
        export = &export[used..];
    }
    let lines =
        keys.into_iter().map(|(line, fields)| fields.values().fold(line, |line, field| line + " " + field));
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

/// Imports commands into an emptied server, and checks the summary and the resulting keys.
#[track_caller]
fn check_replay(server: &Program, commands: &str, summary: &str, keys: &[&str]) {
    assert_eq!(Connection::to(server).ask("FLUSHALL"), "+OK");
    let status = if summary.ends_with(" keys") { 0 } else { 5 };
    check_contains(&import(&requests(commands), server, status), &format!("{summary}\n"));
    assert_eq!(keys_of(&export(server)), keys);
}

#[test]
fn snapshot_import_loads_every_type_and_reports_what_is_left_out() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let expected = "imported 14 keys, and left out 2 keys of database 20 (ERR DB index is out of range)";
    check_contains(&import(SNAPSHOT, &server, 5), expected);
    let mut connection = Connection::to(&server);
    assert_eq!(connection.ask("DBSIZE"), ":13");
    assert_eq!(connection.text("GET number"), "-70000");
    assert_eq!(connection.text("GET long"), "ab".repeat(500));
    assert_eq!(connection.ask("PEXPIRETIME ends"), ":33333333333333");
    assert_eq!(connection.ask("SELECT 3"), "+OK");
    assert_eq!(connection.text("GET three"), "3");
}

#[test]
fn directories_of_redis_8_and_valkey_9_import_as_those_servers_load_them() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let of_redis = ", and left out 2 arrays, 1 values of the module type vectorset";
    for (name, left_out, status) in [("redis-8", of_redis, 5), ("valkey-9", "", 0)] {
        let directory = Path::new(FIXTURES).join(name);
        let expected = keys_of(&fs::read(directory.with_extension("resp")).expect("the fixture is readable"));
        assert!(expected.contains(&"0 renamed renewed PXAT 33333333333333".to_owned()));
        assert!(expected.contains(&"0 copied-hash a=1@33333333333333 b=2 c=3".to_owned()));
        for part in ["", "appendonly.aof.manifest", "appendonly.aof.2.incr.aof"] {
            assert_eq!(Connection::to(&server).ask("FLUSHALL"), "+OK");
            let messages = import_path(&directory.join(part), &[], &server, status);
            check_contains(&messages, &format!("imported {} keys{left_out}\n", expected.len()));
            assert_eq!(keys_of(&export(&server)), expected, "{name}/{part}");
        }
    }
}

#[test]
fn function_libraries_survive_every_kind_of_export_and_another_number_of_cores() {
    let (scratch, other) = (scratch(), scratch());
    let server = start(scratch.path(), &[]);
    check_contains(
        &import(
            &fs::read(format!("{FIXTURES}/valkey-9/appendonly.aof.2.base.rdb"))
                .expect("the fixture is readable"),
            &server,
            0,
        ),
        "loaded 1 function libraries",
    );
    let mut exports = vec![export(&server), run(PROGRAM, &["export", "--rdb", server.value("resp")]).stdout];
    assert_eq!(Connection::to(&server).ask("SAVE"), "+OK");
    drop(server);
    let directory = scratch.path().to_str().expect("the path is UTF-8");
    exports.extend([
        run(PROGRAM, &["export", directory]).stdout,
        run(PROGRAM, &["export", "--rdb", directory]).stdout,
    ]);
    assert_eq!(Connection::to(&start(scratch.path(), &["--cores", "0"])).ask("FCALL one 0"), ":1");
    let target = start(other.path(), &[]);
    for export in exports {
        assert_eq!(Connection::to(&target).ask("FUNCTION FLUSH"), "+OK");
        import(&export, &target, 0);
        assert_eq!(Connection::to(&target).ask("FCALL one 0"), ":1");
    }
}

#[test]
fn invalid_input_changes_no_key() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let many = requests("SET a 1").repeat(1000);
    let mut changed = SNAPSHOT.to_vec();
    *changed.last_mut().expect("the snapshot ends with a checksum") ^= 1;
    for (bytes, expected) in [
        (Vec::new(), "is empty"),
        (SNAPSHOT[..SNAPSHOT.len() - 1].to_vec(), "is truncated"),
        (changed, "does not match its checksum"),
        ([&many[..], b"\0\0\0\0"].concat(), "cannot be read at byte 27000"),
        ([many.clone(), requests("MULTI; SET b 1")].concat(), "has no EXEC"),
        ([many.clone(), requests("EVAL script 0")].concat(), "cannot replay EVAL at byte 27000"),
        ([many.clone(), requests("SET a 1 NEWOPTION")].concat(), "cannot replay SET"),
        ([many.clone(), requests("HSETEX h FIELDS 2 a 1")].concat(), "cannot replay HSETEX"),
        ([many.clone(), requests("RPUSH l a; LINSERT l BESIDE a b")].concat(), "cannot replay LINSERT"),
        (b"REDIS0003\0\x01a\x011\x0a\x01l\x03xyz\xff".to_vec(), "Ziplist is damaged"),
        (b"REDIS0003\x04\x01h\x02\x01f\x01v\x01f\x01w\xff".to_vec(), "the same field twice"),
    ] {
        let messages = import(&bytes, &server, 5);
        check_contains(&messages, expected);
        check_contains(&messages, "nothing was imported");
        assert_eq!(Connection::to(&server).ask("DBSIZE"), ":0");
    }
}

#[test]
fn a_directory_needs_all_its_files_and_only_the_last_may_be_truncated() {
    let (scratch, parts) = (scratch(), scratch());
    let server = start(scratch.path(), &[]);
    let write =
        |name: &str, bytes: &[u8]| fs::write(parts.path().join(name), bytes).expect("the file is writable");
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
fn missing_end_marker_is_refused_except_in_exports_of_earlier_releases() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    check_contains(&import(&export(&server), &server, 0), "imported 0 keys");
    let released = requests("SET a 1; SELECT 5; SET b 2 PXAT 33333333333333");
    check_contains(&import(&released, &server, 0), "has no markers");
    let whole = export(&server);
    let cut = &whole[..whole.iter().rposition(|byte| *byte == b'*').expect("the export has commands")];
    assert!(cut.ends_with(&released));
    assert_eq!(Connection::to(&server).ask("FLUSHALL"), "+OK");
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
fn replayed_commands_neither_read_nor_delete_existing_keys() {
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
    check_contains(&messages, "imported 15 keys");
    check_contains(&messages, "3 keys of database 20");
    let mut connection = Connection::to(&server);
    assert_eq!((connection.text("GET count"), connection.text("GET plain")), ("2".into(), "value".into()));
    assert_eq!(connection.ask("SELECT 3"), "+OK");
    assert_eq!(connection.text("GET three"), "33");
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
    // A snapshot with two keys that have already expired, followed by commands.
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
    check(&format!("RPUSH a 1 {}", "x".repeat(1025)), "1 lists with an element that is too long");
    check("SET a 1; SETRANGE a 1024 x", "1 strings that are too long");
    check("HSET a f 1; ARSET b 0 x; RENAME b a; COPY a c DB 3", "2 arrays");
    check("SET a 1; JSON.SET b $ 1; RENAME b a", "1 commands of modules, 1 values of modules");
    check_replay(&server, "ARSET a 0 x; DEL a", "imported 0 keys", &[]);
    check_replay(&server, "ARSET a 0 x; ARDEL a 0; INCR a", "imported 1 keys", &["0 a 1"]);
    check_replay(&server, "SET a x; INCR a", "imported 1 keys; 1 commands of the input failed", &["0 a x"]);
}

#[test]
fn commands_of_every_type_are_replayed() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let check = |commands: &str, keys: &[&str]| {
        check_replay(&server, commands, &format!("imported {} keys", keys.len()), keys);
    };
    check(
        "SADD s 2 1 3; SREM s 3; SORT s DESC STORE l; ZUNIONSTORE z 1 s WEIGHTS 2; ZINCRBY z 1 1",
        &["0 l [2] [1]", "0 s 1 2", "0 z 2=2 3=1"],
    );
    check("SET a 1; SELECT 1; SET a 2; MOVE a 0 REPLACE; SETBIT b 1 1", &["0 a 2", "1 b @"]);
    check(
        "HSET h a 1 b 2; HEXPIREAT h 33333333333 FIELDS 1 a; HPEXPIRE h 0 FIELDS 1 b",
        &["0 h a=1@33333333333000"],
    );
    check("HSETEX h PXAT 1000 FIELDS 2 a 1 b 2; HGETEX h PERSIST FIELDS 1 a", &["0 h a=1"]);
    check("HSETEX h PXAT 1000 FIELDS 1 a 1", &[]);
}

#[test]
fn relative_times_in_a_log_count_from_the_import() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    import(&requests("SELECT 0; SETEX a 5000 x; HSET h f v; HEXPIRE h 5000 FIELDS 1 f"), &server, 0);
    let mut connection = Connection::to(&server);
    let seconds: u32 = connection.ask("TTL a")[1..].parse().expect("the key expires");
    assert!((4000..=5000).contains(&seconds), "{seconds}");
    assert_eq!(connection.ask("HLEN h"), ":1");
}

#[test]
fn a_pending_entry_survives_the_deletion_of_its_stream_entry() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let log = "XADD s IDMP p m 1-0 a 1; XGROUP CREATE s g 0; XCLAIM s g c 0 1-0 TIME 5 FORCE JUSTID; \
               XNACK s g FAIL IDS 1 1-0; XDELEX s IDS 1 1-0; XADD s IDMP p m * a 2; COPY s t";
    import(&requests(log), &server, 0);
    let mut connection = Connection::to(&server);
    assert_eq!([connection.ask("XACK s g 1-0"), connection.ask("XACK t g 1-0")], [":1", ":1"]);
    assert_eq!(connection.ask("XLEN s"), ":0");
}

#[test]
fn collections_from_server_and_directory_exports_replace_existing_keys() {
    let (scratch, other) = (scratch(), scratch());
    let source = start(scratch.path(), &[]);
    let elements: String = (0..3000).map(|number| format!(" {number}")).collect();
    let commands = format!(
        "RPUSH list{elements}; HSET hash{elements}; HPEXPIREAT hash 33333333333333 FIELDS 2 0 2998; \
         PEXPIREAT list 44444444444444; SELECT 2; RPUSH short a; SET string 1"
    );
    import(&requests(&commands), &source, 0);
    let list: String = (0..3000).map(|number| format!(" [{number}]")).collect();
    let from_server = export(&source);
    let expected = keys_of(&from_server);
    assert_eq!(expected[0].matches('=').count(), 1500);
    assert!(expected[0].contains(" 2998=2999@33333333333333 "));
    assert_eq!(expected[1..], [&*format!("0 list{list} PXAT 44444444444444"), "2 short [a]", "2 string 1"]);
    let mut connection = Connection::to(&source);
    assert_eq!([connection.ask("RPUSH brief a"), connection.ask("PEXPIRE brief 1")], [":1", ":1"]);
    assert_eq!(source.end(), Some(0));
    let read = run(PROGRAM, &["export", scratch.path().to_str().expect("the text is UTF-8")]);
    check_contains(&String::from_utf8_lossy(&read.stderr), "exported 4 keys");

    let target = start(other.path(), &[]);
    for file in [from_server, read.stdout] {
        import(
            &requests("RPUSH list old; SET hash old; SELECT 2; HSET short a 1; PEXPIRE short 99999"),
            &target,
            0,
        );
        check_contains(&import(&file, &target, 0), "imported 4 keys");
        assert_eq!(keys_of(&export(&target)), expected);
    }
}

#[test]
fn truncated_export_does_not_import_a_partial_collection() {
    let scratch = scratch();
    let server = start(scratch.path(), &[]);
    let mut begin = Vec::new();
    wire::resp::write_request(&mut begin, &[b"ECHO", b"dht export: begin"]);
    import(&requests("RPUSH b old"), &server, 0);
    let cut = [begin, requests("DEL a; RPUSH a 1; RPUSH a 2; DEL b; RPUSH b 1")].concat();
    check_contains(&import_with(&cut, &["--allow-truncated"], &server, 0), "imported 1 keys");
    assert_eq!(keys_of(&export(&server)), ["0 a [1] [2]", "0 b [old]"]);
}

#[test]
fn a_refused_collection_is_never_left_incomplete() {
    let scratch = scratch();
    let server = start(scratch.path(), &["--durability", "memory", "--max-memory", "4mb"]);
    let large = format!("RPUSH large{}", format!(" {}", "x".repeat(10_000)).repeat(1000));
    check_contains(&import(&requests(&large), &server, 5), "the server refused 1");
    assert!(keys_of(&export(&server)).is_empty());
    import(&requests("RPUSH small old"), &server, 0);
    assert_eq!(Connection::to(&server).ask("CONFIG SET maxmemory 1"), "+OK");
    check_contains(&import(&requests("RPUSH small new"), &server, 5), "OOM");
    assert_eq!(keys_of(&export(&server)), ["0 small [old]"]);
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
fn a_list_that_is_evicted_between_its_parts_is_not_left_incomplete() {
    let scratch = scratch();
    let options = ["--durability", "memory", "--max-memory", "4mb", "--max-memory-policy", "allkeys-lru"];
    let server = start(scratch.path(), &options);
    let push = requests(&format!("RPUSH long {}", "x".repeat(10_000)));
    check_contains(&import(&push.repeat(600), &server, 5), "\"long\": it was evicted");
    assert_eq!(Connection::to(&server).ask("EXISTS long"), ":0");
}

#[test]
fn export_and_import_keep_keys_in_their_databases() {
    let (scratch, other) = (scratch(), scratch());
    let server = start(scratch.path(), &[]);
    import(&requests("SET a 0; SELECT 5; SET a 5; SET b 5; SELECT 15; SET a 15"), &server, 0);
    let data = scratch.path().to_str().expect("the path is UTF-8");
    let from_server = run(PROGRAM, &["export", server.value("resp")]);
    assert_eq!(server.end(), Some(0));
    let read = run(PROGRAM, &["export", data]);
    for output in [from_server, read] {
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let server = start(&other.path().join("data"), &["--durability", "memory"]);
        assert!(import(&output.stdout, &server, 0).contains("imported 4 keys"));
        let mut connection = Connection::to(&server);
        for (database, keys) in [(0, ":1"), (5, ":2"), (15, ":1")] {
            assert_eq!(connection.ask(&format!("SELECT {database}")), "+OK");
            assert_eq!((connection.text("GET a"), &*connection.ask("DBSIZE")), (database.to_string(), keys));
        }
    }
}

#[test]
fn an_unmodified_redis_conf_is_accepted() {
    let scratch = scratch();
    let serve = |file: &Path, text: &str| {
        fs::write(file, text).expect("the file is writable");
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
    let mut connection = Connection::to(&server);
    assert!(connection.ask("GET a").starts_with("-NOAUTH"));
    assert_eq!(connection.ask("AUTH sesame"), "+OK");
    assert!(connection.text("INFO memory").contains("maxmemory:67108864"));
    assert!(connection.text("INFO cluster").contains("cluster_enabled:0"));
    assert_eq!(server.end(), Some(0));
    assert!(data.exists());
    let refused = serve(&file, "include other.conf\n").output().expect("the program is built");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(2) && stderr.contains("include"), "{stderr}");
}
