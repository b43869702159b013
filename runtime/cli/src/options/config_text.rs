//! Decodes the text of a configuration file, and finds the line number of each setting for error messages.

use super::redis_conf::plain_name;
use crate::text::{self, UNDECODED};
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Decodes a TOML file or a redis.conf. Its comments may contain anything.
///
/// # Errors
/// Returns a message with the line of the first name or value that cannot be decoded.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    text::decode_values(bytes, |text| match DeTable::parse(text) {
        Ok(table) => undecoded_in_table(table.get_ref()),
        Err(_) => text::undecoded_outside_comments(text),
    })
}

fn undecoded_in_table(table: &DeTable<'_>) -> Option<usize> {
    let offsets = table.iter().filter_map(|(key, value)| {
        key.get_ref().contains(UNDECODED).then_some(key.span().start).or_else(|| undecoded_in_value(value))
    });
    offsets.min()
}

fn undecoded_in_value(value: &Spanned<DeValue<'_>>) -> Option<usize> {
    match value.get_ref() {
        DeValue::String(text) => text.contains(UNDECODED).then_some(value.span().start),
        DeValue::Array(items) => items.iter().find_map(undecoded_in_value),
        DeValue::Table(table) => undecoded_in_table(table),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => None,
    }
}

/// Returns a function that works like [`text::line_at`], without reading the text again for each offset.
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
    fn latin_1_is_allowed_only_in_comments() {
        for bytes in [&b"# f\xfcr\na = '\xc3\xbc' # f\xfcr\n"[..], b"# f\xfcr\nrequirepass \xc3\xbc\n"] {
            assert!(decode(bytes).is_ok_and(|text| text.contains('ü')), "{bytes:?}");
        }
        for bytes in [&b"# f\xfcr\na = ['#\xfc']"[..], b"[app.a]\n'\xfc' = 1", b"port 1\nrequirepass \xfc"] {
            assert!(decode(bytes).is_err_and(|why| why.starts_with("line 2: ")), "{bytes:?}");
        }
    }

    #[test]
    fn names_in_comments_and_strings_are_not_settings() {
        let lines = Lines::new("# port = 1\nargs = '''\nport = 2\n'''\n\"Port\" = 3\n[server]\nport = 4\n");
        assert_eq!([lines.of(["port"]), lines.of(["server"]), lines.of(["data"])], [Some(5), Some(6), None]);
        assert_eq!(Lines::new("port 1\n# port 2\n  PORT 3\nhz 10\n").of(["port"]), Some(3));
    }
}
