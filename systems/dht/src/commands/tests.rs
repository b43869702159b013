use super::*;
use crate::keyspace::key_command::{ExpireCondition, SetCondition, SetExpiry, SetOptions, SetReply};
use wire::Outcome;
use wire::resp::{self, Reader};

const NOW_MS: u64 = 1_000_000;

/// What an inline request means, in a few words.
fn meaning(text: &str, limits: &Limits) -> String {
    let line = format!("{text}\r\n");
    let Outcome::Done { value, .. } = Reader::new(resp::Limits::default()).next(line.as_bytes()) else {
        panic!("{text:?} is a request");
    };
    let (_, parsed) = parse(Words::new(&value, 0, limits, WallTime::from_millis(NOW_MS)));
    let show = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match parsed {
        Ok(Command::Key(KeyOperation { key, payload, command, .. })) => match payload.as_bytes() {
            b"" => format!("{} {command:?}", show(key)),
            bytes => format!("{}={} {command:?}", show(key), show(bytes)),
        },
        Ok(Command::Keys(keys)) => {
            let operations: Vec<String> = keys
                .operations()
                .map(|operation| format!("{}={}", show(operation.key), show(operation.payload.as_bytes())))
                .collect();
            format!("{:?} {} of {}", keys.command, operations.join(" "), keys.len())
        }
        Ok(Command::Move(MoveCommand { from, to, to_database, removes, replaces, counts })) => {
            format!("{} to {} in {to_database} {removes} {replaces} {counts}", show(from), show(to))
        }
        Ok(Command::AllKeys(work, _)) => format!("all keys {work:?}"),
        Ok(Command::EveryCore(query, _)) => format!("every core {query:?}"),
        Ok(Command::Local(command)) => {
            format!("local {}", format!("{command:?}").split(['(', ' ']).next().unwrap_or_default())
        }
        Err(error) => error.text().into_owned(),
    }
}

#[track_caller]
fn check(text: &str, expected: &str) {
    assert_eq!(meaning(text, &Limits::default()), expected, "{text}");
}

#[track_caller]
fn check_set(text: &str, condition: SetCondition, expiry: SetExpiry, reply: SetReply) {
    check(text, &format!("k=v {:?}", KeyCommand::Set(SetOptions { condition, expiry, reply })));
}

#[test]
fn set_takes_its_options_in_any_order() {
    use {SetCondition::*, SetExpiry::*, SetReply::*};
    check_set("set k v", Always, Never, Ok);
    check_set("SET k v nx", Absent, Never, Ok);
    check_set("SET k v GET XX", Present, Never, OldValue);
    check_set("SET k v EX 10", Always, At(1_010_000), Ok);
    check_set("SET k v px 10 NX get", Absent, At(1_000_010), OldValue);
    check_set("SET k v EXAT 7", Always, At(7_000), Ok);
    check_set("SET k v PXAT 7", Always, At(7), Ok);
    check_set("SET k v KEEPTTL", Always, Keep, Ok);
    check_set("SET k v EX 10 EX 20", Always, At(1_020_000), Ok);
    check_set("SETNX k v", Absent, Never, Count);
}

#[test]
fn set_refuses_what_redis_refuses() {
    for text in [
        "SET k v NX XX",
        "SET k v EX",
        "SET k v EX 1 PX 1",
        "SET k v KEEPTTL EX 1",
        "SET k v EX 1 KEEPTTL",
        "SET k v w",
    ] {
        check(text, "ERR syntax error");
    }
    for text in
        ["SET k v EX 0", "SET k v PX -1", "SET k v EX 9223372036854775807", "SET k v PX 9223372036854775807"]
    {
        check(text, "ERR invalid expire time in 'set' command");
    }
    check("SET k v EX ten", "ERR value is not an integer or out of range");
    check("SET k v EX ten WHAT", "ERR syntax error");
    check("SET k", "ERR wrong number of arguments for 'set' command");
}

