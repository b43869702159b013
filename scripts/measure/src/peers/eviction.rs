//! Measures the hit ratio and memory use of a read-through cache with zipfian keys. Only half of the data fits within
//! the memory limit.
//!
//! A server applies the limit to its own count of used memory (`used_memory`), which differs from its resident memory.
//! Both values are sampled throughout the run. The excess of resident memory over the limit is reported but not treated
//! as a failure.

use super::process::split_cores;
use super::record::{Columns, Results, Table, mebibytes};
use super::resp::{Client, Reply};
use super::rng::Rng;
use super::server::{Kind, Server};
use super::zipf::Zipf;
use clap::Args;
use serde_json::{Value, json};
use std::path::Path;

/// The number of reads sent together. The keys that were not found are written only after the whole batch, so a key
/// that occurs twice in a batch may miss twice.
const BATCH: usize = 64;
/// The number of memory samples in a run.
const SAMPLES: u64 = 100;
/// The length of a key such as `key:000000000042`, in bytes.
const KEY_BYTES: u64 = 16;
/// The zipfian skew, as in YCSB.
const THETA: f64 = 0.99;
/// The seed of the request sequence.
const SEED: u64 = 99;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Each server's memory limit, such as 64mb or 1gb
    #[arg(long, default_value = "64mb", value_name = "BYTES", value_parser = bytes)]
    max_memory: u64,
    /// Value size in bytes
    #[arg(long, default_value_t = 200, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(KEY_BYTES..=1 << 20))]
    value_size: u64,
    /// Total number of reads; the hit ratio covers the second half
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1000..))]
    requests: u64,
}

/// The counters and memory samples from the run against one server.
#[derive(Debug, Default)]
struct Load {
    requests: u64,
    /// Hits among all reads.
    hits: u64,
    /// The number of reads and the number of hits in the second half of the run.
    late: (u64, u64),
    errors: u64,
    first_error: Option<String>,
    evicted: u64,
    keys: u64,
    resident_before: u64,
    samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    request: u64,
    resident: u64,
    used: u64,
}

/// Sends the same requests to each server.
pub(super) fn measure(dht: &Path, options: &Options) -> Result<Results, String> {
    let (core, core_note) = split_cores()?;
    let keys = 2 * options.max_memory / (KEY_BYTES + options.value_size);
    if !(2..u64::from(u32::MAX)).contains(&keys) {
        return Err(format!(
            "--max-memory and --value-size give {keys} keys, which is outside the supported range"
        ));
    }
    let (zipf, bound) = (Zipf::new(keys, THETA), options.max_memory);
    let max = bound.to_string();
    let mut all = Vec::new();
    for (kind, words) in [
        (Kind::Dht, ["--max-memory", &max, "--max-memory-policy", "allkeys-lru"]),
        (Kind::Redis, ["--maxmemory", &max, "--maxmemory-policy", "allkeys-lru"]),
    ] {
        let load = run_load(&Server::start(kind, dht, &core, &words)?, &zipf, options)?;
        println!("{kind}: hit ratio {:.4}, {} evictions", load.late_ratio(), load.evicted);
        all.push((kind, load));
    }
    let columns: Columns<'_, (Kind, Load)> = &[
        ("server", &|(kind, _)| kind.to_string()),
        ("hit ratio, second half", &|(_, load)| format!("{:.4}", load.late_ratio())),
        ("initial RSS", &|(_, load)| mebibytes(load.resident_before)),
        ("peak RSS", &|(_, load)| mebibytes(load.resident_max())),
        ("peak RSS above the limit", &|(_, load)| over(load.resident_max(), bound)),
        ("RSS growth above the limit", &|(_, load)| {
            over(load.resident_max().saturating_sub(load.resident_before), bound)
        }),
        ("peak used_memory", &|(_, load)| mebibytes(load.used_max())),
        ("keys at the end", &|(_, load)| load.keys.to_string()),
        ("evictions", &|(_, load)| load.evicted.to_string()),
        ("errors", &|(_, load)| load.errors.to_string()),
    ];
    Ok(Results {
        name: "dht-eviction".to_owned(),
        title: "A cache with a memory limit".to_owned(),
        method: format!(
            "{keys} keys of {KEY_BYTES} bytes with values of {} bytes, which without overhead is twice the limit of {}. \
             Keys are zipfian (θ {THETA}) and the policy is allkeys-lru. Both servers get the same {} reads in batches of \
             {BATCH}, and each miss is followed by a write. {core_note}.",
            options.value_size,
            mebibytes(bound),
            options.requests
        ),
        table: Table::of(&all, columns),
        remarks: all.iter().map(|(kind, load)| load.remark(*kind, bound)).collect(),
        json: json!({
            "max_memory": bound, "keys": keys, "key_bytes": KEY_BYTES, "value_bytes": options.value_size,
            "theta": THETA, "seed": SEED, "batch": BATCH,
            "servers": all.iter().map(|(kind, load)| load.json(*kind)).collect::<Vec<_>>(),
        }),
    })
}

