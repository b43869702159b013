//! Parses a complete `multipart/form-data` body (RFC 7578) in place, in time that is linear in its length.
//!
//! Names are returned as the client has written them, and [`decode_name`] restores their quotes.

use core::fmt;
use memchr::memmem;
use std::borrow::Cow;

/// The maximum number of parts, which bounds the memory of the result.
const PARTS_MAX: usize = 1024;
/// The maximum length of a boundary in bytes (RFC 2046, section 5.1.1).
const BOUNDARY_MAX: usize = 70;

/// A field or a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    /// The name of the field.
    pub name: &'a str,
    /// The name of the file.
    pub file_name: Option<&'a str>,
    /// The part's `Content-Type`.
    pub media: Option<&'a str>,
    /// The content.
    pub bytes: &'a [u8],
}

/// The reason why a form is refused, as a sentence for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadForm(&'static str);

impl fmt::Display for BadForm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

const NO_BOUNDARY: BadForm = BadForm("the Content-Type must be multipart/form-data with a boundary");
const BAD_BOUNDARY: BadForm = BadForm("a boundary is missing or malformed");
const BAD_HEADER: BadForm = BadForm("a part has a malformed or repeated header");
const NO_NAME: BadForm = BadForm("a part has no Content-Disposition with form-data and a name");

/// Returns the parts of a body whose request has this `Content-Type`.
///
/// # Errors
/// Fails if the form is malformed, ambiguous or incomplete, or has more than 1,024 parts.
pub fn parse<'a>(content_type: &str, body: &'a [u8]) -> Result<Vec<Part<'a>>, BadForm> {
    let [boundary] = parameters(content_type, "multipart/form-data", ["boundary"]).ok_or(NO_BOUNDARY)?;
    let boundary = boundary.filter(|text| (1..=BOUNDARY_MAX).contains(&text.len())).ok_or(NO_BOUNDARY)?;
    let delimiter = [b"\r\n--", boundary.as_bytes()].concat();
    let finder = memmem::Finder::new(&delimiter);
    let split = |bytes: &'a [u8]| {
        finder.find(bytes).map(|at| (&bytes[..at], &bytes[at + delimiter.len()..])).ok_or(BAD_BOUNDARY)
    };
    let mut rest = match body.strip_prefix(&delimiter[2..]) {
        Some(rest) => rest,
        None => split(body)?.1,
    };
    let mut parts = Vec::new();
    while !rest.starts_with(b"--") {
        if parts.len() == PARTS_MAX {
            return Err(BadForm("it has too many parts"));
        }
        let (part, after) = split(rest.strip_prefix(b"\r\n").ok_or(BAD_BOUNDARY)?)?;
        parts.push(parse_part(part)?);
        rest = after;
    }
    if matches!(rest, [_, _] | [_, _, b'\r', b'\n', ..]) { Ok(parts) } else { Err(BAD_BOUNDARY) }
}

fn parse_part(part: &[u8]) -> Result<Part<'_>, BadForm> {
    let (head, bytes) = match memmem::find(part, b"\r\n\r\n") {
        Some(at) => (&part[..at], &part[at + 4..]),
        // A part without content needs no empty line (RFC 2046, section 5.1.1), and Werkzeug writes none.
        None => (part.strip_suffix(b"\r\n").ok_or(BAD_HEADER)?, &[][..]),
    };
    let mut disposition = None;
    let mut media = None;
    for line in str::from_utf8(head).map_err(|_| BAD_HEADER)?.split("\r\n") {
        let (name, value) = line.split_once(':').ok_or(BAD_HEADER)?;
        let earlier = match name {
            _ if name.eq_ignore_ascii_case("content-disposition") => disposition.replace(value),
            _ if name.eq_ignore_ascii_case("content-type") => media.replace(value.trim_ascii()),
            _ => None,
        };
        if earlier.is_some() || name.contains([' ', '\t']) || line.contains(['\r', '\n', '\0']) {
            return Err(BAD_HEADER);
        }
    }
    let [name, file_name] =
        parameters(disposition.ok_or(NO_NAME)?, "form-data", ["name", "filename"]).ok_or(NO_NAME)?;
    Ok(Part { name: name.ok_or(NO_NAME)?, file_name, media, bytes })
}

/// Restores the quotes in the name of a field or a file. A backslash is an escape only in a name that contains `\"`.
#[must_use]
pub fn decode_name(name: &str) -> Cow<'_, str> {
    if name.contains(r#"\""#) {
        name.split(r"\\").map(|piece| piece.replace(r#"\""#, "\"")).collect::<Vec<_>>().join(r"\").into()
    } else if name.contains("%22") {
        name.replace("%22", "\"").into()
    } else {
        name.into()
    }
}

/// The ways in which clients write a quote inside a quoted value. A header is read in the first way in which it is well-formed.
#[derive(Clone, Copy)]
enum Quoting {
    /// Browsers and curl write `%22`, and a backslash is an ordinary character.
    Percent,
    /// MIME and `curl --form-escape` write `\"`.
    Backslash,
    /// Werkzeug's encoder writes the quote as it is.
    Unescaped,
}

impl Quoting {
    /// Splits the text after an opening quote at the closing quote.
    fn split(self, text: &str) -> Option<(&str, &str)> {
        let mut quotes = text.match_indices('"').map(|(at, _)| (&text[..at], &text[at + 1..]));
        match self {
            Self::Percent => quotes.next(),
            Self::Backslash => {
                quotes.find(|(value, _)| (value.len() - value.trim_end_matches('\\').len()).is_multiple_of(2))
            }
            // A value is ambiguous if it seems to contain another parameter.
            Self::Unescaped => quotes
                .find(|(_, after)| after.is_empty() || after.starts_with(';'))
                .filter(|(value, _)| !value.contains("=\"")),
        }
    }
}

/// Returns the wanted parameters of a value such as `kind; a=1; b="2"`. Returns `None` if the value is of another kind, is malformed, or
/// repeats a wanted parameter.
fn parameters<'a, const N: usize>(
    text: &'a str,
    kind: &str,
    wanted: [&str; N],
) -> Option<[Option<&'a str>; N]> {
    let (_, rest) =
        text.split_once(';').filter(|(first, _)| first.trim_ascii().eq_ignore_ascii_case(kind))?;
    [Quoting::Percent, Quoting::Backslash, Quoting::Unescaped]
        .into_iter()
        .find_map(|quoting| parameters_with(quoting, rest, wanted))
}

