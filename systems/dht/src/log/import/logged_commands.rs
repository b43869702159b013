//! Translates commands that appear in the logs of Redis 8 and Valkey 9 but that dht does not implement. Also classifies the errors that
//! occur during a replay.

use dht_data::protocol::errors::Error;

/// The length of the longest command name that is translated.
const NAME_MAX: usize = "RESTORE-ASKING".len();

/// The reason why a command was not replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The command fails on the current data, for example with WRONGTYPE, and would fail in Redis too. It has changed nothing.
    Rejected(String),
    /// The command or its arguments are unknown, so any key may now differ from Redis.
    Unsupported(String),
}

/// The way in which a logged command is replayed.
#[derive(Debug)]
pub(crate) enum Translation<'a> {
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

pub(crate) fn translate<'a>(words: &'a [&'a [u8]]) -> Translation<'a> {
    let mut buffer = [0; NAME_MAX];
    let name = buffer.get_mut(..words[0].len()).unwrap_or_default();
    name.iter_mut().zip(words[0]).for_each(|(upper, letter)| *upper = letter.to_ascii_uppercase());
    match (&*name, &words[1..]) {
        (b"PING" | b"ECHO" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"PFDEBUG", _) => Translation::Nothing,
        (b"RESTORE-ASKING", arguments) => Translation::Words([&[&b"RESTORE"[..]], arguments].concat()),
        (b"XADD" | b"XTRIM", _) => without_idle_limit(words),
        (b"HPEXPIREAT", [_, _, options @ ..]) => {
            with_one_condition(&words[..3], options).unwrap_or(Translation::Same)
        }
        // Redis 7.0 accepts the count `i64::MIN` and removes all matches, as it does for the count 0.
        (b"LREM", [key, b"-9223372036854775808", element]) => {
            Translation::Words(vec![words[0], key, b"0", element])
        }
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

/// Removes a `LIMIT` that has no effect from XADD or XTRIM.
fn without_idle_limit<'a>(words: &[&'a [u8]]) -> Translation<'a> {
    let mut kept = Vec::with_capacity(words.len());
    let (start, mut rest) = words.split_at(words.len().min(2));
    kept.extend(start);
    while let Some(word) = rest.first() {
        let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
        let (length, is_kept) = match rest.get(1) {
            _ if is("IDMP") => (3, true),
            _ if is("IDMPAUTO") => (2, true),
            _ if is("NOMKSTREAM") || is("KEEPREF") || is("DELREF") || is("ACKED") => (1, true),
            Some(&(b"=" | b"~")) if is("MAXLEN") || is("MINID") => (3, true),
            _ if is("MAXLEN") || is("MINID") => (2, true),
            // Redis logs approximate trimming (`~`) as exact trimming (`=`), and ignores the LIMIT option when it replays the command.
            _ if is("LIMIT") && kept.contains(&&b"="[..]) => (2, false),
            _ if is("LIMIT") => (2, true),
            _ => break,
        };
        let Some(option) = rest.split_off(..length) else { return Translation::Same };
        kept.extend(option.iter().filter(|_| is_kept));
    }
    kept.extend(rest);
    Translation::Words(kept)
}

/// Normalizes the options of HPEXPIREAT. Newer servers accept a condition after the fields, or redundant conditions.
fn with_one_condition<'a>(start: &[&'a [u8]], options: &[&'a [u8]]) -> Option<Translation<'a>> {
    let (before, rest) =
        options.split_at(options.iter().position(|word| word.eq_ignore_ascii_case(b"FIELDS"))?);
    let count = usize::try_from(wire::resp::integer(rest.get(1)?)?).ok()?;
    let (fields, after) = rest.split_at_checked(count + 2)?;
    let mut conditions = [before, after].concat();
    if conditions.iter().any(|word| word.eq_ignore_ascii_case(b"GT")) {
        conditions.retain(|word| !word.eq_ignore_ascii_case(b"XX"));
    }
    conditions.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
    Some(Translation::Words([start, &conditions, fields].concat()))
}

/// Classifies the error of a replayed command. If the error depends on the data, Redis would reject the command too. Any other error may
/// come from an option that dht does not have.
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
