//! The configuration of a process when each unit runs as a separate process. The first process, called the *balancer*, starts the others.
//! It writes the configuration, as JSON, to the standard input of each unit's process.
//!
//! The configuration includes the whole network, because a unit's number is its position in the network's list of
//! units. A unit still uses only its own links.

use crate::balancing::Balancer;
use crate::config::Config;
use crate::settings::Settings;
use crate::topology::{NetworkChange, UnitId, file};
use crate::wave::WaveLimits;
use core::time::Duration;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use web::Tokens;

/// A shared secret. Every binary message includes it, to prove that the sender is a process of the same network.
pub(super) type Key = [u8; 16];

/// The configuration of one process.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The configuration of the `Waves` service in this process. Only the balancer's process listens on the addresses in
    /// `waves.http`.
    pub waves: Config,
    /// The number of the process. Process 0 is the balancer, which starts the others, and process `n + 1` is unit `n`.
    pub member: u16,
    /// The network changes that happened before this process started.
    pub changes: Vec<NetworkChange>,
    /// Whether the unit was revived or added after the network had started. Such a unit takes no part in waves that began before
    /// its process started.
    pub is_late: bool,

    /// The address at which units listen, each at its own port.
    pub ip: IpAddr,
    /// Where the balancer listens.
    pub balancer_at: SocketAddr,
    /// If this is set, the processes connect to Unix sockets instead of each other's ports, so they need no client certificates.
    pub socket_directory: Option<SocketDirectory>,
    /// A secret that only the processes of this network know.
    pub key: Key,
    /// The tokens of `waves.tokens` that grant full access. The balancer passes them to each unit's process, and the processes use the
    /// first to connect to each other.
    pub full_tokens: Vec<Box<str>>,

    /// The program that the balancer's process starts for each unit.
    pub program: Box<str>,
    /// The arguments of that program after the subcommand `unit`.
    pub unit_arguments: Vec<Box<str>>,
    /// Logs a line.
    pub warn: fn(&str),
}

/// The path of a private directory that has a Unix socket for each process.
#[derive(Clone, Debug)]
pub struct SocketDirectory(pub Box<str>);

impl SocketDirectory {
    /// Returns the path of the socket of process number `member`.
    #[must_use]
    pub fn socket_of(&self, member: u16) -> Box<str> {
        format!("{}/{member}", self.0).into()
    }
}

fn micros(span: Duration) -> u64 {
    span.as_micros() as u64
}

impl MemberConfig {
    /// Serializes the configuration for a unit's process.
    pub(crate) fn write(&self, unit: UnitId, changes: &[NetworkChange], is_late: bool) -> String {
        let config = &self.waves;
        let pair = |change: &NetworkChange| match change {
            NetworkChange::Kill(unit) => Some(json!([unit])),
            NetworkChange::Cut(a, b) => Some(json!([a, b])),
            NetworkChange::Revive(_)
            | NetworkChange::Heal(..)
            | NetworkChange::Add { .. }
            | NetworkChange::Replace { .. } => None,
        };
        json!({
            "unit": unit.0,
            "is_late": is_late,
            "wounds": changes.iter().filter_map(pair).collect::<Vec<_>>(),
            "key": self.key,
            "ip": self.ip.to_string(),
            "balancer": self.balancer_at.to_string(),
            "http": config.http,
            "topology": file::write(&config.network),
            "max_cpu": config.settings.max_cpu,
            "task_time_us": micros(config.settings.task_time),
            "rebalance_interval_us": micros(config.settings.rebalance_interval),
            "balance": config.balancer.map_or("none", Balancer::name),
            "edge_timeout_us": micros(config.limits.edge_timeout),
            "wave_max_us": micros(config.limits.wave_max),
            "origins": config.origins,
            "tokens": self.full_tokens,
            "host_names": config.host_names,
            "receiver_hosts": config.receiver_hosts,
            "label": config.label,
        })
        .to_string()
    }

