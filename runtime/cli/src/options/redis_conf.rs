//! Converts Redis's settings, from a redis.conf, a TOML file or the command line, into options of `dht`.
//!
//! A setting that affects access or persistence is never ignored: it either takes effect or causes an error. Other settings without a
//! matching option are ignored and logged, because every release of Redis and Valkey adds new ones. A name is unknown if it is neither
//! an option of `dht` nor listed here or in [`redis_settings`]. An unknown name is an error in a TOML file. In a redis.conf it is
//! ignored, unless it looks like a misspelling of a setting in `CRITICAL`.

mod command_line;
mod file;
mod tls;
mod words;

use super::{ip_list, values};
use clap::{Arg, Command};
pub use command_line::is_redis_server;
pub(super) use command_line::{CommandLine, Defaults};
pub(super) use file::{File, is_redis_syntax};
use wire::redis_settings;

/// The only program that accepts Redis's settings.
const PROGRAM: &str = "dht";

/// Each pair has the name of a Redis setting and the name of the corresponding option of `dht`.
const ALIASES: &[(&str, &str)] = &[
    ("bind", "listen"),
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("dir", "data"),
    ("loglevel", "log-level"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("maxclients", "max-clients"),
    ("maxmemory", "max-memory"),
    ("maxmemory-policy", "max-memory-policy"),
    ("primaryauth", "masterauth"),
    ("primaryuser", "masteruser"),
    ("proto-max-bulk-len", "max-value"),
    ("slaveof", "replicaof"),
    ("tls-ca-cert-dir", "tls-client-ca"),
    ("tls-ca-cert-file", "tls-client-ca"),
    ("tls-cert-file", "tls-cert"),
    ("tls-client-cert-file", "tls-client-cert"),
    ("tls-client-key-file", "tls-client-key"),
    ("tls-key-file", "tls-key"),
];

/// The other settings of Redis that take effect or are refused.
const HANDLED: &str = "
    acl-pubsub-default aclfile acllog-max-len appendfsync appendonly busy-reply-threshold client-output-buffer-limit
    cluster-announce-hostname cluster-announce-ip cluster-announce-tls-port cluster-enabled databases include
    latency-monitor-threshold log-format masterauth masteruser maxmemory-clients notify-keyspace-events port
    protected-mode rename-command replicaof requirepass save sentinel slowlog-log-slower-than slowlog-max-len
    stream-idmp-duration stream-idmp-maxsize tcp-keepalive timeout tls-auth-clients tls-port tls-protocols tls-replication
    tracking-table-max-keys unixsocket unixsocketperm user";

/// The classes of keyspace notifications that Redis 8.8 has and `dht` never publishes.
const ABSENT_EVENTS: [char; 5] = ['a', 'I', 'S', 'T', 'V'];

/// In a redis.conf, a name that looks like a misspelling of one of these settings is an error, because ignoring the line would leave the
/// server unprotected or lose data.
const CRITICAL: &[&str] = &[
    "aclfile",
    "appendfsync",
    "appendonly",
    "auth-file",
    "key-file",
    "rename-command",
    "requirepass",
    "tls-port",
    "unixsocket",
    "unixsocketperm",
];

/// The hidden option that holds the settings for finding Redis's data files. A redis.conf always sets this option, so its presence also
/// shows that the configuration came from a redis.conf.
const REDIS_FILES: &str = "redis-files";

/// The hidden option that holds the same settings if they come from a TOML file.
const TOML_FILES: &str = "toml-redis-files";

/// The hidden option that holds the values of the [harmless settings](redis_settings::HARMLESS), for CONFIG GET.
const HARMLESS_SETTINGS: &str = "harmless-settings";

/// Settings for which Redis allows larger values than `dht` does, each with the maximum of `dht`. A larger value is reduced to that
/// maximum.
const MAXIMA: &[(&str, u64)] = &[
    ("acllog-max-len", 4096),
    ("commandlog-slow-execution-max-len", 65_536),
    ("databases", 16),
    ("proto-max-bulk-len", 512 << 20),
    ("slowlog-max-len", 65_536),
];

/// The settings that determine which of Redis's data files are loaded, and when and how they are written.
const FILE_SETTINGS: [&str; 11] = [
    "dir",
    "dbfilename",
    "appenddirname",
    "appendfilename",
    "appendfsync",
    "appendonly",
    "aof-load-truncated",
    "rdbcompression",
    "save",
    "shutdown-on-sigterm",
    "shutdown-on-sigint",
];

/// A setting's [plain name](plain_name) and its value.
pub(super) type Setting = (String, String);

/// Normalizes a name such as `Port` or `MAX_MEMORY` to the lowercase, hyphenated form of options.
pub(super) fn plain_name(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Whether this program accepts Redis's settings.
pub(super) fn is_for(command: &Command) -> bool {
    command.get_name() == PROGRAM
}

/// Adds Redis's names as aliases of the options.
pub(super) fn with_aliases(command: Command) -> Command {
    let named = |arg: Arg| {
        let names = ALIASES.iter().filter(|(_, option)| arg.get_long() == Some(option));
        names.fold(arg.clone(), |arg, (name, _)| arg.alias(name))
    };
    command.mut_subcommands(|sub| sub.mut_args(named))
}

/// Converts settings into options. Also returns the settings that are ignored.
///
/// # Errors
/// Returns a message if a setting affects access or persistence but is not supported.
pub(super) fn options(
    mut settings: Vec<Setting>,
    is_option: impl Fn(&str) -> bool,
) -> Result<(Vec<Setting>, Vec<String>), String> {
    let is_redis_conf = value_of(&settings, REDIS_FILES).is_some();
    let persistence = Persistence::read(&settings, is_redis_conf)?;
    let mut ignored = tls::apply(&mut settings, is_redis_conf)?;
    let mut options = Vec::new();
    if !is_redis_conf
        && is_option(TOML_FILES)
        && FILE_SETTINGS.iter().any(|name| value_of(&settings, name).is_some())
    {
        options.push((TOML_FILES.to_owned(), file_settings(&settings)));
    }
    let harmless: Vec<_> =
        settings.iter().filter(|(name, _)| redis_settings::find_harmless(name).is_some()).collect();
    if is_option(HARMLESS_SETTINGS) && !harmless.is_empty() {
        options.push((HARMLESS_SETTINGS.to_owned(), serde_json::json!(harmless).to_string()));
    }
    for (name, value) in settings {
        let word = value.to_ascii_lowercase();
        let mut option = |name: &str, value: &str| options.push((name.to_owned(), value.to_owned()));
        if let Some(why) = refusal(&name, &word) {
            return Err(format!("{name}: {why}"));
        }
        match &*name {
            "bind" => {
                let (present, absent) = addresses(&value)?;
                option("listen", &present.join(","));
                ignored.extend(
                    absent.iter().map(|word| format!("bind {word} (this machine has no such address)")),
                );
            }
            "loglevel" => option("log-level", &word),
            "acl-pubsub-default" => option(&name, &word),
            "maxmemory-policy" if word.ends_with("-lrm") => {
                let similar = word.replace("-lrm", "-lru");
                option(&name, &similar);
                ignored.push(format!("{name} {word} (replaced by {similar})"));
            }
            "notify-keyspace-events" if value.contains(ABSENT_EVENTS) => {
                option(&name, &value.replace(ABSENT_EVENTS, ""));
                ignored.push(format!(
                    "the classes {} of {name}",
                    value.matches(ABSENT_EVENTS).collect::<String>()
                ));
            }
            "protected-mode" => option("insecure-open", if is_yes(&name, &word)? { "false" } else { "true" }),
            "aclfile"
            | "requirepass"
            | "replicaof"
            | "slaveof"
            | "masterauth"
            | "masteruser"
            | "maxmemory"
            | "primaryauth"
            | "primaryuser"
            | "cluster-announce-ip"
            | "cluster-announce-hostname"
                if value.is_empty() => {}
            "appendonly"
            | "appendfsync"
            | "save"
            | "auto-aof-rewrite-percentage"
            | "auto-aof-rewrite-min-size" => {}
            // Valkey also has a `log-format` setting. These two of its values do not exist in dht, so they are ignored.
            "log-format" if matches!(&*word, "legacy" | "logfmt") => ignored.push(name),
            "log-format" => option(&name, &word),
            _ if is_option(&name) => match exceeded_maximum(&name, &value) {
                Some(maximum) => {
                    option(&name, &maximum.to_string());
                    ignored.push(format!("{name} above {maximum}"));
                }
                None => option(&name, &value),
            },
            REDIS_FILES => {}
            _ if FILE_SETTINGS.contains(&&*name) || redis_settings::is_for_replicas(&name) => {}
            _ if redis_settings::is_listed(&name) => ignored.push(name),
            _ if is_redis_conf => match CRITICAL.iter().find(|known| is_misspelling(&name, known)) {
                Some(known) => return Err(format!("there is no setting {name}; did you mean {known}?")),
                None => ignored.push(name),
            },
            // Pass the unknown setting on, so that the caller reports it as an unknown option.
            _ => option(&name, &value),
        }
    }
    persistence.apply(&mut options);
    Ok((options, ignored))
}

/// The persistence that the settings would give in Redis.
enum Persistence {
    /// `appendonly yes`, with the corresponding `--durability`.
    Log(&'static str),
    /// `save` with intervals, which may be Redis's default. `dht` chooses the durability from the [`FILE_SETTINGS`] that the user has given.
    Snapshots,
    /// `save ""` with `shutdown-on-sigterm save`.
    AtShutdown,
    Nothing,
    Unspecified,
}

impl Persistence {
    fn read(settings: &[Setting], is_redis_conf: bool) -> Result<Self, String> {
        let get = |name| value_of(settings, name).map(str::to_ascii_lowercase);
        let durability = match get("appendfsync").as_deref() {
            Some("always") => Some("sync"),
            Some("everysec" | "no") => Some("write"),
            Some(_) => return Err("appendfsync must be always, everysec or no".to_owned()),
            None => None,
        };
        let save = get("save");
        let numbers: Vec<&str> =
            save.iter().flat_map(|save| save.split([' ', ','])).filter(|word| !word.is_empty()).collect();
        if !numbers.len().is_multiple_of(2) || numbers.iter().any(|number| number.parse::<u64>().is_err()) {
            return Err("save takes pairs of seconds and changes, or \"\"".to_owned());
        }
        let appends = match get("appendonly") {
            Some(word) => is_yes("appendonly", &word)?,
            None => durability.is_some() && (!is_redis_conf || get("dir").is_some()),
        };
        let mut at_shutdown = ["shutdown-on-sigterm", "shutdown-on-sigint"].into_iter().filter_map(get);
        Ok(match save {
            _ if appends => Self::Log(durability.unwrap_or("write")),
            _ if !numbers.is_empty() => Self::Snapshots,
            Some(_) if at_shutdown.any(|flags| forces_save(&flags)) => Self::AtShutdown,
            Some(_) => Self::Nothing,
            None => Self::Unspecified,
        })
    }

    fn apply(self, options: &mut Vec<Setting>) {
        let has_directory = options.iter().any(|(name, _)| name == "dir" || name == "data");
        match self {
            // As in Redis, the data directory defaults to the working directory.
            Self::Log(_) | Self::Snapshots | Self::AtShutdown if !has_directory => {
                options.push(("dir".to_owned(), ".".to_owned()));
            }
            Self::Nothing => options.retain(|(name, _)| name != "dir"),
            Self::Log(_) | Self::Snapshots | Self::AtShutdown | Self::Unspecified => {}
        }
        let durability = match self {
            Self::Log(durability) => durability,
            Self::AtShutdown | Self::Nothing => "memory",
            Self::Snapshots | Self::Unspecified => return,
        };
        options.push(("durability".to_owned(), durability.to_owned()));
    }
}

/// Returns the [`FILE_SETTINGS`] as lines of `NAME VALUE`.
fn file_settings(settings: &[Setting]) -> String {
    FILE_SETTINGS
        .map(|name| value_of(settings, name).map_or(String::new(), |value| format!("{name} {value}")))
        .join("\n")
}

fn exceeded_maximum(name: &str, value: &str) -> Option<u64> {
    let (_, maximum) = MAXIMA.iter().find(|(known, _)| *known == name)?;
    (values::bytes(value).ok()? > *maximum).then_some(*maximum)
}

fn forces_save(flags: &str) -> bool {
    flags.split(' ').any(|flag| flag == "save")
}

fn value_of<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Returns an error message if the setting can neither be applied nor safely ignored. `value` is in lower case.
fn refusal(name: &str, value: &str) -> Option<&'static str> {
    Some(match name {
        "import-mode" if value == "yes" => "expiry and eviction cannot be suspended",
        "include" | "user" => "only a redis.conf can have this setting; for users, see aclfile and auth-file",
        "min-replicas-to-write" | "min-slaves-to-write" if value != "0" => {
            "the number of replicas cannot be set; with --key-file, a majority of the nodes stores each write"
        }
        "rdma-port" if value != "0" => "RDMA is not supported",
        "rename-command" => "only a redis.conf or the command line can have this setting",
        "sentinel" => {
            "dht needs no separate Sentinel; with --key-file, every node answers Sentinel's clients"
        }
        "unixsocketgroup" if !value.is_empty() => {
            "the socket's group cannot be set; put the socket in a setgid directory of that group"
        }
        _ => return None,
    })
}

/// Returns whether two names differ in at most two adjacent characters.
fn is_misspelling(name: &str, known: &str) -> bool {
    let prefix = name.bytes().zip(known.bytes()).take_while(|(a, b)| a == b).count();
    let suffix = name.bytes().rev().zip(known.bytes().rev()).take_while(|(a, b)| a == b).count();
    name.len().abs_diff(known.len()) <= 2 && prefix + suffix + 2 >= name.len().max(known.len())
}

/// Whether Redis, Valkey or one of their modules has this setting.
fn is_setting(name: &str) -> bool {
    ALIASES.iter().any(|(alias, _)| *alias == name)
        || HANDLED.split_whitespace().any(|known| known == name)
        || redis_settings::is_listed(name)
        || name.contains('.')
}

fn is_yes(name: &str, word: &str) -> Result<bool, String> {
    match word {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err(format!("{name} must be yes or no")),
    }
}

/// Parses the value of `bind`. Returns the addresses to listen on, and the optional addresses that this machine lacks. An address is
/// optional if it starts with `-`. So is `::1`, because old packages of Redis list it on machines without IPv6 too.
fn addresses(value: &str) -> Result<(Vec<&str>, Vec<&str>), String> {
    let mut present = Vec::new();
    let mut absent = Vec::new();
    for word in value.split([' ', ',']).filter(|word| !word.is_empty()) {
        let host = match word.strip_prefix('-').unwrap_or(word) {
            "*" => "0.0.0.0",
            "::*" => "::",
            host => host,
        };
        if (word.starts_with('-') || word == "::1") && !values::host(host).is_ok_and(ip_list::is_available) {
            absent.push(word);
        } else {
            present.push(host);
        }
    }
    if present.is_empty() {
        return Err(format!("bind {value}: name at least one address of this machine"));
    }
    Ok((present, absent))
}

#[cfg(test)]
mod tests;
