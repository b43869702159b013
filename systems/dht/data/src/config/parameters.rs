//! Parameters of CONFIG GET and CONFIG SET.
//!
//! CONFIG GET reports the values in effect. CONFIG SET changes the limits in [`ConfigChange`], and records the
//! [harmless settings](super::harmless_settings). Other parameters cannot change. Setting one of those to its current value still succeeds,
//! unless it is listed in `IMMUTABLE`, because applications often set a parameter at start-up as a precaution.

use crate::config::encoding_parameters::{self, Syntax};
use crate::config::eviction_policy::EvictionPolicy;
use crate::config::harmless_settings;
use crate::config::keyspace_events::KeyspaceEvents;
use crate::config::memory_amount::MemoryShare;
use crate::config::message_window::MessageWindow;
use crate::config::network::Network;
use crate::config::output_limits::OutputLimits;
use crate::config::settings::{LoginSettings, ScriptLimits, Settings};
use crate::config::{Durability, Limits};
use crate::protocol::errors::{Error, Result};
use core::time::Duration;
use rkyv::{Archive, Deserialize, Serialize};
use wire::parse_bytes;
use wire::redis_settings::{self, HARMLESS, find_harmless};

/// This setting is stored with the harmless ones, but it decides when the append-only files are rewritten. A change can also
/// [announce a backup](ConfigChange::announces_backup) of one node.
pub const REWRITE_PERCENTAGE: &str = "auto-aof-rewrite-percentage";
/// The other setting that decides when the append-only files are rewritten.
pub const REWRITE_MIN_SIZE: &str = "auto-aof-rewrite-min-size";

/// A value that CONFIG SET changes on every core. A replicated node keeps the changes that [stay with it](Self::stays_with_node) across
/// a restart in place, which may start a newer release, so the order of the variants must not change.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    ClientsMax(u32),
    MemoryMax(u64),
    Policy(EvictionPolicy),
    Output(OutputLimits),
    ClientsMemory(MemoryShare),
    IdleMaxS(u32),
    SlowUs(i64),
    SlowMax(u32),
    LatencyMs(u64),
    ScriptBusyMs(u64),
    ScriptTimeMaxMs(u64),
    ScriptMemoryMax(u64),
    KeyspaceEvents(KeyspaceEvents),
    TrackedKeysMax(u64),
    GrantsAllChannels(bool),
    AclLogMax(u32),
    FailedLoginsMax(u32),
    PrimaryUser(String),
    PrimaryPassword(Vec<u8>),
    PrimaryTls(bool),
    Encoding {
        index: u8,
        value: i64,
    },
    MessageDurationS(u32),
    MessagesMax(u32),
    /// Raises [`Durability::Batch`] to [`Durability::Write`].
    WriteBeforeReply,
    Harmless {
        index: u8,
        value: String,
    },
    CompressesDumps(bool),
    AppendFsync(String),
}

impl ConfigChange {
    /// Whether the change applies to only one node even in a replicated shard.
    pub fn stays_with_node(&self) -> bool {
        matches!(
            self,
            Self::PrimaryUser(_) | Self::PrimaryPassword(_) | Self::PrimaryTls(_) | Self::AppendFsync(_)
        ) || self.rewrite_percentage().is_some()
    }

    /// Whether the change turns automatic rewrites off, which Redis's manual tells a backup job to do before it copies the append-only files.
    pub fn announces_backup(&self) -> bool {
        self.rewrite_percentage() == Some("0")
    }

    fn rewrite_percentage(&self) -> Option<&str> {
        let Self::Harmless { index, value } = self else { return None };
        (HARMLESS[usize::from(*index)].0 == REWRITE_PERCENTAGE).then_some(value)
    }

