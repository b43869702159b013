//! The options of `dht serve` for limits, durability and authentication.

use clap::Args;
use cli::options::values::{bytes, one_of};
use dht::auth::Users;
use dht::{Announce, Durability, EvictionPolicy, Limits, MemoryShare, OutputLimits};
use reactor::ExitError;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The largest values of `--max-key` and `--max-value`.
const KEY_MAX: u64 = 1 << 20;
const VALUE_MAX: u64 = 512 << 20;
/// The size limits on requests and replies grow with `--max-value`, but never beyond this many bytes. Redis has the same limit on the
/// size of a request.
const MESSAGE_MAX: usize = 1 << 30;

/// Options for limits, durability and authentication.
#[derive(Args, Clone, Debug)]
pub(crate) struct LimitOptions {
    /// Maximum number of connected clients, across all cores. Further clients get an error and are disconnected
    #[arg(long, env = "RINGWISE_MAX_CLIENTS", default_value_t = Limits::default().clients_max, value_name = "COUNT",
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_clients: u32,
    /// Memory limit for all keys and values of this node; 0 for no limit
    #[arg(long, env = "RINGWISE_MAX_MEMORY", default_value = "0", value_name = "BYTES", value_parser = bytes)]
    pub(crate) max_memory: u64,
    /// Eviction policy at the memory limit: noeviction (writes are refused), allkeys-lru, allkeys-lfu, allkeys-lrfu,
    /// allkeys-random, volatile-lru, volatile-lfu, volatile-random, volatile-ttl
    #[arg(long, env = "RINGWISE_MAX_MEMORY_POLICY", default_value = "noeviction", value_name = "POLICY",
          value_parser = policy)]
    pub(crate) max_memory_policy: EvictionPolicy,
    /// Memory limit for the unread replies of all clients together: a size, a percentage of --max-memory such as 5%, or 0
    /// for no limit. Near the limit, the server pauses the clients with the most unread replies: it reads no requests from
    /// them until they catch up. A paused client that reads nothing for 10 s is disconnected
    #[arg(long, alias = "maxmemory-clients", env = "RINGWISE_MAX_MEMORY_CLIENTS", value_name = "BYTES|PERCENT",
          default_value = "256mb", value_parser = share)]
    pub(crate) max_memory_clients: MemoryShare,
    /// Limits on one client's unread replies, for each CLASS of client: normal, replica (other nodes) or pubsub. A client
    /// that reaches HARD is paused, and is disconnected if it then reads nothing for 10 s. A subscriber that reaches HARD
    /// is disconnected at once. A client that stays above SOFT for more than SECONDS is also disconnected. A size of 0 means no limit
    #[arg(long, env = "RINGWISE_CLIENT_OUTPUT_BUFFER_LIMIT", value_name = "CLASS HARD SOFT SECONDS",
          default_value = "normal 0 0 0 replica 256mb 64mb 60 pubsub 32mb 8mb 60", value_parser = output)]
    pub(crate) client_output_buffer_limit: OutputLimits,
    /// Maximum key size. A longer key gets an error
    #[arg(long, env = "RINGWISE_MAX_KEY", default_value = "64kb", value_name = "BYTES", value_parser = |text: &str| between(text, KEY_MAX))]
    pub(crate) max_key: usize,
    /// Maximum value size, up to 512mb. A longer value gets an error, and a RESP connection is also closed. This option also limits the
    /// offsets in a bitmap
    #[arg(long, env = "RINGWISE_MAX_VALUE", default_value = "16mb", value_name = "BYTES", value_parser = |text: &str| between(text, VALUE_MAX))]
    pub(crate) max_value: usize,
    /// Disconnect clients that are idle for this long; 0 for never
    #[arg(long, env = "RINGWISE_TIMEOUT", default_value = "0", value_parser = cli::options::values::span)]
    pub(crate) timeout: Duration,
    /// An event-loop step that takes longer than this counts as a stall in /metrics. Stalls are also logged, at most once a
    /// minute, unless they occurred because the CPU was running another process
    #[arg(long, env = "RINGWISE_STALL_THRESHOLD", default_value = "10ms", value_parser = cli::options::values::span)]
    pub(crate) stall_threshold: Duration,
    /// When writes are saved to disk, which determines how many a crash or a power failure can lose. For a cache, use memory
    /// [default: sync, unless settings of Redis ask for less; memory with --port 0 and without --data]
    #[arg(long, env = "RINGWISE_DURABILITY", value_parser = one_of(DURABILITIES))]
    pub(crate) durability: Option<Durability>,
    /// Size of a write-ahead log segment. Two segments are created at the first start-up
    #[arg(long, env = "RINGWISE_LOG_SEGMENT", default_value = "32mb", value_name = "BYTES", value_parser = segment)]
    pub(crate) log_segment: u64,
    /// Write a new snapshot once this much has been logged since the last one, and then delete the older log. If the last
    /// snapshot is larger than this value, its size is the threshold instead. A smaller value shortens start-up but rewrites
    /// all keys more often. 0 disables automatic snapshots
    #[arg(long, env = "RINGWISE_SNAPSHOT_AFTER", default_value = "256mb", value_name = "BYTES", value_parser = bytes)]
    pub(crate) snapshot_after: u64,
    /// Record disk operations in this file, for power failure tests
    #[arg(long, hide = true, value_name = "FILE")]
    pub(crate) log_calls: Option<PathBuf>,
    /// File of credentials that clients must authenticate with. Each line is user:password, or only a password for the
    /// default user
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    pub(crate) auth_file: Option<PathBuf>,
    /// The default user's password. Meant for configuration files, because other users can read a command line
    #[arg(long, hide = true, value_name = "PASSWORD")]
    pub(crate) requirepass: Option<String>,
    /// Which ports the server advertises to Redis cluster clients [default: core]
    #[arg(long, env = "RINGWISE_CLUSTER_ANNOUNCE", value_parser = one_of(ANNOUNCED))]
    pub(crate) cluster_announce: Option<Announce>,
    /// Address advertised to cluster clients; a host name is resolved at start-up [default: the --listen address; for a
    /// wildcard such as 0.0.0.0, the address that the client connected to]
    #[arg(long, env = "RINGWISE_CLUSTER_ANNOUNCE_IP", value_name = "HOST", value_parser = cli::options::values::host)]
    pub(crate) cluster_announce_ip: Option<IpAddr>,
}

