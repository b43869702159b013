//! Parses a complete `multipart/form-data` body (RFC 7578) in place, in time that is linear in its length.
//!
//! Quoted names follow the HTML standard, in which a backslash is an ordinary character and browsers write a quote as `%22`.

use core::fmt;
use memchr::memmem;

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
    let head_end = memmem::find(part, b"\r\n\r\n").ok_or(BAD_HEADER)?;
    let mut disposition = None;
    let mut media = None;
    for line in str::from_utf8(&part[..head_end]).map_err(|_| BAD_HEADER)?.split("\r\n") {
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
    Ok(Part { name: name.ok_or(NO_NAME)?, file_name, media, bytes: &part[head_end + 4..] })
}

/// Returns the wanted parameters of a value such as `kind; a=1; b="2"`. Returns `None` if the value is of another kind, is malformed, or
/// repeats a wanted parameter.
fn parameters<'a, const N: usize>(
    text: &'a str,
    kind: &str,
    wanted: [&str; N],
) -> Option<[Option<&'a str>; N]> {
    let (first, mut rest) = text.split_once(';')?;
    let mut found = [None; N];
    while !rest.trim_ascii().is_empty() {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_at(after.find([';', ' ']).unwrap_or(after.len())),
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
    first.trim_ascii().eq_ignore_ascii_case(kind).then_some(found)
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