    pub fn has_same_parameter(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Encoding { index, .. }, Self::Encoding { index: other, .. })
            | (Self::Harmless { index, .. }, Self::Harmless { index: other, .. }) => index == other,
            _ => core::mem::discriminant(self) == core::mem::discriminant(other),
        }
    }

    pub(crate) fn apply(self, settings: &mut Settings) {
        let limits = &mut settings.limits;
        match self {
            Self::ClientsMax(value) => limits.clients_max = value,
            Self::MemoryMax(value) => limits.memory_max = value,
            Self::Policy(value) => limits.policy = value,
            Self::Output(value) => limits.output = value,
            Self::ClientsMemory(value) => limits.clients_memory = value,
            Self::IdleMaxS(value) => limits.idle_max_s = value,
            Self::SlowUs(value) => limits.slow_us = value,
            Self::SlowMax(value) => limits.slow_max = value,
            Self::LatencyMs(value) => limits.latency_ms = value,
            Self::ScriptBusyMs(value) => settings.scripts.busy_after = Duration::from_millis(value),
            Self::ScriptTimeMaxMs(value) => settings.scripts.time_max = Duration::from_millis(value),
            Self::ScriptMemoryMax(value) => settings.scripts.memory_max = value as usize,
            Self::KeyspaceEvents(value) => settings.keyspace_events = value,
            Self::TrackedKeysMax(value) => settings.tracked_keys_max = value as usize,
            Self::GrantsAllChannels(value) => settings.logins.grants_all_channels = value,
            Self::AclLogMax(value) => settings.logins.log_max = value,
            Self::FailedLoginsMax(value) => settings.logins.failures_max = value,
            Self::PrimaryUser(value) => settings.replica_of.user = value,
            Self::PrimaryPassword(value) => settings.replica_of.password = value,
            Self::PrimaryTls(value) => settings.replica_of.uses_tls = value,
            Self::Encoding { index, value } => settings.encoding.set(index, value),
            Self::MessageDurationS(value) => settings.message_window.duration_s = value,
            Self::MessagesMax(value) => settings.message_window.size_max = value,
            Self::CompressesDumps(value) => settings.compresses_dumps = value,
            Self::AppendFsync(value) => settings.appendfsync = Some(value),
            // The durability is not a setting, because a reload must not weaken it. `NodeSettings::apply` raises it.
            Self::WriteBeforeReply => {}
            Self::Harmless { index, value } => settings.harmless.set(index.into(), value),
        }
    }
}

impl Settings {
    /// Returns these settings after the changes.
    #[must_use]
    pub fn with(mut self, changes: impl IntoIterator<Item = ConfigChange>) -> Self {
        changes.into_iter().for_each(|change| change.apply(&mut self));
        self
    }
}

/// Parameters of Redis whose values are fixed in this server.
const FIXED: &[(&str, &str)] = &[
    ("min-replicas-to-write", "0"),
    // Only a server in Redis's place has intervals, and it reports them itself.
    ("save", ""),
    ("stop-writes-on-bgsave-error", "no"),
];

/// Parameters that CONFIG SET refuses with any value. Some of them are not reported by CONFIG GET either.
const IMMUTABLE: &[&str] =
    &["aclfile", "cluster-enabled", "databases", "dir", "protected-mode", "unixsocket"];

/// Returns all parameters with the values in effect, except the harmless ones. `unix_socket` is the socket's path, or empty.
pub fn all(
    settings: &Settings,
    durability: Durability,
    network: &Network,
    unix_socket: &str,
) -> Vec<(&'static str, String)> {
    let Settings { limits, encoding, .. } = settings;
    let tls = &network.tls;
    let yes_or_no = |is_set: bool| if is_set { "yes" } else { "no" }.to_owned();
    let tcp = network.resp.filter(|at| at.port() != 0);
    let with_others = |main| network.other_addresses.iter().fold(main, |list, ip| format!("{list} {ip}"));
    let appendfsync = if durability == Durability::Sync { "always" } else { "everysec" };
    let mut all = vec![
        (
            "acl-pubsub-default",
            if settings.logins.grants_all_channels { "allchannels" } else { "resetchannels" }.into(),
        ),
        ("acllog-max-len", settings.logins.log_max.to_string()),
        ("appendfsync", settings.appendfsync.as_deref().unwrap_or(appendfsync).into()),
        ("appendonly", yes_or_no(durability.survives_kill())),
        ("bind", tcp.map_or_else(String::new, |at| with_others(at.ip().to_string()))),
        ("busy-reply-threshold", settings.scripts.busy_after.as_millis().to_string()),
        ("client-output-buffer-limit", limits.output.to_string()),
        ("cluster-enabled", yes_or_no(limits.cluster_enabled)),
        ("databases", limits.databases.to_string()),
        ("latency-monitor-threshold", limits.latency_ms.to_string()),
        ("lua-time-limit", settings.scripts.busy_after.as_millis().to_string()),
        ("masteruser", settings.replica_of.user.clone()),
        ("max-failed-logins", settings.logins.failures_max.to_string()),
        ("maxclients", limits.clients_max.to_string()),
        ("maxmemory", limits.memory_max.to_string()),
        ("maxmemory-clients", limits.clients_memory.to_string()),
        ("maxmemory-policy", limits.policy.name().into()),
        ("notify-keyspace-events", settings.keyspace_events.to_string()),
        ("port", network.plain_port().to_string()),
        ("proto-max-bulk-len", limits.value_max.to_string()),
        ("rdbcompression", yes_or_no(settings.compresses_dumps)),
        ("script-memory-limit", settings.scripts.memory_max.to_string()),
        ("script-time-limit", settings.scripts.time_max.as_millis().to_string()),
        ("slowlog-log-slower-than", limits.slow_us.to_string()),
        ("slowlog-max-len", limits.slow_max.to_string()),
        ("stream-idmp-duration", settings.message_window.duration_s.to_string()),
        ("stream-idmp-maxsize", settings.message_window.size_max.to_string()),
        ("timeout", limits.idle_max_s.to_string()),
        ("tls-port", tls.port.unwrap_or(0).to_string()),
        ("tls-replication", yes_or_no(settings.replica_of.uses_tls)),
        ("tracking-table-max-keys", settings.tracked_keys_max.to_string()),
        ("unixsocket", unix_socket.to_owned()),
    ];
    all.extend_from_slice(&tls.parameters);
    all.extend(encoding.all());
    all.extend(FIXED.iter().map(|(name, value)| (*name, (*value).to_owned())));
    all
}

