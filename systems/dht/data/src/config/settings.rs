//! The settings that are not part of [`Config`](super::Config) and [`Limits`](super::Limits). Those two structs are in the released API,
//! where a new field would be a breaking change.

use crate::config::eviction_policy::{EvictionPolicy, PolicyChoice};
use crate::config::harmless_settings::HarmlessSettings;
use crate::config::keyspace_events::KeyspaceEvents;
use crate::config::message_window::MessageWindow;
use crate::config::replica_of::ReplicaOf;
use core::time::Duration;

/// Further settings, which CONFIG SET and a reload can change while the service runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// The addresses that `CONFIG GET bind` lists after the address of the RESP port.
    #[doc(hidden)]
    pub other_addresses: Vec<std::net::IpAddr>,
    /// Once a script has run for this long, other clients get the error BUSY instead of waiting for it (`busy-reply-threshold`). With
    /// zero, they always wait. The default is 5 seconds.
    pub script_busy_after: Duration,
    /// A script that has run for this long is ended with an error, and its changes are rolled back (`script-time-limit`). The default is
    /// 5 minutes.
    pub script_time_max: Duration,
    /// The memory limit of one Lua interpreter, in bytes (`script-memory-limit`). A script that needs more fails with an error. The default
    /// is 1 GiB.
    pub script_memory_max: usize,
    /// The events that are published as keyspace notifications (`notify-keyspace-events`). The default is none.
    pub keyspace_events: KeyspaceEvents,
    /// The maximum number of keys that the node tracks for client-side caches (`tracking-table-max-keys`). The limit is divided equally
    /// among the cores. A core that tracks more keys than its share invalidates some of them. Zero means no limit. The default is
    /// 1,000,000.
    pub tracked_keys_max: usize,
    /// Whether new ACL users and new ACL selectors may use all channels (`acl-pubsub-default`). The default is false.
    pub grants_all_channels: bool,
    /// The maximum number of entries in the ACL LOG (`acllog-max-len`). The default is 128.
    pub acl_log_max: u32,
    /// How many failed logins per minute one address may make as one user (`max-failed-logins`). At the limit, that address cannot log in
    /// as that user for the rest of the minute. Zero means no limit. The default is 200.
    pub failed_logins_max: u32,
    /// The settings for following a Redis or Valkey server. By default, the node follows none.
    pub replica_of: ReplicaOf,
    /// Turns [`EvictionPolicy::AllKeysLru`] into `allkeys-lrfu`, which keeps a key longer if it has been used repeatedly. Other policies
    /// ignore this field. The default is false.
    pub weighs_accesses: bool,
    /// The window of new streams (`stream-idmp-duration` and `stream-idmp-maxsize`).
    #[doc(hidden)]
    pub message_window: MessageWindow,
    /// Turns `Durability::Batch` into `--durability write`: a reply waits until its changes are in the page cache. Other durabilities ignore
    /// this field. It cannot be cleared while the service runs.
    #[doc(hidden)]
    pub writes_before_reply: bool,
    /// Whether the dumps of a server in Redis's place are compressed (`rdbcompression`). The default is true.
    #[doc(hidden)]
    pub compresses_dumps: bool,
    /// The settings of Redis that are only reported.
    #[doc(hidden)]
    pub harmless: HarmlessSettings,
}

impl Settings {
    /// The largest value of `acllog-max-len`. An entry usually takes less than 1 KiB.
    pub const ACL_LOG_MAX: u32 = 4096;
    /// The largest value of `script-time-limit`, in milliseconds.
    pub const SCRIPT_TIME_MS_MAX: u64 = i32::MAX as u64;
    /// The smallest value of `script-memory-limit`, in bytes. Lua's own libraries already use part of this memory.
    pub const SCRIPT_MEMORY_MIN: usize = 1 << 20;

    #[doc(hidden)]
    pub fn policy(&self, base: EvictionPolicy) -> PolicyChoice {
        PolicyChoice { base, weighs_accesses: self.weighs_accesses }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            other_addresses: Vec::new(),
            script_busy_after: Duration::from_secs(5),
            script_time_max: Duration::from_secs(300),
            script_memory_max: 1 << 30,
            keyspace_events: KeyspaceEvents::default(),
            tracked_keys_max: 1_000_000,
            grants_all_channels: false,
            acl_log_max: 128,
            failed_logins_max: 200,
            replica_of: ReplicaOf::default(),
            weighs_accesses: false,
            message_window: MessageWindow::STANDARD,
            writes_before_reply: false,
            compresses_dumps: true,
            harmless: HarmlessSettings::default(),
        }
    }
}
