//! This core's part of a [comparison of the nodes' data](crate::replication). Such a comparison is called a check. The core hashes its keys
//! in small steps, and hands large values to a pool thread for hashing.

use crate::execution::dataset::Dataset;
use crate::execution::snapshot::{STEP_BYTES, STEP_ENTRIES};
use crate::log::SEQUENCER;
use crate::log::export::rebuild::rebuild;
use crate::message::{DhtContext, Message, ToReplica};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::checksum::Checksum;
use dht_data::keyspace::snapshot::Snapshot;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use dht_data::values::ValueRef;
use machine::{Parcel, Ticket, WallTime, Work};
use twox_hash::XxHash3_64;

/// The pause between steps. With this pause, a core checks about 100,000 keys per second. A core with several stores makes
/// its pauses shorter, by at most `SPEED_UP_MAX`, so that a check on a gathered node also ends in time.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
const SPEED_UP_MAX: usize = 4;

/// Identifies the `run_blocking` call in which a pool thread hashes large values.
pub(super) const CHECK_WORK: Ticket = Ticket(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Checks {
    #[default]
    Idle,
    /// The timer is set.
    Paused,
    /// A pool thread is working.
    Hashing,
    /// A step has ended. If a pool thread has run it, this has the check's cutoff and the sum of the hashes. The cutoff is the time by which
    /// the check must finish, and also serves as its id.
    Due(Option<(WallTime, u64)>),
}

impl Checks {
    /// Whether a part of a checksum is outside its store.
    pub(super) fn is_hashing(&self) -> bool {
        matches!(*self, Self::Hashing | Self::Due(Some(_)))
    }

    /// At the end of a turn, schedules the next step of the check, or reports the results. The stores are checked one after the other.
    pub(super) fn end_turn(&mut self, data: &mut Dataset, cx: &mut impl DhtContext) {
        let mut from_pool = match *self {
            Self::Idle if data.stores.touched().any(|store| store.check.is_some()) => None,
            Self::Due(from_pool) if !data.has_lent_stores() => from_pool,
            _ => return,
        };
        *self = Self::Idle;
        let now = data.now();
        let pause = STEP_INTERVAL / data.stores.len().clamp(1, SPEED_UP_MAX) as u32;
        for store in data.stores.iter_mut() {
            let Some(check) = &mut store.check else { continue };
            let cutoff = check.output.cutoff;
            if let Some((_, sum)) = from_pool.take().filter(|(of, _)| *of == cutoff) {
                check.output.sum = check.output.sum.wrapping_add(sum);
            }
            if now >= cutoff {
                store.end_check();
            } else if let Some(hash_large) = check.output.take_large() {
                *self = Self::Hashing;
                return cx
                    .run_blocking(CHECK_WORK, Work::new(move || Parcel::new((cutoff, hash_large()), 0)));
            } else if check.has_scanned_all() {
                let checksum = ToReplica::Checksum { check: cutoff.micros(), sum: check.output.sum };
                cx.send_to_core(SEQUENCER, Message::ToReplica(checksum));
                store.end_check();
            } else {
                *self = Self::Paused;
                return cx.set_timer(Timer::CheckStep.id(), pause);
            }
        }
    }

    pub(super) fn on_timer(&mut self, stores: &mut Stores) {
        *self = Self::Due(None);
        if let Some(Store { check: Some(check), databases, .. }) =
            stores.find_mut(|store| store.check.is_some())
        {
            check.scan_some(databases, STEP_ENTRIES, STEP_BYTES);
        }
    }

    pub(super) fn on_work_done(&mut self, result: Parcel) {
        *self = Self::Due(Some(result.open().expect("the work returns a cutoff and a sum")));
    }
}

pub(super) fn begin_check(store: &mut Store, cutoff: WallTime) {
    store.end_check();
    store.check = Some(Box::new(Snapshot::new(Checksum::new(cutoff, hash_value))));
}

/// Ends the checks whose cutoff the time had `reached` before it went back. Keys that such a checksum covers may have expired.
pub(super) fn end_overdue_checks(stores: &mut Stores, reached: WallTime) {
    for store in stores.iter_mut() {
        if store.check.as_ref().is_some_and(|check| check.output.cutoff <= reached) {
            store.end_check();
        }
    }
}

fn hash_value(seed: u64, value: ValueRef<'_>) -> u64 {
    let chain = XxHash3_64::oneshot_with_seed;
    match value {
        ValueRef::String(value) => chain(seed, value.as_bytes()),
        // The order of members and fields differs between nodes. Their hashes are added up, because a sum does not depend on the order.
        ValueRef::Set(set) => {
            set.iter().map(|member| member.with_bytes(|bytes| chain(!seed, bytes))).fold(0, u64::wrapping_add)
        }
        ValueRef::Hash(hash) => {
            let fields = hash.iter().map(|field| {
                let name = field.name.with_bytes(|name| chain(seed ^ field.expiry.unwrap_or(0), name));
                field.value.with_bytes(|bytes| chain(name, bytes))
            });
            fields.fold(0, u64::wrapping_add)
        }
        ValueRef::List(_) | ValueRef::SortedSet(_) | ValueRef::Stream(_) => {
            let mut hash = seed;
            rebuild(b"", value, None, &mut |words| {
                hash = words.iter().fold(hash, |hash, word| chain(hash, word));
                true
            });
            hash
        }
    }
}