/// Returns the value of `requirepass` among the arguments of CONFIG SET. That parameter changes the password of the default user, so it is
/// not a [`ConfigChange`].
pub fn new_password<'r>(words: &[&'r [u8]]) -> Option<&'r [u8]> {
    words
        .as_chunks()
        .0
        .iter()
        .find_map(|[name, value]| name.eq_ignore_ascii_case(b"requirepass").then_some(*value))
}

/// Parses the arguments of `CONFIG SET name value …`. Any error rejects the whole command.
pub fn parse_changes(
    words: &[&[u8]],
    settings: &Settings,
    durability: Durability,
    network: &Network,
) -> Result<Vec<ConfigChange>> {
    let mut known = all(settings, durability, network, "");
    // The password parameters are missing from `all`, because CONFIG GET does not report them.
    known.extend(["requirepass", "masterauth"].map(|name| (name, String::new())));
    let current_value =
        |name: &str| known.iter().find(|(known, _)| *known == name).map(|(_, value)| &**value);
    let mut seen: Vec<String> = Vec::new();
    for word in words.iter().step_by(2) {
        // An error about a parameter's name quotes the name as the client wrote it. An error about a value quotes the name in lower case.
        let shown = String::from_utf8_lossy(&word[..word.len().min(NAME_MAX)]);
        let name = shown.to_ascii_lowercase();
        let is_known = current_value(&name).is_some() || find_harmless(&name).is_some();
        if IMMUTABLE.contains(&&*name) || (!is_known && redis_settings::is_listed(&name)) {
            return Err(failed(&shown, "can't set immutable config"));
        }
        if !is_known {
            let text = format!("ERR Unknown option or number of arguments for CONFIG SET - '{shown}'");
            return Err(text.into());
        }
        if seen.contains(&name) {
            return Err(failed(&shown, "duplicate parameter"));
        }
        seen.push(name);
    }
    let mut changes = Vec::new();
    for (name, value) in seen.into_iter().zip(words.iter().skip(1).step_by(2)) {
        let current = current_value(&name).unwrap_or_default();
        changes.extend(match &*name {
            "appendonly" | "appendfsync" => parse_durability(&name, value, current, durability)?,
            _ => parse_one(&name, value, current, &settings.limits)?,
        });
    }
    Ok(changes)
}

/// Parses the new value of `appendonly` or `appendfsync`. Neither lowers the durability, because other clients rely on it.
fn parse_durability(
    name: &str,
    value: &[u8],
    current: &str,
    durability: Durability,
) -> Result<Option<ConfigChange>> {
    let word = String::from_utf8_lossy(value).to_ascii_lowercase();
    let why = match (name, &*word, durability) {
        _ if word == current => return Ok(None),
        ("appendonly", "yes", Durability::Batch) => return Ok(Some(ConfigChange::WriteBeforeReply)),
        ("appendonly", "yes", _) => "the server has no log: start it with --durability write or sync",
        ("appendonly", "no", _) => {
            "the log cannot be turned off: for a cache, start the server with --durability memory"
        }
        ("appendonly", ..) => "argument must be 'yes' or 'no'",
        // A server that syncs more often also keeps the promise of a weaker value.
        (_, "everysec" | "no", _) | (_, "always", Durability::Sync) => {
            return Ok(Some(ConfigChange::AppendFsync(word)));
        }
        (_, "always", _) => "the server does not sync each write: start it with --durability sync",
        _ => "argument(s) must be one of the following: everysec, always, no",
    };
    Err(failed(name, why))
}