#[test]
fn numbers_are_added_with_their_sign() {
    check("INCR n", "n IncrBy(1)");
    check("DECR n", "n IncrBy(-1)");
    check("INCRBY n -5", "n IncrBy(-5)");
    check("DECRBY n -5", "n IncrBy(5)");
    check("DECRBY n -9223372036854775808", "ERR decrement would overflow");
    check("INCRBY n 1.5", "ERR value is not an integer or out of range");
}

#[test]
fn keys_are_one_or_several() {
    check("DEL a", "a Del");
    check("DEL a b a", "Del a= b= a= of 3");
    check("EXISTS a b", "Exists a= b= of 2");
    check("MGET a", "Get a= of 1");
    check("MSET a 1 b 2", &format!("{:?} a=1 b=2 of 2", KeyCommand::Set(SetOptions::default())));
    check("MSET a 1 b", "ERR wrong number of arguments for 'mset' command");
    check("DEL", "ERR wrong number of arguments for 'del' command");
}

#[test]
fn expire_has_conditions() {
    let expire = |at_ms, condition| format!("k {:?}", KeyCommand::Expire { at_ms, condition });
    let any = ExpireCondition::default();
    check("EXPIRE k 10", &expire(1_010_000, any));
    check("PEXPIRE k -2000000", &expire(-1_000_000, any));
    check("EXPIRE k 10 xx gt", &expire(1_010_000, ExpireCondition { present: true, later: true, ..any }));
    check("EXPIRE k 10 GT LT", "ERR GT and LT options at the same time are not compatible");
    check("EXPIRE k 10 NX LT", "ERR NX and XX, GT or LT options at the same time are not compatible");
    check("EXPIRE k ten FOO", "ERR Unsupported option FOO");
    check("EXPIRE k 9223372036854775807", "ERR invalid expire time in 'expire' command");
    check("PEXPIRE k 9223372036854775807", "ERR invalid expire time in 'pexpire' command");
}

#[test]
fn a_key_has_a_limit_in_every_command() {
    let limits = Limits { key_max: 3, ..Limits::default() };
    for text in ["GET long", "SET long v", "MGET a long", "DEL a long", "INCR long", "EXPIRE long 1"] {
        let expected = "ERR key is too long (maximum is 3 bytes)";
        assert_eq!(meaning(text, &limits), expected, "{text}");
    }
    assert_eq!(meaning("MSET abc long", &limits).split(' ').next_back(), Some("1"));
}

#[test]
fn what_needs_no_key_is_answered_by_this_core_or_by_all() {
    check("PING", "local Ping");
    check("QUIT with words", "local Quit");
    check("CLIENT ID", "local Client");
    check(
        "CLIENT LIST TYPE pubsub",
        "every core Clients(ClientFilter { is_none: true, ids: None, address: None, listener: None, user: None, \
         skip_self: false })",
    );
    check("DBSIZE", "all keys CountKeys(0)");
    check("FLUSHALL ASYNC", "all keys Flush(None)");
    check("FLUSHDB", "all keys Flush(Some(0))");
    check("FLUSHALL NOW", "ERR syntax error");
    check("INFO server", "every core Stats");
    check("CONFIG SET maxclients 7", "local ConfigSet");
    check("SLOWLOG GET", "every core Slowlog(10)");
    check("SLOWLOG GET -1", "every core Slowlog(128)");
    check("SLOWLOG GET 1000000", "every core Slowlog(128)");
    check("LATENCY RESET command fork", "every core ResetLatency([\"command\", \"fork\"])");
    check("SELECT 16", "ERR DB index is out of range");
}

#[test]
fn an_error_shows_the_beginning_of_an_unknown_command() {
    check("foo a 'b c'", "ERR unknown command 'foo', with args beginning with: 'a' 'b c' ");
    let long = "x".repeat(200);
    let shown = "x".repeat(128);
    check(
        &format!("{long} {long} y"),
        &format!("ERR unknown command '{shown}', with args beginning with: '{shown}' "),
    );
    check("CLIENT FOO", "ERR unknown subcommand 'FOO'. Try CLIENT HELP.");
    check("CLIENT SETNAME", "ERR wrong number of arguments for 'client|setname' command");
}