const ANNOUNCED: &[(&str, &str, Announce)] = &[
    ("core", "One port per core, or --cluster-client-port with --key-file", Announce::Cores),
    ("node", "Only the main port, which all cores share", Announce::Node),
];

const DURABILITIES: &[(&str, &str, Durability)] = &[
    (
        "memory",
        "Nothing is stored, except that with --data, SAVE, BGSAVE and a graceful shutdown save the data",
        Durability::Memory,
    ),
    ("batch", "A crash can lose the last 10 ms of writes, plus any being synced", Durability::Batch),
    (
        "write",
        "A killed process loses nothing; a power failure can lose the last 250 ms, plus any being synced",
        Durability::Write,
    ),
    ("sync", "Every write is on disk before it is acknowledged", Durability::Sync),
];

impl LimitOptions {
    /// Fits the cores into the container's memory.
    ///
    /// Also keeps a small cache from using many cores. A core reports each change of 1/256 of its share of the memory to all other
    /// cores, so with tiny shares, every write would cause a broadcast.
    pub(crate) fn limit_default_cores(&self) {
        const SHARE_MIN: u64 = 4 << 20;
        /// Broadcasts among this many cores are affordable, and `CONFIG SET` may still raise the limit.
        const CORES_MIN: u64 = 8;
        if let Some(bytes) = reactor::cgroup::ContainerLimits::of_this_process().memory {
            let cores = dht::cores_that_fit(self.max_memory, bytes);
            reactor::limit_default_cores(cores as usize, Some("the container's memory limit"));
        }
        if self.max_memory > 0 {
            let cores = (self.max_memory / SHARE_MIN).max(CORES_MIN);
            reactor::limit_default_cores(cores as usize, Some("--max-memory"));
        }
    }