fn parameters_with<'a, const N: usize>(
    quoting: Quoting,
    mut rest: &'a str,
    wanted: [&str; N],
) -> Option<[Option<&'a str>; N]> {
    let mut found = [None; N];
    while !rest.trim_ascii().is_empty() {
        let (name, after) = rest.split_once('=').filter(|(name, _)| !name.contains('"'))?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoting.split(quoted)?,
            None => after.split_at(after.find([';', ' ', '"']).unwrap_or(after.len())),
        };
        let index = wanted.iter().position(|each| name.trim_ascii().eq_ignore_ascii_case(each));
        if index.is_some_and(|index| found[index].replace(value).is_some()) {
            return None;
        }
        rest = match after.trim_ascii() {
            "" => "",
            more => more.strip_prefix(';')?,
        };
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEDIA: &str = "multipart/form-data; boundary=b";
    const FORM: &[u8] = include_bytes!("../../corpus/http_multipart/field_and_file");

    #[test]
    fn form_yields_its_fields_and_files() {
        let field = Part { name: "title", file_name: None, media: None, bytes: b"" };
        let file = Part {
            name: "file",
            file_name: Some("a;b\\ä.txt"),
            media: Some("text/plain"),
            bytes: b"1\r\n--a\r\n",
        };
        assert_eq!(parse(MEDIA, FORM), Ok(vec![field, file]));
        assert_eq!(parse("Multipart/Form-Data; a=1; Boundary=\"b\"", FORM), Ok(vec![field, file]));
        assert_eq!(parse(MEDIA, b"preamble\r\n--b--"), Ok(Vec::new()));
    }

    /// The samples are from Werkzeug 3.1.9, curl 7.88.1 and Chromium 156, with the boundary replaced. Without `--form-escape`, curl writes
    /// the same bytes as Chromium.
    #[test]
    fn forms_of_real_clients_keep_their_empty_fields_and_quotes() {
        let samples: [(&[u8], &str); 3] = [
            (include_bytes!("../../corpus/http_multipart/werkzeug"), r"\"),
            (include_bytes!("../../corpus/http_multipart/chromium"), r"\"),
            (include_bytes!("../../corpus/http_multipart/curl_form_escape"), r"\\"),
        ];
        for (form, backslash) in samples {
            let parts = parse(MEDIA, form).unwrap();
            let fields: Vec<_> =
                parts.iter().map(|part| format!("{}={}", decode_name(part.name), part.bytes.len())).collect();
            assert_eq!(fields.join(" "), "empty=0 a\"b=1 none=0 file=3 file=3 file=3 file=3");
            let files: Vec<_> = parts.iter().filter_map(|part| part.file_name).map(decode_name).collect();
            assert_eq!(
                files.join("|"),
                format!("|say \"hi\".txt|a;b{backslash}ä.txt|end{backslash}|100%.txt")
            );
        }
    }

    #[test]
    fn escaped_quote_does_not_end_a_name() {
        for name in [r#"a";b"#, r#"a"; b="c"#, r#"a\"\"#, "\""] {
            let header = format!("form-data; name={name:?}; filename={name:?}");
            for found in parameters(&header, "form-data", ["name", "filename"]).unwrap() {
                assert_eq!(decode_name(found.unwrap()), name);
            }
        }
    }

    #[test]
    fn truncated_form_is_refused() {
        for length in 0..FORM.len() - 2 {
            assert!(parse(MEDIA, &FORM[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn malformed_or_ambiguous_form_is_refused() {
        for media in
            ["", "text/plain; boundary=b", "multipart/form-data; boundary=", &format!("{MEDIA}; boundary=c")]
        {
            assert_eq!(parse(media, FORM), Err(NO_BOUNDARY), "{media}");
        }
        let form = |head: &str, count| format!("--b\r\n{head}\r\n\r\n\r\n").repeat(count) + "--b--";
        let valid = "Content-Disposition: form-data; name=a";
        for more in [
            "; name=b",
            "; filename=\"a",
            "; filename=\"a\"b",
            "; filename=\"a\" name=\"b\"",
            "; filename=\"a\"; filename=\"b\"",
            "\r\n folded: 1",
            "\nA: 1",
            &format!("\r\n{valid}"),
        ] {
            assert!(parse(MEDIA, form(&format!("{valid}{more}"), 1).as_bytes()).is_err(), "{more}");
        }
        assert!(parse(MEDIA, form(valid, PARTS_MAX).as_bytes()).is_ok());
        assert!(parse(MEDIA, form(valid, PARTS_MAX + 1).as_bytes()).is_err());
    }
}
