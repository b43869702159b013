//! The lines that MONITOR sends, such as `+1700000000.000001 [0 127.0.0.1:5000] "set" "key" "value"`.

use core::ops::Range;
use machine::WallTime;

/// Encodes a request as a simple string. Credentials are replaced by `(redacted)`.
pub(crate) fn encode(now: WallTime, database: u8, source: &str, words: &[&[u8]]) -> Vec<u8> {
    let micros = now.micros();
    let mut line =
        format!("+{}.{:06} [{database} {source}]", micros / 1_000_000, micros % 1_000_000).into_bytes();
    let secrets = credentials(words);
    for (index, word) in words.iter().enumerate() {
        line.extend_from_slice(b" \"");
        escape(if secrets.contains(&index) { b"(redacted)" } else { word }, &mut line);
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    line
}

/// Returns the indexes of the words that may be credentials. If HELLO repeats its option AUTH, the range covers all occurrences.
fn credentials(words: &[&[u8]]) -> Range<usize> {
    let is_auth = |word: &&[u8]| word.eq_ignore_ascii_case(b"AUTH");
    match (words.iter().position(is_auth), words.iter().rposition(is_auth)) {
        (Some(0), _) => 1..words.len(),
        (Some(first), Some(last)) if words[0].eq_ignore_ascii_case(b"HELLO") => first + 1..last + 3,
        _ => 0..0,
    }
}

fn escape(word: &[u8], into: &mut Vec<u8>) {
    for byte in word {
        match byte {
            0x07 => into.extend_from_slice(b"\\a"),
            0x08 => into.extend_from_slice(b"\\b"),
            b'\'' => into.push(b'\''),
            _ => into.extend(byte.escape_ascii()),
        }
    }
}