    /// Selects the allocator that wastes less memory if the data or the container is small.
    pub(crate) fn choose_allocator(&self) {
        let container = reactor::cgroup::ContainerLimits::of_this_process().memory;
        if (1..=dht::SMALL_MEMORY_MAX).contains(&self.max_memory)
            || container.is_some_and(|bytes| bytes <= dht::SMALL_MEMORY_MAX)
        {
            cli::process::allocator::use_best_fit();
        }
    }

    /// Converts the options into the server's [`Limits`].
    #[must_use]
    pub(crate) fn limits(&self) -> Limits {
        let default = Limits::default();
        let scaled = |bytes: usize| (bytes * self.max_value / default.value_max).clamp(bytes, MESSAGE_MAX);
        Limits {
            clients_max: self.max_clients,
            key_max: self.max_key,
            value_max: self.max_value,
            request_max: scaled(default.request_max),
            reply_max: scaled(default.reply_max),
            memory_max: self.max_memory,
            output: self.client_output_buffer_limit,
            clients_memory: self.max_memory_clients,
            policy: self.max_memory_policy,
            snapshot_after: self.snapshot_after,
            // Round up, because 0 would turn the timeout off.
            idle_max_s: u32::try_from(self.timeout.as_millis().div_ceil(1000)).unwrap_or(u32::MAX),
            ..default
        }
    }

    /// A large `--max-value` raises the size limits on requests and replies. This function enlarges the runtime's buffers by the same
    /// amounts. It also lets a request of up to 32 KiB arrive in one receive.
    pub(super) fn enlarge_buffers(&self, runtime: &mut reactor::Limits) {
        let (limits, default) = (self.limits(), Limits::default());
        runtime.input_max += limits.request_max - default.request_max;
        runtime.output_max += limits.reply_max - default.reply_max;
        (runtime.buffers, runtime.buffer_bytes) = (512, 32 << 10);
    }

    /// Returns the users that may connect. The list is empty if no authentication is required.
    ///
    /// # Errors
    /// Status 2 if `--auth-file` is unreadable or has no entry, or if `requirepass` is invalid.
    pub(crate) fn users(&self) -> Result<Users, ExitError> {
        if let Some(file) = &self.auth_file {
            return cli::security::auth::read_file(file, Users::read);
        }
        let mut users = Users::default();
        if let Some(password) = self.requirepass.as_ref().filter(|password| !password.is_empty()) {
            let added = users.add_password("default", password);
            added.map_err(|why| ExitError::misuse(format!("requirepass: {why}")))?;
        }
        Ok(users)
    }
}

fn share(text: &str) -> Result<MemoryShare, String> {
    MemoryShare::parse(&in_bytes(text))
        .ok_or_else(|| format!("{text:?} is neither a size such as 100mb nor a percentage such as 5%"))
}

/// Parses output buffer limits. Commas count as spaces, because arrays in the configuration file are joined by commas.
fn output(text: &str) -> Result<OutputLimits, String> {
    let explain = |why| format!("{why} Such as \"normal 256mb 64mb 60\"");
    let text = text.replace(',', " ");
    // The limits of a class are four words: CLASS HARD SOFT SECONDS.
    let convert =
        |(at, word): (usize, &str)| if matches!(at % 4, 1 | 2) { in_bytes(word) } else { word.to_owned() };
    let words: Vec<String> = text.split_whitespace().enumerate().map(convert).collect();
    OutputLimits::default().changed(&words.join(" ")).map_err(explain)
}

/// Rewrites a size as a plain number, for the parsers of CONFIG SET, which know only the units of Redis. Other text is unchanged.
fn in_bytes(text: &str) -> String {
    bytes(text).map_or_else(|_| text.to_owned(), |size| size.to_string())
}

fn segment(text: &str) -> Result<u64, String> {
    match bytes(text)? {
        size @ 4096..=0x4000_0000 => Ok(size),
        _ => Err("it must be between 4kb and 1gb".into()),
    }
}

