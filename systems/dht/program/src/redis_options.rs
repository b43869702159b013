//! Options of `dht serve` that are named after Redis settings, and hidden options that only a redis.conf sets.

use crate::exchange::import::redis_files::FileSettings;
use clap::{Args, value_parser};
use cli::options::Common;
use cli::options::values::bytes;
use cli::process::logs::Level;
use dht::{KeyspaceEvents, Limits, MessageWindow, RenamedCommands, ScriptLimits, Settings};
use reactor::ExitError;
use std::time::Duration;

#[derive(Args)]
pub(super) struct RedisOptions {
    /// Also accept Redis clients on a Unix socket at this path. With --port none and no --tls-port, Redis clients can connect only through
    /// this socket
    #[arg(long, env = "RINGWISE_UNIXSOCKET", value_name = "PATH")]
    pub(super) unixsocket: Option<String>,
    /// Permissions of the Unix socket in octal, such as 770; 0 leaves them to the umask
    #[arg(long, env = "RINGWISE_UNIXSOCKETPERM", default_value = "0", value_name = "MODE", value_parser = mode)]
    pub(super) unixsocketperm: u32,
    /// Number of databases that clients can select, at most 16
    #[arg(long, env = "RINGWISE_DATABASES", default_value_t = Limits::default().databases, value_name = "COUNT",
          value_parser = value_parser!(u8).range(1..=i64::from(Limits::default().databases)))]
    databases: u8,
    /// Commands that take at least this long are recorded in the SLOWLOG; -1 disables it
    #[arg(long, env = "RINGWISE_SLOWLOG_LOG_SLOWER_THAN", default_value_t = Limits::default().slow_us,
          value_name = "MICROSECONDS", allow_negative_numbers = true)]
    slowlog_log_slower_than: i64,
    /// Number of entries that the SLOWLOG keeps, at most 65536
    #[arg(long, env = "RINGWISE_SLOWLOG_MAX_LEN", default_value_t = Limits::default().slow_max, value_name = "COUNT",
          value_parser = value_parser!(u32).range(..=65_536))]
    slowlog_max_len: u32,
    /// Events that take at least this long are recorded for the LATENCY command; 0 disables recording
    #[arg(
        long,
        env = "RINGWISE_LATENCY_MONITOR_THRESHOLD",
        default_value_t = 0,
        value_name = "MILLISECONDS"
    )]
    latency_monitor_threshold: u64,
    /// Once a script has run for this long, other clients get the error BUSY instead of waiting for it; 0 for never
    #[arg(long, env = "RINGWISE_BUSY_REPLY_THRESHOLD", default_value_t = 5000, value_name = "MILLISECONDS")]
    busy_reply_threshold: u64,
    /// A script that has run for this long is ended with an error, and its changes are rolled back
    #[arg(long, env = "RINGWISE_SCRIPT_TIME_LIMIT", default_value_t = 300_000, value_name = "MILLISECONDS",
          value_parser = value_parser!(u64).range(1..=ScriptLimits::TIME_MS_MAX))]
    script_time_limit: u64,
    /// Memory limit for each Lua interpreter, at least 1mb. Every core has one for scripts and one for functions
    #[arg(long, env = "RINGWISE_SCRIPT_MEMORY_LIMIT", default_value = "1gb", value_name = "BYTES", value_parser = script_memory)]
    script_memory_limit: usize,
    /// Keyspace notifications to publish, selected with the same letters as in Redis, such as KEA [default: none]
    #[arg(long, env = "RINGWISE_NOTIFY_KEYSPACE_EVENTS", value_name = "LETTERS")]
    notify_keyspace_events: Option<KeyspaceEvents>,
    /// Maximum number of keys that are tracked for client-side caches. Above the limit, the server invalidates keys and stops tracking
    /// them. 0 for no limit
    #[arg(long, env = "RINGWISE_TRACKING_TABLE_MAX_KEYS", default_value_t = 1_000_000, value_name = "KEYS")]
    tracking_table_max_keys: usize,
    /// How long a new stream remembers a message of XADD with IDMP or IDMPAUTO, at most 86400
    #[arg(long, env = "RINGWISE_STREAM_IDMP_DURATION", default_value_t = MessageWindow::STANDARD.duration_s, value_name = "SECONDS",
          value_parser = value_parser!(u32).range(1..=i64::from(MessageWindow::MAX.duration_s)))]
    stream_idmp_duration: u32,
    /// Number of such messages that a new stream remembers for each producer, at most 10000
    #[arg(long, env = "RINGWISE_STREAM_IDMP_MAXSIZE", default_value_t = MessageWindow::STANDARD.size_max, value_name = "COUNT",
          value_parser = value_parser!(u32).range(1..=i64::from(MessageWindow::MAX.size_max)))]
    stream_idmp_maxsize: u32,
    /// The settings of a redis.conf that determine where Redis keeps its data files, as lines of `NAME VALUE`
    #[arg(long, hide = true, value_name = "LINES")]
    pub(super) redis_files: Option<String>,
    /// The same settings from a TOML file
    #[arg(long, hide = true, value_name = "LINES")]
    toml_redis_files: Option<String>,
    /// The `rename-command` lines of a redis.conf, each as an array of two names
    #[arg(long, hide = true, value_name = "JSON")]
    renamed_commands: Option<String>,
    /// The settings of Redis that only CONFIG GET uses, each as an array of a name and a value
    #[arg(long, hide = true, value_name = "JSON")]
    harmless_settings: Option<String>,
}

