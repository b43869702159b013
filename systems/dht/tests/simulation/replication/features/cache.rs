//! Writes more keys than fit into memory. A key may be evicted at any time, but neither an evicted nor an overwritten value may return, as
//! it would if a new leader had missed an eviction. Only these keys have a time to live, so the lists must never be evicted.

use super::caller::Caller;
use super::register::{Access, Register, Version};
use super::{Feature, is_refused};
use crate::model::{Data, Value};
use crate::replication::cluster::Cluster;
use crate::resp::{Bytes, Reply, Request};
use dht::EvictionPolicy;

const KEYS: usize = 24;
const VALUE_BYTES: usize = 6 << 10;
/// Less than half of the keys fit.
const MEMORY_MAX: usize = 64 << 10;
/// The cores learn of each other's memory use with a delay, so each client may have one value in excess of the limit.
const EXCESS_MAX: usize = CLIENTS * VALUE_BYTES;
const CLIENTS: usize = 2;
/// No jump of a clock lets a key expire.
const SECONDS_TO_LIVE: u64 = 1_000_000;

/// Sets the memory limit and a random eviction policy. It must be called before the nodes start.
pub(in crate::replication) fn limit_memory(cluster: &mut Cluster<'_>) {
    let policies: Vec<_> = EvictionPolicy::ALL.into_iter().filter(|policy| policy.is_volatile()).collect();
    cluster.limits.policy = cluster.pick(&policies);
    cluster.limits.memory_max = MEMORY_MAX as u64;
}

#[derive(Default)]
pub(super) struct Cache {
    keys: [Register; KEYS],
    callers: [Caller<Access>; CLIENTS],
}

fn version_of(value: &[u8]) -> usize {
    assert_eq!(value.len(), VALUE_BYTES, "the value is incomplete");
    String::from_utf8_lossy(value).trim_end_matches('.').parse().expect("a value begins with its version")
}

impl Feature for Cache {
    fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        let now = cluster.sim.now();
        for caller in &mut self.callers {
            match caller.receive(cluster) {
                Some((Access::Write { register, index }, reply)) => {
                    self.keys[register].end_write(index, is_refused(&reply), now)
                }
                Some((Access::Read { register, began }, reply)) if !is_refused(&reply) => {
                    let version: Version = (reply != Reply::Nil).then(|| version_of(&reply.bytes()));
                    if self.keys[register].was_written_by(began) {
                        cluster.count(if version.is_some() { "cache: hit" } else { "cache: evicted" });
                    }
                    self.keys[register].add_read(version, began, now);
                }
                Some((Access::Read { .. }, _)) | None => {}
            }
            if !caller.is_due(cluster, 3 * sending_per_mille) {
                continue;
            }
            caller.maybe_disconnect(cluster);
            let register = cluster.rng.below(KEYS as u64) as usize;
            if cluster.rng.below(3) == 0 {
                let index = self.keys[register].begin_write(false, now);
                let request = format!("SET cache{register} {index:.<VALUE_BYTES$} EX {SECONDS_TO_LIVE}");
                caller.send(cluster, Request::command(&request), Access::Write { register, index });
            } else {
                let request = Request::command(&format!("GET cache{register}"));
                caller.send(cluster, request, Access::Read { register, began: now });
            }
        }
    }

    fn is_busy(&self) -> bool {
        self.callers.iter().any(Caller::is_busy)
    }

    fn check(&mut self, cluster: &mut Cluster<'_>, data: &Data) {
        let now = cluster.sim.now();
        let mut bytes = 0;
        for (number, register) in self.keys.iter_mut().enumerate() {
            let key = format!("cache{number}");
            if let Some(entry) = data[0].get(&Bytes::new(&key)) {
                let Value::String(value) = &entry.value else { panic!("{key} is {entry:?}") };
                register.add_read(Some(version_of(value)), now, now);
                bytes += value.len();
            }
            register.check(&key, true);
        }
        assert!(bytes <= MEMORY_MAX + EXCESS_MAX, "the cache holds {bytes} bytes");
    }
}
