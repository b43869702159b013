//! The commands that Redis 8 and Valkey 9 log and dht does not have, and the meaning of errors during a replay.

use crate::protocol::errors::Error;

/// The name of the longest command that is translated.
const NAME_MAX: usize = "RESTORE-ASKING".len();

/// The reason why a command was not replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The command does not fit the data, and would fail in Redis too. It has changed nothing.
    Rejected(String),
    /// The command or its arguments are unknown, so any key may now differ from Redis.
    Unsupported(String),
}

/// The way in which a logged command is replayed.
#[derive(Debug)]
pub(super) enum Translation<'a> {
    Same,
    Words(Vec<&'a [u8]>),
    /// The command changes nothing that dht stores.
    Nothing,
    /// The command changes a value whose type dht does not have.
    OnUnsupported {
        key: &'a [u8],
        description: &'static str,
    },
}

pub(super) fn translate<'a>(words: &[&'a [u8]]) -> Translation<'a> {
    let mut buffer = [0; NAME_MAX];
    let name = buffer.get_mut(..words[0].len()).unwrap_or_default();
    name.iter_mut().zip(words[0]).for_each(|(upper, letter)| *upper = letter.to_ascii_uppercase());
    match (&*name, &words[1..]) {
        // The last two concern idempotent producers, which dht does not track.
        (
            b"PING" | b"ECHO" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"PFDEBUG" | b"XCFGSET"
            | b"XIDMPRECORD",
            _,
        ) => Translation::Nothing,
        (b"RESTORE-ASKING", arguments) => Translation::Words([&[&b"RESTORE"[..]], arguments].concat()),
        (b"XADD", _) => without_producer(words),
        (b"XNACK", [key, group, mode, _, count, rest @ ..]) => as_claim(key, group, mode, count, rest),
        (
            b"ARSET" | b"ARMSET" | b"ARINSERT" | b"ARRING" | b"ARSEEK" | b"ARDEL" | b"ARDELRANGE",
            [key, ..],
        ) => Translation::OnUnsupported { key, description: "arrays" },
        (b"VADD" | b"VSETATTR" | b"VREM", [key, ..]) => {
            Translation::OnUnsupported { key, description: "values of the module type vectorset" }
        }
        // By convention, the commands of a module have its name as a prefix, as in JSON.SET.
        (_, [key, ..]) if words[0].contains(&b'.') => {
            Translation::OnUnsupported { key, description: "values of modules" }
        }
        _ if words[0].contains(&b'.') => Translation::Nothing,
        _ => Translation::Same,
    }
}

/// Removes `IDMP producer message` or `IDMPAUTO producer` from XADD. The options end at the ID, which has a dash in a log.
fn without_producer<'a>(words: &[&'a [u8]]) -> Translation<'a> {
    let mut index = 2;
    while let Some(word) = words.get(index) {
        let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
        if is("IDMP") || is("IDMPAUTO") {
            let rest = words.get(index + 2 + usize::from(is("IDMP"))..).unwrap_or_default();
            return Translation::Words([&words[..index], rest].concat());
        } else if is("MAXLEN") || is("MINID") {
            index += if matches!(words.get(index + 1), Some(&(b"=" | b"~"))) { 3 } else { 2 };
        } else if word.contains(&b'-') || is("*") {
            break;
        } else {
            index += 1;
        }
    }
    Translation::Same
}

/// XNACK releases pending entries. They go to the consumer with the empty name, and can be claimed at once.
fn as_claim<'a>(
    key: &'a [u8],
    group: &'a [u8],
    mode: &[u8],
    count: &[u8],
    rest: &[&'a [u8]],
) -> Translation<'a> {
    let Some((ids, options)) =
        wire::resp::integer(count).and_then(|count| rest.split_at_checked(count as usize))
    else {
        return Translation::Same;
    };
    let deliveries: &[&[u8]] =
        if mode.eq_ignore_ascii_case(b"FATAL") { &[b"RETRYCOUNT", b"9223372036854775807"] } else { &[] };
    Translation::Words(
        [&[b"XCLAIM", key, group, b"", b"0"], ids, &[b"TIME", b"0", b"JUSTID"], deliveries, options].concat(),
    )
}

/// Only errors that depend on the data mean that Redis would reject the command too. Any other error may come from an option that
/// dht does not have.
pub(super) fn classify(error: &Error) -> Failure {
    const OF_DATA: [&str; 9] = [
        "WRONGTYPE",
        "BUSY",
        "NOGROUP",
        "ERR no such key",
        "ERR index out of range",
        "ERR value is not a",
        "ERR hash value is not",
        "ERR increment",
        "ERR The ID specified in XADD",
    ];
    let text = error.text().to_owned();
    if OF_DATA.iter().any(|start| text.starts_with(start)) {
        Failure::Rejected(text)
    } else {
        Failure::Unsupported(text)
    }
}
