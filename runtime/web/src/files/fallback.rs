//! The files that answer if the requested file does not exist.

use wire::http::path::{has_dots, normalize, resolve_dots};

const PLACEHOLDER: &str = "{path}";

/// The path of a file within a directory, such as `/index.html` or `{path}.html`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fallback {
    start: Box<[u8]>,
    /// The text after the placeholder, if there is one.
    end: Option<Box<[u8]>>,
}

impl Fallback {
    /// Returns `None` unless the text is the path of a file, with at most one placeholder.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let example = text.replacen(PLACEHOLDER, "/name", 1);
        let path =
            normalize(&example).ok().filter(|path| !path.ends_with(b"/") && !example.contains(['?', '{']))?;
        let decode = |part| wire::http::decode(part).ok().map(|bytes| Box::from(&bytes[..]));
        match text.split_once(PLACEHOLDER) {
            None => Some(Self { start: path.into(), end: None }),
            Some(_) if has_dots(example.as_bytes()) => None,
            Some((start, end)) => Some(Self { start: decode(start)?, end: Some(decode(end)?) }),
        }
    }

    /// Returns the normalized path if it is the same for all requests.
    #[must_use]
    pub fn fixed(&self) -> Option<&[u8]> {
        self.end.is_none().then_some(&self.start)
    }

    /// Returns the normalized path of the file for a request's normalized path.
    #[must_use]
    pub fn path_for(&self, requested: &[u8]) -> Option<Vec<u8>> {
        let Some(end) = &self.end else { return Some(self.start.to_vec()) };
        // After a slash, `.html` would name a hidden file.
        if requested.ends_with(b"/") && end.starts_with(b".") {
            return None;
        }
        resolve_dots(&[&self.start, requested, end].concat()).ok()
    }
}