    /// Parses the configuration that the balancer's process wrote. Returns `None` if it is invalid.
    ///
    /// The settings for TLS, read-only tokens and Unix sockets are not included, because they are passed as arguments.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let word = |key: &str| value.get(key)?.as_str();
        let span = |key: &str| Some(Duration::from_micros(value.get(key)?.as_u64()?));
        let network = file::read(word("topology")?).ok()?;
        let ip: IpAddr = word("ip")?.parse().ok()?;
        let max_cpu = value.get("max_cpu")?.as_f64()?;
        let change = |value: &Value| {
            let unit = |index: usize| u32::try_from(value.get(index)?.as_u64()?).ok();
            unit(1)
                .map_or_else(|| unit(0).map(NetworkChange::Kill), |b| Some(NetworkChange::Cut(unit(0)?, b)))
        };
        let full_tokens: Vec<Box<str>> = serde_json::from_value(value.get("tokens")?.clone()).ok()?;
        let waves = Config {
            settings: Settings {
                max_cpu,
                task_time: span("task_time_us")?,
                rebalance_interval: span("rebalance_interval_us")?,
            },
            balancer: Balancer::named(word("balance")?, max_cpu),
            limits: WaveLimits {
                edge_timeout: span("edge_timeout_us")?,
                wave_max: span("wave_max_us")?,
                ..WaveLimits::default()
            },
            http: serde_json::from_value(value.get("http")?.clone()).ok()?,
            units: network.units().iter().map(|spec| SocketAddr::new(ip, spec.port)).collect(),
            origins: serde_json::from_value(value.get("origins")?.clone()).ok()?,
            tls_port: None,
            tokens: Tokens::new(full_tokens.clone()),
            host_names: serde_json::from_value(value.get("host_names")?.clone()).ok()?,
            receiver_hosts: serde_json::from_value(value.get("receiver_hosts")?.clone()).ok()?,
            is_multiprocess: true,
            label: word("label")?.to_owned(),
            network: Arc::new(network),
        };
        Some(Self {
            waves,
            member: u16::try_from(value.get("unit")?.as_u64()?).ok()?.checked_add(1)?,
            key: serde_json::from_value(value.get("key")?.clone()).ok()?,
            ip,
            balancer_at: word("balancer")?.parse().ok()?,
            socket_directory: None,
            full_tokens,
            program: Box::default(),
            unit_arguments: Vec::new(),
            changes: value.get("wounds")?.as_array()?.iter().filter_map(change).collect(),
            is_late: value.get("is_late")?.as_bool()?,
            warn: |_| {},
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Network, plain_units};

    #[test]
    fn member_config_round_trips() {
        let network = Network::new(plain_units(3, 2), &[(0, 1), (1, 2)]).unwrap();
        let config = Config {
            network: Arc::new(network),
            balancer: Some(Balancer::Diffusion),
            origins: vec!["http://localhost:3000".into()],
            host_names: vec!["tower".into()],
            ..Config::default()
        };
        let balancer = MemberConfig {
            waves: config,
            member: 0,
            key: [7; 16],
            ip: [127, 0, 0, 1].into(),
            balancer_at: ([127, 0, 0, 1], 7999).into(),
            socket_directory: None,
            full_tokens: vec!["sesame".into()],
            program: "waves".into(),
            unit_arguments: Vec::new(),
            changes: Vec::new(),
            is_late: false,
            warn: |_| {},
        };
        let changes = [NetworkChange::Kill(0), NetworkChange::Cut(1, 2)];
        let read = MemberConfig::read(&balancer.write(UnitId(2), &changes, true)).unwrap();
        assert_eq!(
            (read.member, read.key, read.is_late, read.balancer_at),
            (3, [7; 16], true, balancer.balancer_at)
        );
        assert_eq!((read.changes, read.waves.balancer), (changes.to_vec(), Some(Balancer::Diffusion)));
        assert_eq!(
            (read.waves.network, read.waves.settings),
            (balancer.waves.network, balancer.waves.settings)
        );
        assert_eq!(read.full_tokens, balancer.full_tokens);
        assert!(read.waves.tokens.know(b"sesame") && !read.waves.tokens.know(b"other"));
        assert_eq!(read.waves.units[2], SocketAddr::from(([127, 0, 0, 1], 8002)));
        assert_eq!(&*read.waves.host_names, ["tower".into()]);
        assert!(MemberConfig::read("{}").is_none() && MemberConfig::read("").is_none());
    }
}