impl RedisOptions {
    /// # Errors
    /// Status 2 if a command cannot be renamed.
    pub(super) fn renamed_commands(&self) -> Result<RenamedCommands, ExitError> {
        let lines: Vec<[String; 2]> = serde_json::from_str(self.renamed_commands.as_deref().unwrap_or("[]"))
            .map_err(|_| ExitError::misuse("--renamed-commands is invalid".to_owned()))?;
        let mut renamed = RenamedCommands::default();
        for [from, to] in lines {
            renamed
                .rename(&from, &to)
                .map_err(|why| ExitError::misuse(format!("rename-command {from}: {why}")))?;
        }
        Ok(renamed)
    }

    pub(super) fn files(&self) -> FileSettings<'_> {
        FileSettings { redis: self.redis_files.as_deref(), toml: self.toml_redis_files.as_deref() }
    }

    /// Returns the settings of these options. `limits` has the limits that other options set.
    pub(super) fn settings(&self, limits: Limits, common: &Common) -> Settings {
        let mut settings = Settings {
            limits: Limits {
                databases: self.databases,
                slow_us: self.slowlog_log_slower_than,
                slow_max: self.slowlog_max_len,
                latency_ms: self.latency_monitor_threshold,
                ..limits
            },
            scripts: ScriptLimits {
                busy_after: Duration::from_millis(self.busy_reply_threshold),
                time_max: Duration::from_millis(self.script_time_limit),
                memory_max: self.script_memory_limit,
            },
            keyspace_events: self.notify_keyspace_events.unwrap_or_default(),
            tracked_keys_max: self.tracking_table_max_keys,
            message_window: MessageWindow {
                duration_s: self.stream_idmp_duration,
                size_max: self.stream_idmp_maxsize,
            },
            compresses_dumps: self.files().flag("rdbcompression") != Some(false),
            ..Settings::default()
        };
        let harmless: Option<Vec<[String; 2]>> =
            self.harmless_settings.as_deref().and_then(|json| serde_json::from_str(json).ok());
        harmless.iter().flatten().for_each(|[name, value]| settings.harmless.configure(name, value));
        let level = match common.log_level {
            Level::Error => "nothing",
            Level::Warn => "warning",
            Level::Info => "notice",
            Level::Debug => "debug",
        };
        settings.harmless.configure("loglevel", level);
        settings.harmless.configure("tcp-keepalive", &common.tcp_keepalive.as_secs().to_string());
        settings
    }
}

fn script_memory(text: &str) -> Result<usize, String> {
    let size = isize::try_from(bytes(text)?).map_err(|_| "it is too large")? as usize;
    if size < ScriptLimits::MEMORY_MIN { Err("it must be at least 1mb".to_owned()) } else { Ok(size) }
}

fn mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| "expected an octal mode from 0 to 777".to_owned())
}
