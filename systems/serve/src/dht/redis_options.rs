//! Options of `dht serve` that are named after Redis settings, and hidden options that only a redis.conf sets.

use clap::{Args, value_parser};
use dht::Limits;
use dht::auth::Users;
use reactor::ExitError;

#[derive(Args)]
pub(super) struct RedisOptions {
    /// Also accept Redis clients on a Unix socket at this path. With --port none, accept them only there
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
    /// The users of a redis.conf: lines of `NAME >PASSWORD`, `NAME #SHA256` or `default nopass`
    #[arg(long, hide = true, value_name = "LINES")]
    pub(super) acl_users: Option<String>,
    /// The settings of a redis.conf that locate the files of Redis: lines of `NAME VALUE`
    #[arg(long, hide = true, value_name = "LINES")]
    pub(super) redis_files: Option<String>,
}

impl RedisOptions {
    /// Returns `limits` with the values of these options.
    pub(super) fn limits(&self, limits: Limits) -> Limits {
        Limits {
            databases: self.databases,
            slow_us: self.slowlog_log_slower_than,
            slow_max: self.slowlog_max_len,
            latency_ms: self.latency_monitor_threshold,
            ..limits
        }
    }

    /// Adds the users of a redis.conf.
    pub(super) fn add_users(&self, users: &mut Users) -> Result<(), ExitError> {
        for line in self.acl_users.iter().flat_map(|lines| lines.lines()) {
            let (name, rule) = line.split_once(' ').unwrap_or((line, ""));
            let added = match (rule.strip_prefix('>'), rule.strip_prefix('#').and_then(sha256)) {
                (Some(password), _) => users.add_password(name, password),
                (_, Some(hash)) => users.add_password_hash(name, hash),
                _ if line == "default nopass" => {
                    users.allow_anonymous();
                    Ok(())
                }
                _ => Err("expected a password or its hash".to_owned()),
            };
            added.map_err(|why| ExitError::misuse(format!("user {name}: {why}")))?;
        }
        Ok(())
    }
}

fn mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| "expected an octal mode from 0 to 777".to_owned())
}

fn sha256(hex: &str) -> Option<[u8; 32]> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()
}