/// Returns the names, in lower case, of the parameters without an effect among the arguments of CONFIG SET.
pub fn without_effect(words: &[&[u8]]) -> impl Iterator<Item = String> {
    let names = words.iter().step_by(2).map(|name| String::from_utf8_lossy(name).to_ascii_lowercase());
    names
        .filter(|name| name != REWRITE_PERCENTAGE && name != REWRITE_MIN_SIZE)
        .filter(|name| !redis_settings::is_for_replicas(name))
        .filter(|name| find_harmless(name).is_some() || encoding_parameters::has_no_effect(name))
}

/// The maximum length of a core's SLOWLOG. An entry usually takes a few hundred bytes, and at most a few thousand.
const SLOW_MAX: u32 = 65_536;

/// The maximum length of `masteruser` and `masterauth`, in bytes. Redis rejects longer arguments from a client that has not logged in.
const CREDENTIAL_MAX: usize = 16 * 1024;

/// Parameter names are truncated to this many bytes.
const NAME_MAX: usize = 128;

/// Parses the new value of one parameter. Returns `None` if the parameter cannot change but `value` is already in effect.
pub(super) fn parse_one(
    name: &str,
    value: &[u8],
    current: &str,
    limits: &Limits,
) -> Result<Option<ConfigChange>> {
    let text = String::from_utf8_lossy(value);
    let not_memory = || failed(name, "argument must be a memory value");
    let is_yes = || match &*text.to_ascii_lowercase() {
        word @ ("yes" | "no") => Ok(word == "yes"),
        _ => Err(failed(name, "argument must be 'yes' or 'no'")),
    };
    if let Some((index, syntax)) = encoding_parameters::find(name) {
        let value = match syntax {
            Syntax::Integer(range) => number(name, value, *range.start(), *range.end())?,
            Syntax::Memory => {
                parse_bytes(&text).and_then(|bytes| bytes.try_into().ok()).ok_or_else(not_memory)?
            }
        };
        return Ok(Some(ConfigChange::Encoding { index, value }));
    }
    if let Some(index) = find_harmless(name) {
        let value = harmless_settings::parse(HARMLESS[index].1, value).map_err(|why| failed(name, &why))?;
        return Ok(Some(ConfigChange::Harmless { index: index as u8, value }));
    }
    Ok(Some(match name {
        "requirepass" => return Ok(None),
        "masteruser" | "masterauth" if value.len() > CREDENTIAL_MAX => {
            return Err(failed(name, "argument is too long"));
        }
        "masteruser" => ConfigChange::PrimaryUser(text.into_owned()),
        "masterauth" => ConfigChange::PrimaryPassword(value.to_vec()),
        "tls-replication" => ConfigChange::PrimaryTls(is_yes()?),
        "rdbcompression" => ConfigChange::CompressesDumps(is_yes()?),
        "acl-pubsub-default" => match &*text.to_ascii_lowercase() {
            "allchannels" => ConfigChange::GrantsAllChannels(true),
            "resetchannels" => ConfigChange::GrantsAllChannels(false),
            _ => {
                return Err(failed(
                    name,
                    "argument(s) must be one of the following: allchannels, resetchannels",
                ));
            }
        },
        "acllog-max-len" => ConfigChange::AclLogMax(number(name, value, 0, LoginSettings::LOG_MAX)?),
        "max-failed-logins" => ConfigChange::FailedLoginsMax(number(name, value, 0, u32::MAX)?),
        "maxclients" => ConfigChange::ClientsMax(number(name, value, 1, u32::MAX)?),
        "timeout" => ConfigChange::IdleMaxS(number(name, value, 0, i32::MAX as u32)?),
        "slowlog-log-slower-than" => ConfigChange::SlowUs(number(name, value, -1, i64::MAX)?),
        "slowlog-max-len" => ConfigChange::SlowMax(number(name, value, 0, SLOW_MAX)?),
        "latency-monitor-threshold" => ConfigChange::LatencyMs(number(name, value, 0, i64::MAX as u64)?),
        "busy-reply-threshold" | "lua-time-limit" => {
            ConfigChange::ScriptBusyMs(number(name, value, 0, i64::MAX as u64)?)
        }
        "script-time-limit" => {
            ConfigChange::ScriptTimeMaxMs(number(name, value, 1, ScriptLimits::TIME_MS_MAX)?)
        }
        "script-memory-limit" => {
            let bytes = parse_bytes(&text).ok_or_else(not_memory)?;
            let min = ScriptLimits::MEMORY_MIN as u64;
            if !(min..=i64::MAX as u64).contains(&bytes) {
                return Err(out_of_range(name, min, i64::MAX as u64));
            }
            ConfigChange::ScriptMemoryMax(bytes)
        }
        "stream-idmp-duration" => {
            ConfigChange::MessageDurationS(number(name, value, 1, MessageWindow::MAX.duration_s)?)
        }
        "stream-idmp-maxsize" => {
            ConfigChange::MessagesMax(number(name, value, 1, MessageWindow::MAX.size_max)?)
        }
        "tracking-table-max-keys" => ConfigChange::TrackedKeysMax(number(name, value, 0, i64::MAX as u64)?),
        "notify-keyspace-events" => {
            ConfigChange::KeyspaceEvents(text.parse().map_err(|why| failed(name, why))?)
        }
        "maxmemory" => ConfigChange::MemoryMax(parse_bytes(&text).ok_or_else(not_memory)?),
        "maxmemory-clients" => {
            let not_share = || failed(name, "argument must be a memory or percent value");
            ConfigChange::ClientsMemory(MemoryShare::parse(&text).ok_or_else(not_share)?)
        }
        "client-output-buffer-limit" => {
            ConfigChange::Output(limits.output.changed(&text).map_err(|why| failed(name, why))?)
        }
        "maxmemory-policy" => ConfigChange::Policy(EvictionPolicy::named(&text).ok_or_else(unknown_policy)?),
        "proto-max-bulk-len" if parse_bytes(&text) == Some(limits.value_max as u64) => return Ok(None),
        _ if current.as_bytes().eq_ignore_ascii_case(value) => return Ok(None),
        _ => return Err(failed(name, "can't set immutable config")),
    }))
}

