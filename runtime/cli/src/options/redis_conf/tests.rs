use super::*;

const OPTIONS: &[&str] = &[
    "acl-users",
    "aclfile",
    "cluster-enabled",
    "data",
    "dir",
    "maxmemory",
    "port",
    "proto-max-bulk-len",
    "requirepass",
    "unixsocket",
];

/// Converts a redis.conf, and formats the result as `OPTIONS | IGNORED SETTINGS`.
fn convert(text: &str) -> Result<String, String> {
    let mut file = File::default();
    file.read(text)?;
    let (options, ignored) = options(file.finish(Defaults::RedisConf), |name| OPTIONS.contains(&name))?;
    let options = options.iter().filter(|(name, _)| name != "cluster-enabled" && name != REDIS_FILES);
    let options = options.filter(|(name, value)| (&**name, &**value) != ("proto-max-bulk-len", "512mb"));
    let options: Vec<String> = options.map(|(name, value)| format!("{name}={value}")).collect();
    Ok(format!("{} | {}", options.join(" "), ignored.join(", ")))
}

#[track_caller]
fn check(text: &str, expected: &str) {
    assert_eq!(convert(text).as_deref(), Ok(expected), "{text}");
}

#[track_caller]
fn check_error(text: &str, words: &str) {
    let error = convert(text).expect_err(text);
    assert!(error.contains(words), "{text}: {error}");
}

#[test]
fn settings_become_options() {
    check("# all\r\n\r\nPort 7\r\nMAXMEMORY  1gb", "port=7 maxmemory=1gb | ");
    check("# all\rport 7\rport 8", "port=8 | ");
    check("dir \"/a b\"\nlogfile \"\"\nslave-priority 1", "dir=/a b | logfile, slave-priority");
    check("bind 127.0.0.1 -::1", "listen=127.0.0.1,::1 | ");
    check("bind 127.0.0.1 ::1", "listen=127.0.0.1,::1 | ");
    check("bind * -::*\nprotected-mode no", "listen=0.0.0.0,:: insecure-open=true | ");
    check("requirepass \"a:b \"", "requirepass=a:b  | ");
    check("loglevel NOTICE\ntls-port 0\nrequirepass \"\"", "log-level=notice | tls-port");
    check("port 0\nunixsocket a.sock\ndir /d", "port=none unixsocket=/d/a.sock dir=/d | ");
    check("dbfilename a.rdb\naof-load-truncated no", " | ");
    check("proto-max-bulk-len 1gb", "proto-max-bulk-len=536870912 | proto-max-bulk-len above 536870912");
}

#[test]
fn unknown_settings_are_ignored_in_a_redis_conf_but_not_in_toml() {
    check(
        "from-the-future 1\nsearch.timeout 5\nlog-format legacy",
        " | from-the-future, search.timeout, log-format",
    );
    check("aclfile \"\"\nreplicaof \"\"\nmin-replicas-to-write 0", " | min-replicas-to-write");
    let setting = |name: &str| (name.to_owned(), "1".to_owned());
    let converted = options(vec![setting("from-the-future"), setting("hz")], |_| false);
    assert_eq!(converted, Ok((vec![setting("from-the-future")], vec!["hz".to_owned()])));
}

#[test]
fn durability_is_at_least_as_strong_as_in_redis() {
    check("dir /d\nappendonly no\nappendfsync always\nsave 900 1\nsave 300 10", "dir=/d | ");
    check("dir /d\nappendonly no\nsave \"\"", "durability=memory | ");
    check("dir /d\nsave \"\"\nsave 60 1", "dir=/d | ");
    check("dir /d\nsave \"\"\nshutdown-on-sigterm save", "dir=/d durability=memory | ");
    check("dir /d\nappendonly yes\nappendfsync everysec\nsave \"\"", "dir=/d durability=write | ");
    check("dir /d\nappendfsync always", "dir=/d durability=sync | ");
    check("save 60 1", "dir=. | ");
    check("appendonly yes\nappendfsync always", "dir=. durability=sync | ");
    check("appendfsync everysec\nsave \"\"", "durability=memory | ");
}

#[test]
fn users_and_the_acl_file_become_options() {
    check("user ann on \">a b\" ~*\nuser bob", r#"acl-users=[["ann","on",">a b","~*"],["bob"]] | "#);
    check("dir /d\naclfile users.acl", "dir=/d aclfile=/d/users.acl | ");
    check_error("user ann\nuser ann", "declared twice");
    check_error("acl-file users.acl", "did you mean aclfile");
}

#[test]
fn unsupported_access_and_persistence_settings_are_refused() {
    check_error("tls-port 6380", "TLS");
    check_error("min-slaves-to-write 1", "--key-file");
    check_error("unixsocketgroup redis", "setgid");
    check_error("bind \"\"", "one address");
}

#[test]
fn malformed_lines_are_refused() {
    check_error("appendonly perhaps", "yes or no");
    check_error("save 60", "pairs");
    check_error("rename-command FLUSHALL", "its new name");
    check_error("port 7\ndir \"/a", "line 2");
    check_error("port 7\nrequirepass", "line 2: requirepass has no value");
    check_error("requirepass a # the password", "one value");
    check_error("port 7\nrequirepass=a b", "line 2: expected a name");
    check_error("requirepass \"\\xff\"", "not UTF-8");
    check_error("requirepas a", "did you mean requirepass");
    check_error("appendonyl yes", "did you mean appendonly");
}

#[test]
fn included_files_are_read_in_place() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    for (name, text) in [
        ("a.conf", "port 1\nmaxmemory 1"),
        ("b.conf", "port 2"),
        ("cycle", &*format!("include {path}/cycle")),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    check(&format!("port 7\ninclude {path}/*.conf\nmaxmemory 3"), "port=2 maxmemory=3 | ");
    check(&format!("dir {path}\ninclude b.conf\ninclude none/*.conf"), &format!("dir={path} port=2 | "));
    check_error(&format!("include {path}/missing"), "missing: No such file");
    check_error(&format!("include {path}/cycle"), "include itself");
}

#[test]
fn the_first_line_determines_the_format() {
    for (text, expected) in [
        ("# all\n\nport 6379\n", true),
        ("save \"\"", true),
        ("port = 6379", false),
        ("port =", false),
        ("port=6379", false),
        ("[dht]\nport 6379", false),
        ("", false),
    ] {
        assert_eq!(is_redis_syntax(text), expected, "{text:?}");
    }
}
