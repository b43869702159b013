//! Measures memory per key as the growth of a fresh server's memory when it is filled.

use super::process::split_cores;
use super::record::{Columns, Results, Table, mebibytes};
use super::resp::{Reply, SET_BATCH};
use super::server::{Kind, Server};
use clap::Args;
use serde_json::{Value, json};
use std::path::Path;

/// The number of distinct six-digit keys.
const SIX_DIGITS_MAX: u64 = 1_000_000;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Number of 16-byte keys; the run with 6-byte keys uses the same number, up to a million
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1000..=1_000_000_000))]
    keys: u64,
}

/// Generates the key and value for an index. Values are not plain numbers, because servers may store numbers in a more
/// compact form.
type Pair = fn(u64) -> (String, String);

/// A key such as `key:000000000042`, with a unique 32-byte value.
fn long(number: u64) -> (String, String) {
    (format!("key:{number:012}"), format!("value:{number:026}"))
}

/// A key such as `000042`, with a 3-byte value.
fn short(number: u64) -> (String, String) {
    (format!("{number:06}"), "xyz".to_owned())
}

/// The measurements of one filled server.
struct Filled {
    kind: Kind,
    keys: u64,
    /// The length of a key and of a value.
    bytes: (usize, usize),
    /// Resident bytes before and after filling.
    resident: [u64; 2],
    /// The server's own `used_memory` before and after filling.
    used: [u64; 2],
}

/// Fills each server with long and with short keys.
pub(super) fn measure(dht: &Path, options: &Options) -> Result<Results, String> {
    let (core, core_note) = split_cores()?;
    let mut all = Vec::new();
    for (pair, keys) in [(long as Pair, options.keys), (short as Pair, options.keys.min(SIX_DIGITS_MAX))] {
        for kind in [Kind::Dht, Kind::Redis] {
            let filled = fill(&Server::start(kind, dht, &core, &[])?, pair, keys)?;
            println!("{kind}, {keys} keys: {:.1} resident bytes per key", filled.per_key(filled.resident));
            all.push(filled);
        }
    }
    let columns: Columns<'_, Filled> = &[
        ("server", &|one| one.kind.to_string()),
        ("keys", &|one| one.keys.to_string()),
        ("key + value bytes", &|one| {
            format!("{} + {} = {}", one.bytes.0, one.bytes.1, one.bytes.0 + one.bytes.1)
        }),
        ("resident bytes per key", &|one| format!("{:.1}", one.per_key(one.resident))),
        ("used_memory bytes per key", &|one| format!("{:.1}", one.per_key(one.used))),
        ("RSS before", &|one| mebibytes(one.resident[0])),
        ("RSS after", &|one| mebibytes(one.resident[1])),
    ];
    Ok(Results {
        name: "dht-memory".to_owned(),
        title: "Memory per key".to_owned(),
        method: format!(
            "Each server starts fresh on one core without persistence, and is filled by SET over one connection, in \
             batches of {SET_BATCH}. The cost of a key is the growth of resident memory divided by the number of keys. \
             Hash tables grow by doubling, so other key counts give other results. {core_note}."
        ),
        table: Table::of(&all, columns),
        remarks: Vec::new(),
        json: json!({"batch": SET_BATCH, "servers": all.iter().map(Filled::json).collect::<Vec<_>>()}),
    })
}

fn fill(server: &Server, pair: Pair, keys: u64) -> Result<Filled, String> {
    let mut client = server.client()?;
    let used_before = client.info("memory")?.number("used_memory")?;
    let before = server.process.memory_settled()?;
    client.set_all((0..keys).map(pair))?;
    let counted = client.ask(&[b"DBSIZE"])?;
    if counted != Reply::Integer(i64::try_from(keys).unwrap_or(i64::MAX)) {
        return Err(format!("{} was sent {keys} keys, but reports {counted:?}", server.kind));
    }
    let resident = [before, server.process.memory_settled()?];
    let used = [used_before, client.info("memory")?.number("used_memory")?];
    let (key, value) = pair(0);
    Ok(Filled { kind: server.kind, keys, bytes: (key.len(), value.len()), resident, used })
}

impl Filled {
    /// Returns the growth in bytes per key.
    fn per_key(&self, [before, after]: [u64; 2]) -> f64 {
        after.saturating_sub(before) as f64 / self.keys as f64
    }

    fn json(&self) -> Value {
        json!({
            "server": self.kind.to_string(), "keys": self.keys,
            "key_bytes": self.bytes.0, "value_bytes": self.bytes.1,
            "resident_bytes_a_key": self.per_key(self.resident), "used_memory_bytes_a_key": self.per_key(self.used),
            "resident_before": self.resident[0], "resident_after": self.resident[1],
            "used_memory_before": self.used[0], "used_memory_after": self.used[1],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_are_as_long_as_the_first() {
        for (pair, last, bytes) in
            [(long as Pair, 999_999_999, (16, 32)), (short as Pair, SIX_DIGITS_MAX - 1, (6, 3))]
        {
            for (key, value) in [pair(0), pair(last)] {
                assert_eq!((key.len(), value.len()), bytes);
            }
        }
    }
}
