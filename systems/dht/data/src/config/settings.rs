//! The values that CONFIG SET, a reload and a shard's stored settings can change while the service runs.

use crate::config::Limits;
use crate::config::encoding_parameters::EncodingParameters;
use crate::config::harmless_settings::HarmlessSettings;
use crate::config::keyspace_events::KeyspaceEvents;
use crate::config::message_window::MessageWindow;
use crate::config::replica_of::ReplicaOf;
use core::time::Duration;

/// The part of a node's configuration that can change while the service runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The limits on clients, requests and memory. [`Limits::reload`] names those that keep their values from start-up.
    pub limits: Limits,
    /// The limits on Lua scripts and functions.
    pub scripts: ScriptLimits,
    /// The settings for users and logins.
    pub logins: LoginSettings,
    /// The settings for following a Redis or Valkey server. By default, the node follows none.
    pub replica_of: ReplicaOf,
    /// The events that are published as keyspace notifications (`notify-keyspace-events`). The default is none.
    pub keyspace_events: KeyspaceEvents,
    /// The maximum number of keys that the node tracks for client-side caches (`tracking-table-max-keys`). The limit is divided equally
    /// among the cores. A core that tracks more keys than its share invalidates some of them. Zero means no limit. The default is
    /// 1,000,000.
    pub tracked_keys_max: usize,
    /// The window of new streams (`stream-idmp-duration` and `stream-idmp-maxsize`).
    pub message_window: MessageWindow,
    /// Whether the dumps of a server in Redis's place are compressed (`rdbcompression`). The default is true.
    pub compresses_dumps: bool,
    /// The value of `appendfsync` that a client has set. It is only reported, and promises no more than the durability provides.
    pub appendfsync: Option<String>,
    /// The parameters with which Redis chooses the encoding of a value.
    pub encoding: EncodingParameters,
    /// The settings of Redis that are only reported.
    pub harmless: HarmlessSettings,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            scripts: ScriptLimits::default(),
            logins: LoginSettings::default(),
            replica_of: ReplicaOf::default(),
            keyspace_events: KeyspaceEvents::default(),
            tracked_keys_max: 1_000_000,
            message_window: MessageWindow::STANDARD,
            compresses_dumps: true,
            appendfsync: None,
            encoding: EncodingParameters::default(),
            harmless: HarmlessSettings::default(),
        }
    }
}

/// The limits on Lua scripts and functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    /// Once a script has run for this long, other clients get the error BUSY instead of waiting for it (`busy-reply-threshold`). With
    /// zero, they always wait. The default is 5 seconds.
    pub busy_after: Duration,
    /// A script that has run for this long is ended with an error, and its changes are rolled back (`script-time-limit`). The default is
    /// 5 minutes.
    pub time_max: Duration,
    /// The memory limit of one Lua interpreter, in bytes (`script-memory-limit`). A script that needs more fails with an error. The default
    /// is 1 GiB.
    pub memory_max: usize,
}

impl ScriptLimits {
    /// The largest value of `script-time-limit`, in milliseconds.
    pub const TIME_MS_MAX: u64 = i32::MAX as u64;
    /// The smallest value of `script-memory-limit`, in bytes. Lua's own libraries already use part of this memory.
    pub const MEMORY_MIN: usize = 1 << 20;
}

impl Default for ScriptLimits {
    fn default() -> Self {
        Self { busy_after: Duration::from_secs(5), time_max: Duration::from_secs(300), memory_max: 1 << 30 }
    }
}

/// The settings for users and logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginSettings {
    /// Whether new ACL users and new ACL selectors may use all channels (`acl-pubsub-default`). The default is false.
    pub grants_all_channels: bool,
    /// The maximum number of entries in the ACL LOG (`acllog-max-len`). The default is 128.
    pub log_max: u32,
    /// How many failed logins per minute one address may make as one user (`max-failed-logins`). At the limit, that address cannot log in
    /// as that user for the rest of the minute. Zero means no limit. The default is 200.
    pub failures_max: u32,
}

impl LoginSettings {
    /// The largest value of `acllog-max-len`. An entry usually takes less than 1 KiB.
    pub const LOG_MAX: u32 = 4096;
}

impl Default for LoginSettings {
    fn default() -> Self {
        Self { grants_all_channels: false, log_max: 128, failures_max: 200 }
    }
}
