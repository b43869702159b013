//! The values of the [settings of Redis that have no effect](wire::redis_settings::HARMLESS). Applications and tools set them, read them
//! back and restore them, so they are validated and reported as in Redis.

use std::collections::BTreeMap;
use wire::redis_settings::{HARMLESS, Syntax, find_harmless};

/// The maximum length of a value, in bytes.
const VALUE_MAX: usize = 1024;

/// The values that have been set, by their index in [`HARMLESS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HarmlessSettings(BTreeMap<usize, String>);

impl HarmlessSettings {
    /// Records a setting of the configuration, which may be invalid because it is ignored anyway. Such a value is not recorded.
    pub fn configure(&mut self, name: &str, value: &str) {
        if let Some(index) = find_harmless(name)
            && let Ok(value) = parse(HARMLESS[index].1, value.as_bytes())
        {
            self.set(index, value);
        }
    }

    pub(super) fn set(&mut self, index: usize, value: String) {
        self.0.insert(index, value);
    }

    /// Returns the value or the default of a setting, whose name may be an old one.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.value_at(find_harmless(name)?)
    }

    /// Returns the value of one of the [`REPLICATION`](wire::redis_settings::REPLICATION) settings.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|value| value.parse().ok()).expect("the setting is a number with a default")
    }

    /// Returns the settings that have a value or a default, under their current names.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        HARMLESS.iter().enumerate().filter_map(|(index, (name, ..))| Some((*name, self.value_at(index)?)))
    }

    fn value_at(&self, index: usize) -> Option<&str> {
        self.0.get(&index).map(String::as_str).or(HARMLESS[index].2)
    }
}

/// Returns a value in the form that CONFIG GET reports, or the reason for which Redis refuses it.
pub(super) fn parse(syntax: Syntax, value: &[u8]) -> Result<String, String> {
    if value.len() > VALUE_MAX {
        return Err("argument is too long".into());
    }
    let text = String::from_utf8_lossy(value);
    let word = text.to_ascii_lowercase();
    let within = |number: i64, min, max| match (min..=max).contains(&number) {
        true => Ok(number.to_string()),
        false => Err(format!("argument must be between {min} and {max} inclusive")),
    };
    match syntax {
        Syntax::YesOrNo if matches!(&*word, "yes" | "no") => Ok(word),
        Syntax::YesOrNo => Err("argument must be 'yes' or 'no'".into()),
        Syntax::Integer(min, max) => {
            within(wire::resp::integer(value).ok_or("argument couldn't be parsed into an integer")?, min, max)
        }
        Syntax::Memory(min) => {
            let bytes = wire::parse_bytes(&text).ok_or("argument must be a memory value")?;
            within(bytes.try_into().unwrap_or(-1), min, i64::MAX)
        }
        Syntax::OneOf(words) if words.split(", ").any(|known| known == word) => Ok(word),
        Syntax::OneOf(words) => Err(format!("argument(s) must be one of the following: {words}")),
        Syntax::Text => Ok(text.into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_indexes_fit_in_a_change() {
        assert!(HARMLESS.len() <= usize::from(u8::MAX));
        for (index, (name, syntax, default)) in HARMLESS.iter().enumerate() {
            assert_eq!(find_harmless(name), Some(index));
            default.inspect(|value| assert_eq!(parse(*syntax, value.as_bytes()).as_deref(), Ok(*value)));
        }
    }
}
