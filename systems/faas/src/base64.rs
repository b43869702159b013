//! A lenient base64 codec. The decoder accepts the standard and URL-safe alphabets, with or without padding. It skips
//! whitespace, so the input may be wrapped into lines. Any other character is an error.

use data_encoding::{BASE64, BASE64_NOPAD, DecodeError, Encoding};
use std::sync::LazyLock;

/// The encoding of the text before the padding.
static LENIENT: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = BASE64_NOPAD.specification();
    specification.check_trailing_bits = false;
    specification.ignore.push_str(" \t\r\n\x0b\x0c");
    specification.translate.from.push_str("-_");
    specification.translate.to.push_str("+/");
    specification.encoding().expect("the specification is valid")
});

/// Decodes base64 text. The error has the position of the first invalid byte.
pub fn decode(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut digits = text;
    for _ in 0..2 {
        digits = digits.trim_ascii_end().strip_suffix(b"=").unwrap_or(digits);
    }
    LENIENT.decode(digits)
}

/// Appends bytes as base64: one line, with padding.
pub fn encode(bytes: &[u8], into: &mut Vec<u8>) {
    let start = into.len();
    into.resize(start + BASE64.encode_len(bytes.len()), 0);
    BASE64.encode_mut(bytes, &mut into[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn round_trips_with_line_breaks_and_without_padding() {
        let mut stream = Seed::new(1).stream("bytes");
        for length in 0..200 {
            let mut bytes = vec![0; length];
            stream.fill(&mut bytes);
            let mut text = Vec::new();
            encode(&bytes, &mut text);
            assert_eq!(decode(&text), Ok(bytes.clone()));
            let lines: Vec<u8> = text.chunks(76).flat_map(|line| [line, b"\n"].concat()).collect();
            assert_eq!(decode(&lines), Ok(bytes.clone()));
            let bare: Vec<u8> = text.iter().copied().filter(|letter| *letter != b'=').collect();
            assert_eq!(decode(&bare), Ok(bytes.clone()));
            let other: Vec<u8> = text
                .iter()
                .map(|letter| match letter {
                    b'+' => b'-',
                    b'/' => b'_',
                    other => *other,
                })
                .collect();
            assert_eq!(decode(&other), Ok(bytes));
        }
    }

    #[test]
    fn decodes_output_of_other_encoders() {
        assert_eq!(decode(b"gASVCQAAAAAAAABLAoWUfZSGlC4=").map(|bytes| bytes.len()), Ok(20));
        assert_eq!(decode(b""), Ok(Vec::new()));
        assert_eq!(decode(b" Z m 9 v\r\n"), Ok(b"foo".to_vec()));
    }

    #[test]
    fn rejects_invalid_base64() {
        for text in [&b"Zm9v!"[..], b"Zm9vZ", b"Zg==Zg==", b"Zg===", b"\xff\xfe", b"Zm9v\0"] {
            assert!(decode(text).is_err(), "{text:?}");
        }
    }
}
