//! Measures the cost of durability. dht runs at the levels `memory`, `batch` and `sync`. These are compared with three
//! redis-server settings: no log, an fsync every second, and an fsync before each reply.
//!
//! Disk speed varies from minute to minute. Each round therefore runs all six configurations, ratios are computed
//! within a round, and the median ratio is reported.

use super::comparison::cell::Cell;
use super::comparison::client::{ClientKind, Clients, Sample};
use super::process::split_cores;
use super::record::{Columns, Results, Table};
use super::rounds::{figure, median};
use super::server::{Kind, Server};
use crate::named::{Named as _, named};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

/// The workloads.
const CELLS: [&str; 3] = ["1x1/set/small", "50x1/set/small", "50x16/set/small"];

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Seconds to measure each cell
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// The durability levels to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Durability::ALL)]
    kept: Vec<Durability>,
    /// The client that generates the load
    #[arg(long, value_enum, default_value_t = ClientKind::Loadgen)]
    by: ClientKind,
    /// The directory of the minimal client lg
    #[arg(long, value_name = "DIR")]
    bare: Option<PathBuf>,
    /// The servers' data directory, on the disk to be measured
    #[arg(long, value_name = "DIR")]
    disk: Option<PathBuf>,
}

named! {
    /// A durability level.
    #[derive(ValueEnum)]
    enum Durability {
        /// No log
        Memory = "memory",
        /// A crash may lose the latest writes (dht's batch, redis-server's appendfsync everysec)
        Batch = "batch",
        /// Acknowledged writes survive a crash (dht's sync, redis-server's appendfsync always)
        Sync = "sync",
    }
}

impl Durability {
    /// Returns the server's name for this level, and the options that select it with `folder` as the data directory.
    fn of(self, kind: Kind, folder: &str) -> (&'static str, Vec<&str>) {
        let redis = |log, sync| vec!["--dir", folder, "--appendonly", log, "--appendfsync", sync];
        match (kind, self) {
            (Kind::Redis, Self::Memory) => ("appendonly no", redis("no", "no")),
            (Kind::Redis, Self::Batch) => ("appendfsync everysec", redis("yes", "everysec")),
            (Kind::Redis, Self::Sync) => ("appendfsync always", redis("yes", "always")),
            (_, Self::Memory) => ("memory", vec!["--durability", "memory"]),
            (_, Self::Batch) => ("batch", vec!["--durability", "batch", "--data", folder]),
            (_, Self::Sync) => ("sync", vec!["--durability", "sync", "--data", folder]),
        }
    }
}

/// The samples of all rounds for one server, durability level and cell.
struct Row {
    cell: Cell,
    kept: Durability,
    kind: Kind,
    samples: Vec<Sample>,
    /// The sizes of dht's group commits in the last round, as reported by the `log_groups` field of INFO.
    groups: String,
}

pub(super) fn measure(root: &Path, dht: &Path, options: &Options) -> Result<Results, String> {
    let (core, core_note) = split_cores()?;
    let clients =
        Clients { bare: options.bare.clone(), spins: false, ..Clients::new(root, None, options.seconds) };
    let disk = options.disk.clone().unwrap_or_else(|| root.join("report/peers/durable"));
    let mut rows = Vec::new();
    for cell in Cell::chosen(&CELLS)? {
        for &kept in &options.kept {
            for kind in [Kind::Dht, Kind::Redis] {
                rows.push(Row { cell, kept, kind, samples: Vec::new(), groups: String::new() });
            }
        }
    }
    for round in 0..options.rounds {
        for row in &mut rows {
            let place = disk.join(format!("{}-{}", row.kind, row.kept));
            let _ = fs::remove_dir_all(&place);
            fs::create_dir_all(&place).map_err(|error| format!("{}: {error}", place.display()))?;
            let folder = place.display().to_string();
            let (setting, words) = row.kept.of(row.kind, &folder);
            let server = Server::start(row.kind, dht, &core, &words)?;
            let sample = clients.run(options.by, &server, &row.cell)?;
            if row.kind == Kind::Dht {
                row.groups = server.client()?.info("persistence")?.word("log_groups");
            }
            let (rate, p99) = (sample.rate, sample.latency_us[1]);
            println!("round {round} {} {} {setting}: {rate:.0}/s, p99 {p99:.0} us", row.cell, row.kind);
            row.samples.push(sample);
            drop(server);
            let _ = fs::remove_dir_all(&place);
        }
    }
    let columns: Columns<'_, Row> = &[
        ("workload", &|row| row.cell.to_string()),
        ("server", &|row| row.kind.to_string()),
        ("durability", &|row| row.setting().to_owned()),
        ("writes/s", &|row| figure(median(row.samples.iter().map(|one| one.rate)), 0)),
        ("p50 us", &|row| figure(median(row.samples.iter().map(|one| one.latency_us[0])), 0)),
        ("p99 us", &|row| figure(median(row.samples.iter().map(|one| one.latency_us[1])), 0)),
        ("ratio to redis-server", &|row| row.to_redis(&rows)),
        ("group commits by size", &|row| row.groups.clone()),
    ];
    Ok(Results {
        name: "dht-durable".to_owned(),
        title: "Durable writes".to_owned(),
        method: format!(
            "SET of 3-byte values by {} for {} s. The servers alternate for {} rounds, each with a fresh process and an \
             empty directory on the same disk. Values are medians. The ratio compares dht with redis-server within a \
             round. {core_note}.",
            options.by, options.seconds, options.rounds
        ),
        table: Table::of(&rows, columns),
        remarks: Vec::new(),
        json: json!({ "rows": rows.iter().map(Row::json).collect::<Vec<_>>() }),
    })
}

impl Row {
    fn setting(&self) -> &'static str {
        self.kept.of(self.kind, "").0
    }

    /// Formats the median per-round ratio of dht's rate to redis-server's. Empty for redis-server's own rows.
    fn to_redis(&self, rows: &[Self]) -> String {
        let is_peer = |row: &&Self| row.cell == self.cell && row.kept == self.kept && row.kind == Kind::Redis;
        let peer = rows.iter().find(is_peer).filter(|_| self.kind == Kind::Dht);
        let ratio = |peer: &Self| {
            let pairs = self.samples.iter().zip(&peer.samples);
            format!("{:.2}", median(pairs.map(|(ours, theirs)| ours.rate / theirs.rate)))
        };
        peer.map(ratio).unwrap_or_default()
    }

    fn json(&self) -> Value {
        json!({
            "cell": self.cell.to_string(), "server": self.kind.to_string(), "kept": self.setting(),
            "rates": self.samples.iter().map(|sample| sample.rate).collect::<Vec<_>>(),
            "shares": self.samples.iter().map(|sample| sample.share).collect::<Vec<_>>(),
            "latency_us": self.samples.iter().map(|sample| sample.latency_us).collect::<Vec<_>>(),
            "groups": self.groups,
        })
    }
}
