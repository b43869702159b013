//! Splits text into commands and their arguments, with the quoting rules of redis-cli. `MONITOR` quotes its output by the same rules.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::str::FromStr;

/// Common commands that change no data.
pub(super) const READS: &str = "GET MGET HGET HMGET HGETALL EXISTS PING ECHO INFO TIME PUBLISH SPUBLISH WATCH TTL PTTL TYPE STRLEN \
    GETRANGE GETBIT BITCOUNT BITPOS HEXISTS HLEN HKEYS HVALS HSTRLEN LLEN LRANGE LINDEX LPOS SCARD SMEMBERS SISMEMBER \
    SMISMEMBER SRANDMEMBER SINTER SUNION SDIFF ZCARD ZCOUNT ZSCORE ZMSCORE ZRANK ZREVRANK ZRANGE ZREVRANGE ZRANGEBYSCORE \
    ZREVRANGEBYSCORE ZRANGEBYLEX XLEN XRANGE XREVRANGE XREAD XPENDING XINFO GEOPOS GEODIST GEOSEARCH PFCOUNT SCAN HSCAN \
    SSCAN ZSCAN KEYS DBSIZE RANDOMKEY DUMP OBJECT MEMORY COMMAND EVAL_RO EVALSHA_RO FCALL_RO JSON.GET";

/// The name of a command, followed by its arguments. It is never empty.
pub(super) type Words = Vec<Vec<u8>>;

/// The commands that are not answered by exactly one reply, so that replies could no longer be matched with requests.
pub(super) const UNPAIRED: &str =
    "SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE MONITOR SYNC PSYNC REPLCONF QUIT";

/// Returns the name of the command in upper case, with unprintable bytes escaped.
pub(super) fn name_of(words: &[Vec<u8>]) -> String {
    words[0].to_ascii_uppercase().escape_ascii().to_string()
}

/// Returns whether `name` is one of the space-separated `names`.
pub(super) fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

/// Returns whether the argument at `index` is `keyword`, in any case.
pub(super) fn has_keyword(words: &[Vec<u8>], index: usize, keyword: &str) -> bool {
    words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
}

/// Parses the argument at `index`.
pub(super) fn number<T: FromStr>(words: &[Vec<u8>], index: usize) -> Option<T> {
    str::from_utf8(words.get(index)?).ok()?.parse().ok()
}

/// Returns the keys that follow their count, which is the argument at `index`.
pub(super) fn counted_keys(words: &[Vec<u8>], index: usize) -> &[Vec<u8>] {
    number::<usize>(words, index).and_then(|count| words[index + 1..].get(..count)).unwrap_or_default()
}

/// Returns a deterministic hash, which represents a key or an element in less memory.
pub(super) fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Splits `text` into commands at each unquoted semicolon, and splits each command into words. Empty commands are left out.
pub(super) fn split_commands(mut text: &[u8]) -> Result<Vec<Words>, &'static str> {
    let (mut commands, mut words) = (Vec::new(), Words::new());
    loop {
        text = text.trim_ascii_start();
        match text {
            [] | [b';', ..] => {
                commands.extend((!words.is_empty()).then(|| core::mem::take(&mut words)));
                let Some(rest) = text.get(1..) else { return Ok(commands) };
                text = rest;
            }
            _ => words.push(take_word(&mut text)?),
        }
    }
}

fn take_word(text: &mut &[u8]) -> Result<Vec<u8>, &'static str> {
    let ends_word = |byte: &u8| byte.is_ascii_whitespace() || *byte == b';';
    let (mut word, mut quote) = (Vec::new(), None);
    loop {
        let (byte, used) = match (quote, *text) {
            (None, rest) if rest.first().is_none_or(ends_word) => return Ok(word),
            (_, []) => return Err("a quote is not closed"),
            (None, [opening @ (b'"' | b'\''), rest @ ..]) => {
                (quote, *text) = (Some(*opening), rest);
                continue;
            }
            (Some(b'"'), [b'\\', escape @ ..]) if !escape.is_empty() => unescape(escape),
            (Some(b'\''), [b'\\', b'\'', ..]) => (b'\'', 2),
            (Some(closing), [byte, rest @ ..]) if *byte == closing => {
                *text = rest;
                let is_separated = rest.first().is_none_or(ends_word);
                return is_separated.then_some(word).ok_or("a closing quote must be followed by a space");
            }
            (_, [byte, ..]) => (*byte, 1),
        };
        word.push(byte);
        *text = &text[used..];
    }
}

/// Decodes the text after a backslash. Returns the byte, and the length of the escape including the backslash.
fn unescape(escape: &[u8]) -> (u8, usize) {
    let digit = |at: usize| char::from(*escape.get(at)?).to_digit(16);
    match (escape[0], digit(1), digit(2)) {
        (b'x', Some(high), Some(low)) => ((high * 16 + low) as u8, 4),
        (b'n', ..) => (b'\n', 2),
        (b'r', ..) => (b'\r', 2),
        (b't', ..) => (b'\t', 2),
        (b'a', ..) => (7, 2),
        (b'b', ..) => (8, 2),
        (other, ..) => (other, 2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_as_in_redis_cli() {
        let split = split_commands(br#" SET "a;\"\x00\xfF\n\\" 'it\'s\n';; get "" ;"#).unwrap();
        assert_eq!(split, [vec![&b"SET"[..], b"a;\"\0\xff\n\\", b"it's\\n"], vec![b"get", b""]]);
        for wrong in [&br#"GET "a"#[..], br#"GET "a\"#, br#"GET "a"b"#, b"GET 'a"] {
            assert!(split_commands(wrong).is_err(), "{}", wrong.escape_ascii());
        }
    }
}
