//! The headers of `--header`, in curl's syntax: `Name: value` sends a header, `Name;` sends it with an empty value, and
//! `Name:` omits a header that loadgen would add.

use super::template::KEY;
use wire::http::{HeadWriter, Method, Unsayable};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Headers(Vec<Header>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Header {
    name: String,
    /// The text after the colon, or `None` if the user has suppressed the header with `Name:`.
    value: Option<String>,
}

impl Headers {
    pub(super) fn parse(typed: &[String]) -> Result<Self, String> {
        let headers = Self(typed.iter().map(|text| Header::parse(text)).collect::<Result<_, _>>()?);
        for name in ["Host", "Content-Length", "Transfer-Encoding"] {
            if headers.named(name).count() > 1 {
                return Err(format!("--header: a request can have only one {name} header"));
            }
        }
        Ok(headers)
    }

    /// Returns whether a `--header` option either sends or suppresses the header with this name.
    pub(super) fn mentions(&self, name: &str) -> bool {
        self.named(name).next().is_some()
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.named(name).find_map(|header| header.value.as_deref()).map(str::trim)
    }

    /// Adds a header, unless a `--header` option already sends or suppresses that header.
    pub(super) fn with_default(mut self, name: &str, value: &str) -> Self {
        if !self.mentions(name) {
            let at = if name == "Host" { 0 } else { self.0.len() };
            self.0.insert(at, Header { name: name.to_owned(), value: Some(format!(" {value}")) });
        }
        self
    }

    /// Returns the headers as they are sent, each with its line end.
    pub(super) fn lines(&self) -> String {
        let line = |header: &Header| Some(format!("{}:{}\r\n", header.name, header.value.as_ref()?));
        self.0.iter().filter_map(line).collect()
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Header> {
        self.0.iter().filter(move |header| header.name.eq_ignore_ascii_case(name))
    }
}

impl Header {
    fn parse(typed: &str) -> Result<Self, String> {
        // Remove trailing whitespace. A value that the shell inserts with `$(cat token)` ends with a CR if the file has CRLF line ends.
        let text = typed.trim_ascii_end();
        let (name, value) = match (text.split_once(':'), text.strip_suffix(';')) {
            (Some((name, value)), _) => (name, (!value.is_empty()).then_some(value)),
            (None, Some(name)) => (name, Some("")),
            (None, None) => return Err("a header has no colon: write 'Name: value'".to_owned()),
        };
        let mut scratch = Vec::new();
        let mut head = HeadWriter::request(&mut scratch, Method::Get, "/").expect("GET / is valid");
        let bare_value = value.unwrap_or_default().trim_start_matches([' ', '\t']);
        match head.field(&name.replace(KEY, "k"), bare_value) {
            // `HeadWriter` rejects the framing headers Content-Length and Transfer-Encoding. Accept them here, because `frame_body` checks
            // them against the body when the request is built.
            Ok(()) | Err(Unsayable::Framing) if !bare_value.contains(['\r', '\n']) => {
                Ok(Self { name: name.to_owned(), value: value.map(str::to_owned) })
            }
            Err(Unsayable::Name) => Err(format!("--header: {name:?} is not a valid header name")),
            _ => {
                Err(format!("--header: the value of {name} contains a line end or another control character"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(typed: &[&str]) -> Result<String, String> {
        let headers = Headers::parse(&typed.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        Ok(headers.with_default("Host", "h").lines().replace("\r\n", "|"))
    }

    #[test]
    fn headers_follow_the_syntax_of_curl() {
        for (typed, expected) in [
            (&["A: 1", "A:2"][..], "Host: h|A: 1|A:2|"),
            (&["A: 1;", "host: shop"], "A: 1;|host: shop|"),
            (&["Empty;", "Expect:", "Host: "], "Empty:|"),
            (&["Token: {key}\r\n"], "Host: h|Token: {key}|"),
        ] {
            assert_eq!(lines(typed).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn invalid_headers_are_refused_with_the_cause() {
        for (typed, cause) in [
            (&["no colon"][..], "has no colon"),
            (&["A B: 1"], "not a valid header name"),
            (&["A: 1\r\nB: 2"], "contains a line end"),
            (&["A:\n1"], "contains a line end"),
            (&["Content-Length:\n1"], "contains a line end"),
            (&["Host: a", "host: b"], "only one Host"),
        ] {
            assert!(lines(typed).is_err_and(|error| error.contains(cause)), "{typed:?}");
        }
    }
}