fn policy(text: &str) -> Result<EvictionPolicy, String> {
    let names = || EvictionPolicy::ALL.map(EvictionPolicy::name).join(", ");
    EvictionPolicy::named(text).ok_or_else(|| format!("expected one of {}", names()))
}

fn between(text: &str, max: u64) -> Result<usize, String> {
    match bytes(text)? {
        size if (1..=max).contains(&size) => Ok(size as usize),
        _ => Err(format!("it must be between 1 and {max}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use dht::OutputLimit;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: LimitOptions,
    }

    /// Parses a command line in which `_` stands for a space inside an argument.
    fn parse_limits(words: &str) -> Result<LimitOptions, String> {
        let args = std::iter::once("x".to_owned())
            .chain(words.split_whitespace().map(|word| word.replace('_', " ")));
        Cli::try_parse_from(args).map(|args| args.options).map_err(|error| error.to_string())
    }

    #[test]
    fn options_become_limits() {
        assert_eq!(parse_limits("").expect("the options are valid").limits(), Limits::default());
        let args = "--max-memory 1gb --max-memory-policy allkeys-lru --max-key 1kb --max-value 1mb --timeout 1500ms \
             --maxmemory-clients 5% --client-output-buffer-limit normal_1kb_0_0,replica_0_1kb_5";
        let expected = Limits {
            memory_max: 1 << 30,
            policy: EvictionPolicy::AllKeysLru,
            key_max: 1 << 10,
            value_max: 1 << 20,
            idle_max_s: 2,
            clients_memory: MemoryShare::Percent(5),
            output: OutputLimits {
                normal: OutputLimit { hard: 1 << 10, ..OutputLimit::default() },
                replica: OutputLimit { hard: 0, soft: 1 << 10, soft_seconds: 5 },
                ..OutputLimits::default()
            },
            ..Limits::default()
        };
        assert_eq!(parse_limits(args).expect("the options are valid").limits(), expected);
    }

    #[test]
    fn every_policy_and_durability_is_parsed_from_its_name() {
        for policy in EvictionPolicy::ALL {
            let options = parse_limits(&format!("--max-memory-policy {}", policy.name()));
            assert_eq!(options.expect("the options are valid").limits().policy, policy);
        }
        for durability in [Durability::Memory, Durability::Batch, Durability::Write, Durability::Sync] {
            let options = parse_limits(&format!("--durability {}", durability.name()));
            assert_eq!(options.expect("the options are valid").durability, Some(durability));
        }
    }

    #[test]
    fn requests_replies_and_buffers_grow_with_the_largest_value() {
        for (value, request_mib, reply_mib) in [("1kb", 48, 40), ("32mb", 96, 80), ("512mb", 1024, 1024)] {
            let options = parse_limits(&format!("--max-value {value}")).expect("the options are valid");
            let limits = options.limits();
            assert_eq!((limits.request_max >> 20, limits.reply_max >> 20), (request_mib, reply_mib));
            let mut runtime = reactor::Limits::default();
            options.enlarge_buffers(&mut runtime);
            assert!(runtime.input_max > limits.request_max && runtime.output_max > limits.reply_max);
        }
    }

    #[test]
    fn invalid_values_are_refused() {
        #[track_caller]
        fn check(args: &str, words: &str) {
            let message = parse_limits(args).expect_err(args);
            assert!(message.contains(words), "{args}: {message}");
        }
        check("--max-memory much", "100mb");
        check("--max-memory-policy lru", "allkeys-lru");
        check("--max-memory-clients much", "5%");
        check("--client-output-buffer-limit 256mb", "Wrong number of arguments");
        check("--max-value 513mb", "between 1 and");
        check("--max-key 0", "between 1 and");
        check("--max-clients 0", "0");
        check("--cluster-announce all", "core");
        let missing = parse_limits("--auth-file /nowhere/users").expect("the file is not read yet").users();
        assert!(missing.expect_err("the file does not exist").sentence.contains("/nowhere/users"));
    }
}
