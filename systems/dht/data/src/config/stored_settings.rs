//! The settings that a replicated shard stores with its data. They override the configuration of every member.
//!
//! A setting is stored as the name and the text that CONFIG SET accepts, so the storage format does not change when a release adds a
//! setting. A node keeps a setting that it does not know, but does not apply it.

use crate::config::Limits;
use crate::config::encoding_parameters;
use crate::config::parameters::{self, ConfigChange};
use rkyv::{Archive, Deserialize, Serialize};
use wire::redis_settings::{HARMLESS, find_harmless};

/// The parameters that a shard stores, apart from the encoding parameters and the harmless ones. The settings for logging in to a Redis
/// primary stay with the node, because the password must not be written to disk, and because TLS depends on the node's certificates.
const STORED: &[&str] = &[
    "acl-pubsub-default",
    "acllog-max-len",
    "busy-reply-threshold",
    "client-output-buffer-limit",
    "latency-monitor-threshold",
    "max-failed-logins",
    "maxclients",
    "maxmemory",
    "maxmemory-clients",
    "maxmemory-policy",
    "notify-keyspace-events",
    "rdbcompression",
    "script-memory-limit",
    "script-time-limit",
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "stream-idmp-duration",
    "stream-idmp-maxsize",
    "timeout",
    "tracking-table-max-keys",
];

/// The maximum length of a stored value, in bytes. Only a value with needless repetitions or padding can be longer.
pub const VALUE_MAX: usize = 1024;

/// Returns the name under which a shard stores a parameter, or `None` if it does not store the parameter. Aliases share one name.
pub fn stored_name(word: &[u8]) -> Option<&'static str> {
    let word = if word.eq_ignore_ascii_case(b"lua-time-limit") { b"busy-reply-threshold" } else { word };
    let known = STORED.iter().copied().find(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    let harmless = || Some(HARMLESS[find_harmless(str::from_utf8(word).ok()?)?].0);
    known
        .or_else(|| encoding_parameters::main_name(word))
        .or_else(harmless)
        .filter(|name| *name != parameters::REWRITE_PERCENTAGE)
}

/// Pairs of a name and a value, sorted by name. The rkyv layout is part of the storage format.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSettings(Vec<(String, String)>);

impl StoredSettings {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub fn contains(&self, wanted: &str) -> bool {
        self.iter().any(|(name, _)| name == wanted)
    }

    pub(crate) fn set(&mut self, name: String, value: String) {
        self.remove(&name);
        self.0.push((name, value));
        self.0.sort();
    }

    /// Returns whether the setting was stored.
    pub(crate) fn remove(&mut self, wanted: &str) -> bool {
        self.0.extract_if(.., |(name, _)| name == wanted).count() > 0
    }

    pub fn changes(&self) -> impl Iterator<Item = ConfigChange> {
        self.iter().filter_map(|(name, value)| {
            parameters::parse_one(name, value.as_bytes(), "", &Limits::default()).ok().flatten()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Durability;
    use crate::config::network::Network;
    use crate::config::settings::Settings;

    #[test]
    fn every_changeable_parameter_is_stored_or_stays_with_the_node() {
        let (settings, network) = (Settings::default(), Network::default());
        for (name, value) in parameters::all(&settings, Durability::Memory, &network, "") {
            let words = [name.as_bytes(), value.as_bytes()];
            let changes = parameters::parse_changes(&words, &settings, Durability::Memory, &network);
            let mut expected = changes.unwrap_or_default();
            expected.retain(|change| !change.stays_with_node());
            let mut stored = StoredSettings::default();
            if let Some(name) = stored_name(name.to_uppercase().as_bytes()) {
                stored.set(name.to_owned(), value);
            }
            assert_eq!(stored.changes().collect::<Vec<_>>(), expected, "{name}");
        }
    }
}
