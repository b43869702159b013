//! This core's part of a [comparison of the nodes' data](crate::replication). Such a comparison is called a check. The core hashes its keys
//! in small steps, and hands large values to a pool thread for hashing.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::snapshot::{STEP_BYTES, STEP_ENTRIES};
use crate::execution::transaction::{Purpose, Transaction};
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
pub(crate) const CHECK_WORK: Ticket = Ticket(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum CheckSteps {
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

impl CheckSteps {
    /// Whether a part of a checksum is outside its store.
    pub(super) fn is_hashing(self) -> bool {
        matches!(self, Self::Hashing | Self::Due(Some(_)))
    }
}

pub(super) fn begin_check(store: &mut Store, cutoff: WallTime) {
    store.end_check();
    store.check = Some(Box::new(Snapshot::new(Checksum::new(cutoff, hash_value))));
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
                field
                    .value
                    .with_bytes(|bytes| chain(chain(seed ^ field.expiry.unwrap_or(0), field.name), bytes))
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

impl Engine {
    /// On the leader, starts the transaction that begins a check on all cores at the same moment.
    pub(crate) fn submit_check(&mut self, cutoff: WallTime) {
        self.submit(Transaction::for_stores(Purpose::BeginCheck(cutoff), &self.cluster));
    }

    pub(super) fn begin_check_on(&mut self, stores: &mut Stores, cutoff: WallTime) {
        stores.iter_mut().for_each(|store| begin_check(store, cutoff));
        self.send_effects();
        let term = self.role.replicated().map_or(0, |state| state.term());
        self.outbox.ship(SEQUENCER, Shipment::CheckPoint { cutoff, term });
    }

    /// At the end of a turn, schedules the next step of the check, or reports the results. The stores are checked one after the other.
    pub(super) fn continue_check(&mut self, cx: &mut impl DhtContext) {
        let mut from_pool = match self.check_steps {
            CheckSteps::Idle if self.stores.touched().any(|store| store.check.is_some()) => None,
            CheckSteps::Due(from_pool) if !self.has_lent_stores() => from_pool,
            _ => return,
        };
        self.check_steps = CheckSteps::Idle;
        let pause = STEP_INTERVAL / self.stores.len().clamp(1, SPEED_UP_MAX) as u32;
        for store in self.stores.iter_mut() {
            let Some(check) = &mut store.check else { continue };
            let cutoff = check.output.cutoff;
            if let Some((_, sum)) = from_pool.take().filter(|(of, _)| *of == cutoff) {
                check.output.sum = check.output.sum.wrapping_add(sum);
            }
            if self.now >= cutoff {
                store.end_check();
            } else if let Some(hash_large) = check.output.take_large() {
                self.check_steps = CheckSteps::Hashing;
                return cx
                    .run_blocking(CHECK_WORK, Work::new(move || Parcel::new((cutoff, hash_large()), 0)));
            } else if check.has_scanned_all() {
                let checksum = ToReplica::Checksum { check: cutoff.micros(), sum: check.output.sum };
                cx.send_to_core(SEQUENCER, Message::ToReplica(checksum));
                store.end_check();
            } else {
                self.check_steps = CheckSteps::Paused;
                return cx.set_timer(Timer::CheckStep.id(), pause);
            }
        }
    }

    pub(crate) fn on_check_timer(&mut self) {
        self.check_steps = CheckSteps::Due(None);
        if let Some(Store { check: Some(check), databases, .. }) =
            self.stores.find_mut(|store| store.check.is_some())
        {
            check.scan_some(databases, STEP_ENTRIES, STEP_BYTES);
        }
    }

    pub(crate) fn on_check_work_done(&mut self, result: Parcel) {
        self.check_steps = CheckSteps::Due(Some(result.open().expect("the work returns a cutoff and a sum")));
    }
}
