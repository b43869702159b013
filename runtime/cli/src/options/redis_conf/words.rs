//! Splits one setting into words.

use super::plain_name;
use wire::Outcome;
use wire::resp::{Limits, Reader};

/// Whether `word` is a valid setting name. Dots are allowed, because the settings of Redis modules contain them.
pub(super) fn is_name(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Splits a line into a name and its arguments, by Redis's rules of quoting.
pub(super) fn split(line: &str) -> Result<(String, Vec<String>), String> {
    let line = format!("{line}\r\n");
    let Outcome::Done { value: words, .. } = Reader::new(Limits::default()).next(line.as_bytes()) else {
        return Err("the quotes are unbalanced".to_owned());
    };
    let mut words = words.arguments(0).map(|word| String::from_utf8_lossy(word).into_owned());
    let name = words.next().filter(|name| is_name(name)).ok_or("expected a name, a space and a value")?;
    Ok((plain_name(&name), words.collect()))
}
