//! Decodes the text of a configuration file, and finds the line number of each setting for error messages.

use super::redis_conf::plain_name;
use std::collections::BTreeMap;
use toml::de::DeTable;

/// Decodes a file in one of the encodings that common editors use: UTF-8 with or without a byte order mark, UTF-16 with a byte
/// order mark, or Latin-1. Lines may end in LF, CRLF or CR. A file that several editors have changed may mix UTF-8 and Latin-1.
///
/// # Errors
/// Returns a description of the problem if the bytes are in none of these encodings.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        _ => Some(decode_mixed(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))),
    };
    match text {
        Some(text) if !text.contains('\0') => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        Some(_) => Err(
            "the file contains NUL bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8",
        ),
        None => Err("the file starts as UTF-16, but is not valid UTF-16; save it as UTF-8"),
    }
}

/// Chooses between UTF-8 and Latin-1 separately for each line, and for each comment of TOML or HTML. A choice for each character would
/// garble Latin-1 text such as `»Fuß«`, whose last two bytes are valid UTF-8.
fn decode_mixed(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for part in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r' | b'#' | b'<' | b'>')) {
        match str::from_utf8(part) {
            Ok(part) => text.push_str(part),
            Err(_) => text.extend(part.iter().copied().map(char::from)),
        }
    }
    text
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
}

/// The number of the line that contains this byte offset, counted from 1.
pub fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Returns a function that works like [`line_at`], without reading the text again for each offset.
pub(super) fn line_finder(text: &str) -> impl Fn(usize) -> usize {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    move |offset| 1 + line_ends.partition_point(|end| *end < offset)
}

/// Maps the name of each setting, as normalized by [`plain_name`], to the line on which the setting starts. If a name is
/// repeated, the last line wins.
pub(super) struct Lines(BTreeMap<String, usize>);

impl Lines {
    /// Finds the settings in TOML text. If the text is not valid TOML, each line is read as `name value`, as in redis.conf.
    pub(super) fn new(text: &str) -> Self {
        let mut found: Vec<(usize, String)> = match DeTable::parse(text) {
            Ok(table) => {
                let line_at = line_finder(text);
                let keys = table.get_ref().keys();
                keys.map(|key| (line_at(key.span().start), plain_name(key.get_ref()))).collect()
            }
            Err(_) => {
                let names = text.lines().map(|line| line.split_whitespace().next().unwrap_or_default());
                (1..).zip(names.map(plain_name)).collect()
            }
        };
        found.sort_unstable();
        Self(found.into_iter().map(|(line, name)| (name, line)).collect())
    }

    /// The last line that sets one of these names.
    pub(super) fn of<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Option<usize> {
        names.into_iter().filter_map(|name| self.0.get(name).copied()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_common_editors_decode_to_the_same_text() {
        let (text, windows) = ("# für\nport = 7\n", "\u{feff}# für\r\nport = 7\r\n");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [text.as_bytes(), windows.as_bytes(), &little, &big, b"# f\xfcr\rport = 7\r"] {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        let utf32: Vec<u8> = windows.chars().flat_map(|letter| u32::from(letter).to_le_bytes()).collect();
        for bytes in [&little[2..], &little[..7], &utf32] {
            assert!(decode(bytes).unwrap_err().ends_with("save it as UTF-8"), "{bytes:?}");
        }
    }

    #[test]
    fn latin_1_in_a_comment_does_not_change_the_rest() {
        for (bytes, text) in [
            (&b"# f\xfcr\na = '\xc3\xbc'\n"[..], "# für\na = 'ü'\n"),
            (b"a = '\xe2\x82\xac' # f\xfcr\rb = '\xc3\xbc'", "a = '€' # für\nb = 'ü'"),
            (b"<!-- f\xfcr -->Gr\xc3\xbc\xc3\x9fe", "<!-- für -->Grüße"),
            (b"a = '\xbbzu Fu\xdf\xab'", "a = '»zu Fuß«'"),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn names_in_comments_and_strings_are_not_settings() {
        let lines = Lines::new("# port = 1\nargs = '''\nport = 2\n'''\n\"Port\" = 3\n[server]\nport = 4\n");
        assert_eq!([lines.of(["port"]), lines.of(["server"]), lines.of(["data"])], [Some(5), Some(6), None]);
        assert_eq!(Lines::new("port 1\n# port 2\n  PORT 3\nhz 10\n").of(["port"]), Some(3));
    }
}
