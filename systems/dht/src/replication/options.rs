//! Compares this node's options with those of the other nodes. Some options should be the same everywhere, because any node may become the
//! leader.

use super::Replica;
use crate::replication::protocol::Status;
use core::time::Duration;
use dht_data::config::Config;
use dht_data::config::settings::Settings;
use dht_data::config::stored_settings::StoredSettings;

impl Replica {
    /// Records this node's options, which may have changed. `is_open` is true if the configuration requires no password. The
    /// `stored` settings are not compared, because they differ between nodes only while a change is being replicated.
    pub(crate) fn set_options(
        &mut self,
        config: &Config,
        settings: &Settings,
        stored: Option<&StoredSettings>,
        is_open: bool,
    ) {
        let options = [
            ("election-timeout", format!("{:?}", self.config.election_timeout)),
            ("sentinel-name", self.config.sentinel_name.to_string()),
            ("job-queues", self.config.job_queues.join(",")),
            ("maxmemory", config.limits.memory_max.to_string()),
            ("maxmemory-policy", settings.policy(config.limits.policy).name().to_owned()),
            ("max-value", config.limits.value_max.to_string()),
            ("databases", config.limits.databases.to_string()),
            ("notify-keyspace-events", settings.keyspace_events.to_string()),
            ("authentication", if is_open { "off" } else { "on" }.to_owned()),
        ];
        self.options = options.map(|(name, value)| (name.to_owned(), value)).into();
        self.effective_options.clone_from(&self.options);
        self.options.retain(|(name, _)| !stored.is_some_and(|stored| stored.contains(name)));
        self.has_stored_settings = stored.is_some();
    }

    /// Returns whether a member supported stored settings when it was last reachable, or `None` if it has never been reachable.
    pub(super) fn stores_settings(&self, node: u16) -> Option<bool> {
        if node == self.me() {
            return Some(true);
        }
        let current = self.links.status_of(node).map(Status::stores_settings);
        current.or_else(|| self.published.member(node)?.stores_settings)
    }

    /// Returns a feature that this shard uses, and that the sender of `status` lacks. Such a node must not become a member.
    pub(super) fn missing_feature(&self, status: &Status) -> Option<&'static str> {
        if status.shard_name().is_none() && self.stored_map().is_some() {
            Some("shards")
        } else {
            (self.has_stored_settings && !status.stores_settings()).then_some("stored settings")
        }
    }

    /// Describes each option that another node has set differently.
    pub(super) fn different_options(&self, status: &Status) -> Vec<String> {
        let describe = |(name, ours): &(String, String)| {
            let (_, theirs) =
                status.options.iter().find(|(other, theirs)| other == name && theirs != ours)?;
            Some(format!("{name} is {theirs:?} instead of {ours:?}"))
        };
        self.options.iter().filter_map(describe).collect()
    }

    /// Records the election timeout of a node of this cluster, and warns if its options differ.
    pub(super) fn compare_options(&mut self, status: &Status) {
        if let Some(member) = status.member_list.member_with_disk(status.disk) {
            self.election_timeouts.insert(member.node, Duration::from_micros(status.election_timeout_us));
        }
        let differences = self.different_options(status);
        if !differences.is_empty() {
            self.warn_once(format!(
                "the node at {} has other options than this node: {}",
                status.endpoint,
                differences.join(", ")
            ));
        }
    }

    /// Returns the length of the leader's lease. The lease relies on each follower refusing to vote for about one election timeout after a
    /// message from the leader. A follower with a shorter timeout refuses for a shorter time, so the lease is scaled to the shortest
    /// timeout of any member.
    pub(super) fn lease_length(&self) -> Duration {
        let ours = self.config.election_timeout;
        let timeouts =
            self.member_list().members.iter().filter_map(|member| self.election_timeouts.get(&member.node));
        let shortest = timeouts.copied().fold(ours, Duration::min);
        self.group.lease().mul_f64(shortest.div_duration_f64(ours))
    }
}
