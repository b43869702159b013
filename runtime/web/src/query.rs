//! Percent-decoding of query strings and path segments. Text that needs no decoding is not copied.

use std::borrow::Cow;

/// The `name=value` pairs of a query string, in their original order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    /// Wraps a query string (without the `?`) or an `application/x-www-form-urlencoded` body.
    #[must_use]
    pub fn new(text: &'a str) -> Self {
        Self(text)
    }

    /// All pairs, decoded. A name without `=` has an empty value.
    pub fn pairs(self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        wire::http::pairs(self.0)
            .map(|(name, value)| (decode_form(name), decode_form(value.unwrap_or_default())))
    }

    /// Returns the first value for `name`.
    #[must_use]
    pub fn get(self, name: &str) -> Option<Cow<'a, str>> {
        self.pairs().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    /// Parses the first value for `name`, or returns `None` if there is none.
    ///
    /// # Errors
    /// Returns the value if it cannot be parsed.
    pub fn parse<T: core::str::FromStr>(self, name: &str) -> Result<Option<T>, Cow<'a, str>> {
        match self.get(name) {
            None => Ok(None),
            Some(text) => text.parse().map(Some).map_err(|_| text),
        }
    }
}

/// Decodes a query or form component, in which `+` represents a space.
fn decode_form(text: &str) -> Cow<'_, str> {
    if text.contains('+') { Cow::Owned(decoded(&text.replace('+', " ")).into_owned()) } else { decoded(text) }
}

/// Percent-decodes text (RFC 3986, section 2.1). Text with an invalid escape is returned unchanged, and invalid UTF-8
/// is replaced by U+FFFD.
pub(crate) fn decoded(text: &str) -> Cow<'_, str> {
    match wire::http::decode(text) {
        Ok(Cow::Owned(bytes)) => Cow::Owned(match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
        }),
        Ok(Cow::Borrowed(_)) | Err(wire::http::BadEscape) => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_decoded() {
        #[track_caller]
        fn check(text: &str, expected: &[(&str, &str)]) {
            let found: Vec<_> = Query::new(text).pairs().collect();
            let found: Vec<(&str, &str)> = found.iter().map(|(name, value)| (&**name, &**value)).collect();
            assert_eq!(found, expected, "{text:?}");
        }
        check("", &[]);
        check("a=1&b=2", &[("a", "1"), ("b", "2")]);
        check("a&=&&b=c=d", &[("a", ""), ("", ""), ("b", "c=d")]);
        check("na%6De=a+b%2Bc%20", &[("name", "a b+c ")]);
        check("half=%&bad=%zz&cut=%4", &[("half", "%"), ("bad", "%zz"), ("cut", "%4")]);
        check("euro=%e2%82%ac&wrong=%ff", &[("euro", "€"), ("wrong", "\u{fffd}")]);
    }

    #[test]
    fn parse_returns_the_invalid_value_as_its_error() {
        let query = Query::new("wait=5&count=many");
        assert_eq!(query.parse::<u32>("wait"), Ok(Some(5)));
        assert_eq!(query.parse::<u32>("count"), Err("many".into()));
        assert_eq!(query.parse::<u32>("other"), Ok(None));
    }

    #[test]
    fn plus_in_a_path_is_not_a_space() {
        assert_eq!(decoded("a+b%2fc"), "a+b/c");
    }
}
