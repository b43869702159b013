//! Compares this node's options with those of the other nodes. Some options should be the same everywhere, because any node may become the
//! leader.

use super::{Reporter, Status};
use crate::config::replication::Replication;
use dht_data::config::settings::Settings;
use dht_data::config::stored_settings::StoredSettings;

#[derive(Debug, Default)]
pub(super) struct Options {
    /// The names and values of the options that should be the same on all nodes. Stored settings are left out, because they differ between
    /// nodes only while a change is being replicated.
    compared: Vec<(String, String)>,
}

impl Options {
    /// Lists the options that are in effect, including those that the shard has stored as settings.
    pub(super) fn effective(
        replication: &Replication,
        settings: &Settings,
        is_open: bool,
    ) -> Vec<(String, String)> {
        let options = [
            ("election-timeout", format!("{:?}", replication.election_timeout)),
            ("sentinel-name", replication.sentinel_name.to_string()),
            ("job-queues", replication.job_queues.join(",")),
            ("maxmemory", settings.limits.memory_max.to_string()),
            ("maxmemory-policy", settings.limits.policy.name().to_owned()),
            ("max-value", settings.limits.value_max.to_string()),
            ("databases", settings.limits.databases.to_string()),
            ("notify-keyspace-events", settings.keyspace_events.to_string()),
            ("authentication", if is_open { "off" } else { "on" }.to_owned()),
        ];
        options.map(|(name, value)| (name.to_owned(), value)).into()
    }

    pub(super) fn new(mut effective: Vec<(String, String)>, stored: Option<&StoredSettings>) -> Self {
        effective.retain(|(name, _)| !stored.is_some_and(|stored| stored.contains(name)));
        Self { compared: effective }
    }

    pub(super) fn compared(&self) -> impl Iterator<Item = (String, String)> {
        self.compared.iter().cloned()
    }

    /// Describes each option that another node has set differently.
    pub(super) fn differences(&self, status: &Status) -> Vec<String> {
        let describe = |(name, ours): &(String, String)| {
            let (_, theirs) =
                status.options.iter().find(|(other, theirs)| other == name && theirs != ours)?;
            Some(format!("{name} is {theirs:?} instead of {ours:?}"))
        };
        self.compared.iter().filter_map(describe).collect()
    }

    /// Warns if the options of a node of this cluster differ.
    pub(super) fn compare(&self, status: &Status, reporter: &mut Reporter) {
        let differences = self.differences(status);
        if !differences.is_empty() {
            reporter.warn_once(format!(
                "the node at {} has other options than this node: {}",
                status.endpoint,
                differences.join(", ")
            ));
        }
    }
}