/// The text is that of Redis, so it does not list `allkeys-lrfu`.
fn unknown_policy() -> Error {
    failed(
        "maxmemory-policy",
        "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, volatile-ttl, \
         allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
    )
}

fn number<N>(name: &str, value: &[u8], min: N, max: N) -> Result<N>
where
    N: TryFrom<i64> + PartialOrd + core::fmt::Display + Copy,
{
    let Some(number) = wire::resp::integer(value) else {
        return Err(failed(name, "argument couldn't be parsed into an integer"));
    };
    match N::try_from(number) {
        Ok(number) if (min..=max).contains(&number) => Ok(number),
        _ => Err(out_of_range(name, min, max)),
    }
}

fn out_of_range<N: core::fmt::Display>(name: &str, min: N, max: N) -> Error {
    failed(name, &format!("argument must be between {min} and {max} inclusive"))
}

pub fn failed(name: &str, why: &str) -> Error {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_parameters_are_set_or_none_is() {
        #[track_caller]
        fn check(line: &str, expected: core::result::Result<Vec<ConfigChange>, &str>) {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let found = parse_changes(&words, &Settings::default(), Durability::Memory, &Network::default())
                .map_err(|error| error.text().to_owned());
            assert_eq!(found, expected.map_err(str::to_owned), "{line}");
        }
        #[track_caller]
        fn check_failure(line: &str, name: &str, why: &str) {
            let text = format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}");
            check(line, Err(&text));
        }
        let both = vec![ConfigChange::MemoryMax(1 << 20), ConfigChange::Policy(EvictionPolicy::AllKeysLru)];
        check("maxmemory 1mb MAXMEMORY-policy AllKeys-LRU", Ok(both));
        let output = OutputLimits::default().changed("normal 1mb 0 0").expect("the limits are valid");
        check(
            "client-output-buffer-limit normal\t1mb\t0\t0 maxmemory-clients 5%",
            Ok(vec![ConfigChange::Output(output), ConfigChange::ClientsMemory(MemoryShare::Percent(5))]),
        );
        let unknown = "ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'";
        check("timeout 0 nosuch 1", Err(unknown));
        check("maxclients 7", Ok(vec![ConfigChange::ClientsMax(7)]));
        check("save  appendonly NO", Ok(Vec::new()));
        check_failure("maxclients 0", "maxclients", "argument must be between 1 and 4294967295 inclusive");
        check_failure("databases 16", "databases", "can't set immutable config");
        check_failure("save 1", "save", "can't set immutable config");
        check_failure("timeout 0 timeout 1", "timeout", "duplicate parameter");
        check_failure(
            "maxmemory-clients x",
            "maxmemory-clients",
            "argument must be a memory or percent value",
        );
        check_failure("timeout -1", "timeout", "argument must be between 0 and 2147483647 inclusive");
    }
}