fn run_load(server: &Server, zipf: &Zipf, options: &Options) -> Result<Load, String> {
    let mut client = server.client()?;
    let mut load = Load { resident_before: server.process.memory_settled()?, ..Load::default() };
    let mut rng = Rng::new(SEED);
    let filler = vec![b'x'; usize::try_from(options.value_size - KEY_BYTES).unwrap_or_default()];
    let step = (options.requests / SAMPLES).max(1);
    let mut next_sample = step;
    while load.requests < options.requests {
        let keys: Vec<String> = (0..BATCH).map(|_| format!("key:{:012}", zipf.draw(&mut rng))).collect();
        let is_late = load.requests >= options.requests / 2;
        load.batch(&mut client, &keys, &filler, is_late)?;
        if load.requests >= next_sample {
            let used = client.info("memory")?.number("used_memory")?;
            load.samples.push(Sample {
                request: load.requests,
                resident: server.process.memory("VmRSS:")?,
                used,
            });
            next_sample += step;
        }
    }
    load.evicted = client.info("stats")?.number("evicted_keys")?;
    load.keys = match client.ask(&[b"DBSIZE"])? {
        Reply::Integer(count) => u64::try_from(count).unwrap_or_default(),
        other => return Err(format!("unexpected reply to DBSIZE: {other:?}")),
    };
    Ok(load)
}

impl Load {
    /// Reads all `keys`, then writes the keys that were not found.
    fn batch(
        &mut self,
        client: &mut Client,
        keys: &[String],
        filler: &[u8],
        is_late: bool,
    ) -> Result<(), String> {
        keys.iter().for_each(|key| client.push(&[b"GET", key.as_bytes()]));
        client.send()?;
        let mut missed = Vec::new();
        let mut hits = 0;
        for key in keys {
            match client.reply()? {
                Reply::Bulk(value) if is_value_of(&value, key, filler) => hits += 1,
                Reply::None => missed.push(key.as_bytes()),
                other => self.error(&other),
            }
        }
        for key in &missed {
            client.push(&[b"SET", key, &[key, filler].concat()]);
        }
        client.send()?;
        for _ in &missed {
            match client.reply()? {
                Reply::Simple(_) => {}
                other => self.error(&other),
            }
        }
        let count = keys.len() as u64;
        self.requests += count;
        self.hits += hits;
        if is_late {
            self.late = (self.late.0 + count, self.late.1 + hits);
        }
        Ok(())
    }

    fn error(&mut self, reply: &Reply) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| match reply {
            Reply::Error(text) => text.clone(),
            other => format!("{other:?}").chars().take(200).collect(),
        });
    }

    fn late_ratio(&self) -> f64 {
        self.late.1 as f64 / self.late.0.max(1) as f64
    }

    fn resident_max(&self) -> u64 {
        self.samples.iter().map(|sample| sample.resident).max().unwrap_or_default()
    }

    fn used_max(&self) -> u64 {
        self.samples.iter().map(|sample| sample.used).max().unwrap_or_default()
    }

    fn remark(&self, kind: Kind, bound: u64) -> String {
        let (resident, used) = (self.resident_max(), self.used_max());
        let word = if resident > bound { "exceeds" } else { "stays under" };
        let counted = if used > bound { "exceeds" } else { "stays within" };
        let mut text = format!(
            "{kind}: resident memory {word} the limit by {}; its used_memory {counted} the limit ({}).",
            mebibytes(resident.abs_diff(bound)),
            over(used, bound)
        );
        if let Some(error) = &self.first_error {
            text += &format!(" The first of {} errors: {error}.", self.errors);
        }
        text
    }

    fn json(&self, kind: Kind) -> Value {
        let sample = |Sample { request, resident, used }: &Sample| json!({"request": request, "resident": resident, "used_memory": used});
        json!({
            "server": kind.to_string(), "requests": self.requests, "hits": self.hits, "evicted": self.evicted,
            "late_requests": self.late.0, "late_hits": self.late.1, "late_hit_ratio": self.late_ratio(),
            "errors": self.errors, "first_error": self.first_error, "keys": self.keys,
            "resident_before": self.resident_before, "resident_max": self.resident_max(),
            "used_memory_max": self.used_max(), "samples": self.samples.iter().map(sample).collect::<Vec<_>>(),
        })
    }
}

/// Each value begins with its key, so a value that belongs to another key is detected.
fn is_value_of(value: &[u8], key: &str, filler: &[u8]) -> bool {
    value.strip_prefix(key.as_bytes()).is_some_and(|rest| rest == filler)
}

/// Formats the signed percentage by which `bytes` exceeds `bound`.
fn over(bytes: u64, bound: u64) -> String {
    format!("{:+.1} %", (bytes as f64 / bound as f64 - 1.0) * 100.0)
}

/// Parses a size as Redis does: a number of bytes, optionally followed by kb, mb or gb (powers of 1024).
fn bytes(text: &str) -> Result<u64, String> {
    let text = text.to_ascii_lowercase();
    let units = [("kb", 10), ("mb", 20), ("gb", 30), ("", 0)];
    let found = units.iter().find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)));
    let (digits, shift) = found.unwrap_or((&text, &0));
    let number = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(1 << shift));
    number.filter(|bytes| *bytes > 0).ok_or_else(|| "write 64mb, 1gb or a number of bytes".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_redis_units() {
        assert_eq!(bytes("64mb"), Ok(64 << 20));
        assert_eq!(bytes("1GB"), Ok(1 << 30));
        assert_eq!(bytes("7"), Ok(7));
        for wrong in ["", "mb", "0", "-1mb", "1tb", "99999999999gb"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn value_of_another_key_is_detected() {
        assert!(is_value_of(b"key:1xx", "key:1", b"xx"));
        assert!(!is_value_of(b"key:2xx", "key:1", b"xx"));
        assert!(!is_value_of(b"key:1x", "key:1", b"xx"));
    }

    #[test]
    fn excess_is_a_signed_percentage() {
        assert_eq!(over(110, 100), "+10.0 %");
        assert_eq!(over(95, 100), "-5.0 %");
    }
}
